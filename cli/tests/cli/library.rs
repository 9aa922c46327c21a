//! `quorate module update-sdk`. The tests of releases also build their projects after the update.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

fn quorate(directory: &Path, line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(line.split(' ')).args(["-o", "json"]).current_dir(directory).output().unwrap()
}

fn update(directory: &Path) -> Value {
    let output = quorate(directory, "module update-sdk mine");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn update_restores_the_library_and_keeps_what_it_replaces() {
    for (language, edited, deleted) in [
        ("ts", "store/table.ts", "test/json.ts"),
        ("rust", "guest-sdk/src/lib.rs", "sim/src/lib.rs"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let (directory, sdk) = (directory.path(), directory.path().join("mine/sdk"));
        assert!(quorate(directory, &format!("new mine --language {language}")).status.success());
        assert_eq!(update(directory)["changed-files"], 0);

        let read = |file: &str| fs::read_to_string(sdk.join(file)).unwrap();
        let original = [read(edited), read(deleted)];
        fs::remove_file(sdk.join(deleted)).unwrap();
        for file in [edited, "obsolete", ".gitattributes"] {
            fs::write(sdk.join(file), "mine").unwrap();
        }
        let updated = update(directory);
        assert_eq!(updated["changed-files"], 3);
        assert_eq!([read(edited), read(deleted)], original);
        assert!(!sdk.join("obsolete").exists() && read(".gitattributes") == "mine");
        for file in [edited, "obsolete"] {
            let kept = directory.join(updated["old-files"].as_str().unwrap()).join(file);
            assert_eq!(fs::read_to_string(kept).unwrap(), "mine");
        }
    }
}

#[test]
fn newer_library_and_foreign_directory_are_left_alone() {
    for (language, file) in [("ts", "version.ts"), ("rust", "Cargo.toml")] {
        let directory = tempfile::tempdir().unwrap();
        let (directory, file) = (directory.path(), directory.path().join("mine/sdk").join(file));
        assert!(quorate(directory, &format!("new mine --language {language}")).status.success());
        let text = fs::read_to_string(&file).unwrap();
        let newer = text.replace(&format!("\"{}\"", env!("CARGO_PKG_VERSION")), "\"9.0.0\"");
        assert_ne!(newer, text, "{} must name this release", file.display());
        fs::write(&file, &newer).unwrap();
        assert_eq!(quorate(directory, "module update-sdk mine").status.code(), Some(1));
        assert_eq!(fs::read_to_string(&file).unwrap(), newer);
    }

    let directory = tempfile::tempdir().unwrap();
    let foreign = directory.path().join("sdk/index.ts");
    fs::create_dir(directory.path().join("sdk")).unwrap();
    fs::write(&foreign, "of another product").unwrap();
    assert_eq!(quorate(directory.path(), "module update-sdk").status.code(), Some(2));
    assert!(foreign.exists());
}
