//! Tests the priorities that a node gives its lines for systemd's journal. A file stands in for the journal.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

/// Returns the log of a node that warns of a misspelled variable, and then fails, because its data directory is a file.
fn log_of_failed_start(is_journal: bool) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let log = File::create(&path).unwrap();
    let stream = if is_journal { log.metadata() } else { folder.path().metadata() }.unwrap();
    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/quorate.toml");
    let status = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["serve", "--config", config])
        .env("QUORATE_NODE__DATA_DIR", &path)
        .env("QUORATE_NODE_ID", "1")
        .env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()))
        .stderr(log)
        .status()
        .unwrap();
    assert!(!status.success());
    fs::read_to_string(path).unwrap()
}

#[test]
fn journal_gets_the_priority_of_each_line() {
    let log = log_of_failed_start(true);
    assert!(log.lines().any(|line| line.starts_with("<4>") && line.contains("WARN")), "{log}");
    assert!(log.contains("\n<3>error["), "{log}");
    assert!(log.lines().all(|line| line.starts_with('<')), "{log}");
}

#[test]
fn redirected_log_has_no_priorities() {
    let log = log_of_failed_start(false);
    assert!(!log.lines().any(|line| line.starts_with('<')), "{log}");
}
