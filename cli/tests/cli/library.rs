//! Tests `quorate module update-sdk`, without a cluster.
//!
//! `quorate new` copies the library for modules into the directory `sdk/` of a project, and `update-sdk` replaces
//! that copy with the CLI's own version. The project of these tests is called `mine`. These tests build nothing: the
//! tests of old releases build their projects after an update.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

/// Runs a command line of the CLI in `directory`, with JSON output.
fn quorate(directory: &Path, line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(line.split(' ')).args(["-o", "json"]).current_dir(directory).output().unwrap()
}

/// Updates the library of the project `mine`, and returns the report.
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
        let directory = directory.path();
        let sdk = directory.join("mine/sdk");

        // A new project is up to date.
        assert!(quorate(directory, &format!("new mine --language {language}")).status.success());
        assert_eq!(update(directory)["changed-files"], 0);

        // Delete a file of the library, edit another, and add two.
        let read = |file: &str| fs::read_to_string(sdk.join(file)).unwrap();
        let original = [read(edited), read(deleted)];
        fs::remove_file(sdk.join(deleted)).unwrap();
        for file in [edited, "obsolete", ".gitattributes"] {
            fs::write(sdk.join(file), "mine").unwrap();
        }

        // The update undoes all of that, but leaves `.gitattributes` alone.
        let updated = update(directory);
        assert_eq!(updated["changed-files"], 3);
        assert_eq!([read(edited), read(deleted)], original);
        assert!(!sdk.join("obsolete").exists() && read(".gitattributes") == "mine");

        // It keeps a copy of each file that it has replaced or removed.
        for file in [edited, "obsolete"] {
            let kept = directory.join(updated["old-files"].as_str().unwrap()).join(file);
            assert_eq!(fs::read_to_string(kept).unwrap(), "mine");
        }
    }
}

#[test]
fn newer_library_and_foreign_directory_are_left_alone() {
    // A library that claims to be from a later release is not downgraded.
    for (language, file) in [("ts", "version.ts"), ("rust", "Cargo.toml")] {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let file = directory.join("mine/sdk").join(file);
        assert!(quorate(directory, &format!("new mine --language {language}")).status.success());
        let text = fs::read_to_string(&file).unwrap();
        let newer = text.replace(&format!("\"{}\"", env!("CARGO_PKG_VERSION")), "\"9.0.0\"");
        assert_ne!(newer, text, "{} must name this release", file.display());
        fs::write(&file, &newer).unwrap();
        assert_eq!(quorate(directory, "module update-sdk mine").status.code(), Some(1));
        assert_eq!(fs::read_to_string(&file).unwrap(), newer);
    }

    // A directory `sdk/` that belongs to another product is not replaced.
    let directory = tempfile::tempdir().unwrap();
    let foreign = directory.path().join("sdk/index.ts");
    fs::create_dir(directory.path().join("sdk")).unwrap();
    fs::write(&foreign, "of another product").unwrap();
    assert_eq!(quorate(directory.path(), "module update-sdk").status.code(), Some(2));
    assert!(foreign.exists());
}
