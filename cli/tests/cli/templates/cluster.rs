//! Follows docs/build/cluster-tests.md in the project of the lock service, and makes an author's mistakes there.

use std::fs;

use super::documents::{SESSIONS_GUIDE, code_blocks};
use super::{CrateDir, cargo, succeeded, target_dir};

const PAGE: &str = include_str!("../../../../docs/build/cluster-tests.md");

/// Returns the first block of a document that becomes this file.
fn block(document: &str, file: &str) -> String {
    let kind = format!("rust file={file}");
    code_blocks(document).into_iter().find(|block| block.kind == kind).unwrap().text
}

#[test]
#[ignore = "soak"]
fn test_of_the_manual_passes_and_shows_a_module_that_does_not_compile() {
    let dir = CrateDir::create_named("empty", "locks");
    let write = |file: &str, text: &str| fs::write(dir.folder.join(file), text).unwrap();
    let append = |file: &str, text: &str| {
        write(file, &(fs::read_to_string(dir.folder.join(file)).unwrap() + text));
    };
    // Without a difference between the two versions, the page's rollback would find no earlier module.
    let line = "let lease = Lease { holder, fence: FENCES.next(cx)? };";
    let logging = format!(
        r#"{line} if cfg!(feature = "v2") {{ cx.log(quorate_guest::Level::Info, format_args!("v2")); }}"#
    );
    write("src/lib.rs", &block(SESSIONS_GUIDE, "src/lib.rs").replace(line, &logging));
    write("tests/cluster.rs", &block(PAGE, "tests/cluster.rs"));
    let manifest = fs::read_to_string(dir.folder.join("Cargo.toml")).unwrap();
    write("Cargo.toml", &manifest.replace("[features]\n", "[features]\nv2 = []\n"));
    let deployable = target_dir().join("locks.wasm");
    let _ = fs::remove_file(&deployable);

    let test = || cargo(&dir.folder, &["test", "--test", "cluster"]);
    assert!(succeeded("cargo test", &test()).contains("1 passed"));
    assert!(!deployable.exists(), "a test has replaced the file that the author deploys");

    append("src/lib.rs", "#[cfg(target_arch = \"wasm32\")]\ncompile_error!(\"only for nodes\");\n");
    let report = String::from_utf8(test().stdout).unwrap();
    assert!(
        report.contains("build-failed") && report.contains("error: only for nodes"),
        "{report}"
    );
}
