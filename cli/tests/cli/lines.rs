//! Imports commands with `quorate call --lines` and `quorate dev --seed`.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_tests::Process;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// A counter, and a file of commands for it.
struct Import {
    dev: Dev,
    directory: TempDir,
}

impl Import {
    fn new() -> Self {
        let dev = start_with(Command::new(QUORATE), 1, &["--module", "counter"]);
        Self { dev, directory: TempDir::new().unwrap() }
    }

    fn journals(&self) -> PathBuf {
        self.directory.path().join("quorate")
    }

    fn command(&self, text: &str) -> Command {
        let file = self.directory.path().join("commands.jsonl");
        fs::write(&file, text).unwrap();
        let mut command = Command::new(QUORATE);
        command.args(["call", "--endpoints", &self.dev.endpoint, "--timeout", "30s", "--lines"]);
        command.arg(file).env("XDG_STATE_HOME", self.directory.path());
        command
    }

    /// Checks the exit code, a part of the output, and the counter afterwards.
    #[track_caller]
    fn check(&self, text: &str, flags: &[&str], (code, message, value): (i32, &str, u64)) {
        let output = self.command(text).args(flags).output().unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && shown.contains(message), "{shown}");
        assert_eq!(value_of(&self.dev), value);
    }
}

fn value_of(dev: &Dev) -> u64 {
    dev.json(&["query", "null"])["response"].as_u64().unwrap()
}

fn adding(numbers: &[i64]) -> String {
    numbers.iter().map(|number| format!("{}\n", json!({ "add": number }))).collect()
}

#[test]
fn each_line_is_applied_once_however_the_file_is_edited() {
    let import = Import::new();
    import.check("{\"add\":1}\n{\"add\":", &[], (2, "line 2 of", 0));
    import.check(&adding(&[1, 1]), &[], (0, "applied 2 commands", 2));
    // The idempotency keys alone recognise the file, also after a Windows editor has saved it.
    fs::remove_dir_all(import.journals()).unwrap();
    let saved = format!("\u{feff}# Two\n\n{}", adding(&[1, 1])).replace('\n', "\r\n");
    import.check(&saved, &[], (0, "applied 0 commands, and skipped 2", 2));
    import.check(&adding(&[1, 1, 10, -1, 1000]), &[], (2, "stopped at line 4", 12));
    import.check(&adding(&[1, 1, 10, 100, 1000]), &[], (0, "applied 2 commands", 1112));
    import.check(&adding(&[1, 2, 10, 100, 1000]), &[], (2, "have changed", 1112));
    import.check(&adding(&[1, 1, 10]), &[], (2, "have changed", 1112));
    import.check(&adding(&[1, 1, 10]), &["--from-line", "2"], (0, "applied 2 commands", 1123));
    // A restored cluster has the same activations, but finds the journal under another id.
    let journal = fs::read_dir(import.journals()).unwrap().next().unwrap().unwrap().path();
    fs::rename(&journal, journal.with_extension("other.json")).unwrap();
    import.check(&adding(&[1, 1, 10]), &[], (2, "was restored", 1123));
}

#[test]
fn longer_pipe_is_not_taken_for_a_finished_one() {
    let import = Import::new();
    let pipe = |numbers: &[i64], flags: &[&str]| {
        let mut call = Command::new(QUORATE);
        call.args(["call", "--endpoints", &import.dev.endpoint, "--lines", "-"]).args(flags);
        call.env("XDG_STATE_HOME", import.directory.path()).stdin(Stdio::piped());
        let mut call = Process::spawn(&mut call);
        call.stdin.take().unwrap().write_all(adding(numbers).as_bytes()).unwrap();
        (call.wait().unwrap().code().unwrap(), value_of(&import.dev))
    };
    assert_eq!(pipe(&[1, -1], &[]), (2, 1));
    assert_eq!(pipe(&[1, 10], &[]), (0, 11));
    assert_eq!(pipe(&[1, 10], &[]), (0, 11));
    assert_eq!(pipe(&[1, 10, 100], &[]), (2, 11));
    assert_eq!(pipe(&[1, 10, 100], &["--from-line", "1"]), (0, 122));
}

#[test]
fn refused_line_can_be_corrected() {
    let import = Import { dev: crate::dev::start(1), directory: TempDir::new().unwrap() };
    let set = |key: &str| format!("{}\n", json!({ "set": { "key": key, "value": "1" } }));
    let refused = import.command(&(set(&"k".repeat(300)) + &set("b"))).output().unwrap();
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(errors.starts_with("error[application-error]: stopped at line 1"), "{errors}");
    let value = || import.dev.json(&["query", "get", "key=b"])["response"]["value"].clone();
    assert_eq!(value(), Value::Null);
    assert!(import.command(&(set("a") + &set("b"))).output().unwrap().status.success());
    assert_eq!(value(), "1");
}

#[test]
fn killed_import_continues() {
    let (import, text) = (Import::new(), adding(&[1; 200]));
    let mut child = Process::spawn(import.command(&text).stdout(Stdio::null()));
    let deadline = Instant::now() + Duration::from_secs(60);
    while value_of(&import.dev) == 0 {
        assert!(Instant::now() < deadline, "the import does not begin");
    }
    child.kill().unwrap();
    child.wait().unwrap();
    import.check(&text, &[], (0, "of an earlier run", 200));
}

#[test]
fn seed_is_applied_only_to_new_data() {
    let (directory, port) = (TempDir::new().unwrap(), quorate_tests::free_ports());
    for numbers in [[1, 1], [5, 5]] {
        fs::write(directory.path().join("seed.jsonl"), adding(&numbers)).unwrap();
        let mut quorate = Command::new(QUORATE);
        quorate.current_dir(directory.path());
        let flags = ["--module", "counter", "--data-dir", "data", "--seed", "seed.jsonl"];
        assert_eq!(value_of(&crate::dev::start_at(quorate, 1, port, &flags)), 2);
    }
}

#[test]
fn array_of_commands_is_named() {
    Import::new().check(r#"[{"add":1},{"add":2}]"#, &[], (2, "begins a JSON array", 0));
}
