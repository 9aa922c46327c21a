//! Starts a node whose first module, `genesis.module` in its configuration, cannot be used.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use quorate_tests::{NEEDS_OPERATOR, quorate_binary};

use super::{HOSTILE, ModuleFile};

/// Starts a node with `module` as its first module, and waits until the node ends.
fn serve(binary: &Path, folder: &Path, module: &Path) -> Output {
    let config = folder.join("node.toml");
    let text = format!(
        "[node]\nid = 1\ndata-dir = '{}'\n[listen]\nclient = \"tcp://127.0.0.1:0\"\n\
         raft = \"tcp://127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\n[genesis]\nmodule = '{}'\n",
        folder.join("data").display(),
        module.display()
    );
    fs::write(&config, text).unwrap();
    // Clear the environment, because its variables could override the node's configuration.
    let mut command = Command::new(binary);
    command.env_clear().args(["serve", "--config"]).arg(&config).output().unwrap()
}

#[test]
#[ignore = "soak"]
fn unusable_module_is_reported_before_the_data_directory_is_created() {
    let binary = quorate_binary();
    let folder = tempfile::tempdir().unwrap();
    let source = ModuleFile::new(HOSTILE.as_bytes());
    let missing = folder.path().join("missing.wasm");
    // WebAssembly as text, a missing file, an endless file, and a directory.
    for (path, expected) in [
        (&*source.path, "(module-text)"),
        (&missing, "missing.wasm"),
        (Path::new("/dev/zero"), "/dev/zero"),
        (folder.path(), folder.path().to_str().unwrap()),
    ] {
        let output = serve(&binary, folder.path(), path);
        let errors = String::from_utf8(output.stderr).unwrap();
        // This exit code says that every start would fail in the same way.
        assert_eq!(output.status.code(), Some(NEEDS_OPERATOR), "{errors}");
        assert!(errors.contains(expected), "{errors}");
        assert!(!folder.path().join("data").exists(), "{errors}");
    }
}
