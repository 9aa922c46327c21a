//! Imports a file of commands or rows, with `quorate call --lines` and `quorate dev --seed`.
//!
//! An import can be repeated, and applies each line only once. For this, it derives idempotency keys from the file,
//! and records its progress in a *journal* below `XDG_STATE_HOME`. Most tests use one node with the module
//! `counter`, whose value shows which lines were applied.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use quorate_tests::Process;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// The expected result of an import.
#[derive(Clone, Copy)]
struct Expected {
    exit_code: i32,
    /// A part of standard output or standard error.
    message: &'static str,
    /// The value of the counter afterwards.
    counter: u64,
}

impl Expected {
    /// The import succeeds, prints `message`, and leaves the counter at `counter`.
    fn success(message: &'static str, counter: u64) -> Self {
        Self { exit_code: 0, message, counter }
    }

    /// Like [`Self::success`], for an import that ends with a usage error.
    fn bad_input(message: &'static str, counter: u64) -> Self {
        Self { exit_code: 2, message, counter }
    }
}

/// A cluster, and a directory for the file of commands and the journals.
struct Import {
    dev: Dev,
    directory: TempDir,
    file_name: &'static str,
}

impl Import {
    /// Starts one node with the module `counter`.
    fn new() -> Self {
        Self::of(start_with(Command::new(QUORATE), 1, &["--module", "counter"]))
    }

    fn of(dev: Dev) -> Self {
        Self { dev, directory: TempDir::new().unwrap(), file_name: "commands.jsonl" }
    }

    /// Returns the directory in which the CLI keeps its journals.
    fn journals(&self) -> PathBuf {
        self.directory.path().join("quorate")
    }

    /// Writes `text` to the file of commands, and returns the command that imports it.
    fn command(&self, text: &str) -> Command {
        let file = self.directory.path().join(self.file_name);
        fs::write(&file, text).unwrap();
        let mut command = Command::new(QUORATE);
        command.args(["call", "--endpoints", &self.dev.endpoint, "--timeout", "30s", "--lines"]);
        command.arg(file).env("XDG_STATE_HOME", self.directory.path());
        command
    }

    /// Imports `text`, and checks the result.
    #[track_caller]
    fn check(&self, text: &str, flags: &[&str], expected: Expected) {
        let Expected { exit_code, message, counter } = expected;
        let output = self.command(text).args(flags).output().unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(exit_code) && shown.contains(message), "{shown}");
        assert_eq!(value_of(&self.dev), counter);
    }
}

/// Returns the value of the counter.
fn value_of(dev: &Dev) -> u64 {
    dev.json(&["query", "null"])["response"].as_u64().unwrap()
}

/// Returns a line with the command `add` for each number. A negative number makes its line invalid.
fn adding(numbers: &[i64]) -> String {
    numbers.iter().map(|number| format!("{}\n", json!({ "add": number }))).collect()
}

#[test]
fn each_line_is_applied_once_however_the_file_is_edited() {
    let import = Import::new();

    // If a line is not JSON, nothing is sent. The corrected file is applied.
    import.check("{\"add\":1}\n{\"add\":", &[], Expected::bad_input("line 2 of", 0));
    import.check(&adding(&[1, 1]), &[], Expected::success("applied 2 commands", 2));

    // Even without the journal, the idempotency keys prevent a second import. They stay the same if a Windows editor
    // saves the file with a byte order mark, a comment and other line ends.
    fs::remove_dir_all(import.journals()).unwrap();
    let saved = format!("\u{feff}# Two\n\n{}", adding(&[1, 1])).replace('\n', "\r\n");
    for _ in 0..2 {
        import.check(&saved, &[], Expected::bad_input("add `--continue`", 2));
    }
    import.check(
        &saved,
        &["--continue"],
        Expected::success("applied 0 commands, and skipped 2", 2),
    );

    // The import stops at an invalid command, and continues there after the correction.
    import.check(&adding(&[1, 1, 10, -1, 1000]), &[], Expected::bad_input("stopped at line 4", 12));
    import.check(
        &adding(&[1, 1, 10, 100, 1000]),
        &[],
        Expected::success("applied 2 commands", 1112),
    );

    // Lines that were applied must be neither changed nor removed, unless `--from-line` says where to start. From line
    // 2, the 1 and the 10 are applied again.
    import.check(&adding(&[1, 2, 10, 100, 1000]), &[], Expected::bad_input("have changed", 1112));
    import.check(&adding(&[1, 1, 10]), &[], Expected::bad_input("have changed", 1112));
    import.check(
        &adding(&[1, 1, 10]),
        &["--from-line", "2"],
        Expected::success("applied 2 commands", 1123),
    );

    // A cluster that was restored from a backup has the same history of modules, but a new id. The CLI then finds no
    // journal for that id, but one of another cluster with the same history, and refuses the import. Renaming the
    // journal imitates that.
    let journal = fs::read_dir(import.journals()).unwrap().next().unwrap().unwrap().path();
    fs::rename(&journal, journal.with_extension("other.json")).unwrap();
    import.check(&adding(&[1, 1, 10]), &[], Expected::bad_input("was restored", 1123));
}

#[test]
fn equal_lines_at_another_path_are_neither_skipped_nor_repeated() {
    let mut import = Import::new();
    import.check(&adding(&[1, 10, -1]), &[], Expected::bad_input("stopped at line 3", 11));

    // The file is corrected and moved. Only the user knows that it is the same.
    import.file_name = "moved.jsonl";
    let moved = adding(&[1, 10, 100]);
    import.check(&moved, &[], Expected::bad_input("a different path", 11));
    import.check(&moved, &["--continue"], Expected::success("applied 1 commands", 111));

    // A different file has the same lines, or begins with them.
    import.file_name = "other.jsonl";
    import.check(&adding(&[1, 10, 100, 5]), &[], Expected::bad_input("a different path", 111));
    import.check(&moved, &[], Expected::bad_input("a different path", 111));
    import.check(&moved, &["--label", "south"], Expected::success("applied 3 commands", 222));
    import.file_name = "third.jsonl";
    import.check(&moved, &["--label", "south"], Expected::bad_input("a different path", 222));

    // The same first line does not make a twin.
    import.check(&adding(&[1, 2]), &[], Expected::success("applied 2 commands", 225));
}

#[test]
fn command_line_of_a_refusal_imports_the_file() {
    let import = Import::of(crate::dev::start(1));
    let mut command = import.command("");
    let rows = b"Key;Value (EUR);Clerk's note\nJ\xfcrgen;5;x\nKey;Value (EUR);Clerk's note\n";
    fs::write(import.directory.path().join(import.file_name), rows).unwrap();
    let errors = String::from_utf8(command.arg("set").output().unwrap().stderr).unwrap();

    let mut shell = Command::new("sh");
    // The user accepts that the note and the second header are left out.
    shell.args(["-c", &errors.lines().last().unwrap().replace(" # ", " ")]);
    quorate_tests::succeed(shell.env("XDG_STATE_HOME", import.directory.path()));
    assert_eq!(import.dev.json(&["query", "get", "key=Jürgen"])["response"]["value"], "5");
}

#[test]
fn longer_pipe_is_not_taken_for_a_finished_one() {
    let import = Import::new();
    // Imports from standard input. Returns the exit code (2 for bad input), and the counter afterwards.
    let pipe = |numbers: &[i64], flags: &[&str]| {
        let mut call = Command::new(QUORATE);
        call.args(["call", "--endpoints", &import.dev.endpoint, "--lines", "-"]).args(flags);
        call.env("XDG_STATE_HOME", import.directory.path()).stdin(Stdio::piped());
        let mut call = Process::spawn(&mut call);
        call.stdin.take().unwrap().write_all(adding(numbers).as_bytes()).unwrap();
        (call.wait().unwrap().code().unwrap(), value_of(&import.dev))
    };

    // As with a file, the import continues after a correction, and a repeat applies nothing.
    assert_eq!(pipe(&[1, -1], &[]), (2, 1));
    assert_eq!(pipe(&[1, 10], &[]), (0, 11));
    assert_eq!(pipe(&[1, 10], &[]), (0, 11));

    // Longer input after a finished import may be a new import, so the user must say where to start. From line 1, all
    // three lines are applied.
    assert_eq!(pipe(&[1, 10, 100], &[]), (2, 11));
    assert_eq!(pipe(&[1, 10, 100], &["--from-line", "1"]), (0, 122));
}

#[test]
fn refused_line_can_be_corrected() {
    let import = Import::of(crate::dev::start(1));
    let set = |key: &str| format!("{}\n", json!({ "set": { "key": key, "value": "1" } }));

    // The module `kv` refuses the long key of line 1, so line 2 is not sent.
    let refused = import.command(&(set(&"k".repeat(300)) + &set("b"))).output().unwrap();
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(errors.starts_with("error[application-error]: stopped at line 1"), "{errors}");
    let value = || import.dev.json(&["query", "get", "key=b"])["response"]["value"].clone();
    assert_eq!(value(), Value::Null);

    // With a shorter key, the import reaches line 2.
    assert!(import.command(&(set("a") + &set("b"))).output().unwrap().status.success());
    assert_eq!(value(), "1");
}

#[test]
fn killed_import_continues() {
    let import = Import::new();
    let text = adding(&[1; 3000]);

    // Kill the import as soon as it has applied a line.
    let mut child = Process::spawn(import.command(&text).stdout(Stdio::null()));
    let deadline = Instant::now() + Duration::from_secs(60);
    while value_of(&import.dev) == 0 {
        assert!(Instant::now() < deadline, "the import does not begin");
    }
    child.kill().unwrap();
    child.wait().unwrap();

    // The second run applies exactly the remaining lines.
    import.check(&text, &[], Expected::success("of an earlier run", 3000));
}

#[test]
fn each_label_is_an_import_of_its_own() {
    let import = Import::new();
    let monday = ["--label", "monday"];
    let tuesday = ["--label", "tuesday"];
    import.check(&adding(&[1, 10]), &[], Expected::success("applied 2 commands", 11));
    import.check(&adding(&[1, 10]), &monday, Expected::success("applied 2 commands", 22));
    import.check(&adding(&[100]), &tuesday, Expected::success("applied 1 commands", 122));

    // A finished import stays finished, also after later ones, and refuses other commands.
    import.check(&adding(&[1, 10]), &monday, Expected::success("this import finished at", 122));
    import.check(&adding(&[5]), &monday, Expected::bad_input("an import that finished at", 122));
    import.check(&adding(&[5]), &[], Expected::bad_input("a new `--label`", 122));

    // Without the journal, the cluster still tells the labels apart.
    fs::remove_dir_all(import.journals()).unwrap();
    import.check(&adding(&[100]), &tuesday, Expected::success("within the last hour", 122));
    import.check(&adding(&[100]), &monday, Expected::success("applied 1 commands", 222));

    // A script whose variable is not set must not get the same import each night.
    import.check(&adding(&[100]), &["--label", ""], Expected::bad_input("expected 1 to 64", 222));
}

#[test]
fn new_label_does_not_repeat_an_unfinished_import() {
    let import = Import::new();
    let stopping = adding(&[1, -1]);
    let monday = ["--label", "monday"];
    let tuesday = ["--label", "tuesday"];
    import.check(&stopping, &monday, Expected::bad_input("stopped at line 2", 1));
    for other in [&tuesday[..], &[]] {
        import.check(&stopping, other, Expected::bad_input("`--label monday` is not finished", 1));
    }

    // A different file does not wait for the unfinished import.
    import.check(&adding(&[10]), &["--label", "other"], Expected::success("applied 1", 11));

    let give_up = ["--label", "monday", "--from-line", "3"];
    import.check(&stopping, &give_up, Expected::success("skips all commands", 11));
    import.check(&stopping, &tuesday, Expected::bad_input("stopped at line 2", 12));
}

#[test]
fn run_that_applies_nothing_gives_its_reason_in_json() {
    let import = Import::of(crate::dev::start(1));
    let run = |text: &str| -> Value {
        let output = import.command(text).args(["set", "-o", "json"]).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    };
    assert_eq!(run("key,value\n"), json!({ "applied": 0, "skipped": 0, "reason": "no-rows" }));
    assert_eq!(run("key,value\na,1\n"), json!({ "applied": 1, "skipped": 0 }));
    let repeat = run("key,value\na,1\n");
    assert_eq!(repeat["reason"], "finished");
    assert!(repeat["finished-at"].is_string());
    assert_eq!(run("key,value\na,1\n"), repeat);
}

#[test]
fn import_that_is_killed_after_its_last_command_applies_nothing_twice() {
    let import = Import::new();
    let text = adding(&[1]);
    let label = ["--label", "monday"];
    import.check(&text, &label, Expected::success("applied 1 commands", 1));

    // Put the journal back to its state before the answer arrived.
    let path = fs::read_dir(import.journals()).unwrap().next().unwrap().unwrap().path();
    let mut journal: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let hash = format!("chain {}", journal["hash"].as_str().unwrap());
    journal["pending"] = json!([hash, SystemTime::now()]);
    journal["chained"] = json!(1);
    journal["done"] = json!(0);
    journal["hash"] = json!("");
    journal["finished-at"] = Value::Null;
    fs::write(&path, journal.to_string()).unwrap();

    import.check(&text, &["--label", "tuesday"], Expected::bad_input("is not finished", 1));
    import.check(&text, &label, Expected::success("an earlier run has applied all", 1));
    import.check(&text, &label, Expected::success("this import finished at", 1));
    import.check(&text, &["--label", "tuesday"], Expected::success("applied 1 commands", 2));
}

#[test]
fn seed_is_applied_only_to_new_data() {
    let directory = TempDir::new().unwrap();
    let port = quorate_tests::free_ports();
    // The second start finds the data of the first, and ignores its seed.
    for numbers in [[1, 1], [5, 5]] {
        fs::write(directory.path().join("seed.jsonl"), adding(&numbers)).unwrap();
        let mut quorate = Command::new(QUORATE);
        quorate.current_dir(directory.path());
        let flags = ["--module", "counter", "--data-dir", "data", "--seed", "seed.jsonl"];
        assert_eq!(value_of(&crate::dev::start_at(quorate, 1, port, &flags)), 2);
    }
}

#[test]
fn array_of_commands_continues_at_its_item() {
    let import = Import::new();
    import.check(r#"[{"add":1},{"add":-1}]"#, &[], Expected::bad_input("stopped at item 2", 1));
    import.check(
        "[\n{\"add\":1},\n{\"add\":10}\n]",
        &[],
        Expected::success("applied 1 commands", 11),
    );
}

#[test]
fn refusal_in_a_batch_stops_all_later_rows() {
    let import = Import::of(crate::dev::start(1));
    let run = |key_of_50: &str| {
        let row = |row| match row {
            50 => format!("{key_of_50};x\r\n"),
            _ => format!("{row:03};1780480268876910593\r\n"),
        };
        let text = "Stock;\r\nKey;Value\r\n".to_owned() + &(1..=100).map(row).collect::<String>();
        let output = import.command(&text).arg("set").output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let value = |key: &str| {
        import.dev.json(&["query", "get", &format!("key={key}")])["response"]["value"].clone()
    };

    // The module `kv` refuses a long key.
    let shown = run(&"k".repeat(300));
    assert!(shown.contains("warning: skipping the title above line 2"), "{shown}");
    assert!(shown.contains("error[application-error]: stopped at line 52"), "{shown}");
    assert_eq!(value("049"), "1780480268876910593");
    assert_eq!(value("051"), Value::Null);

    let shown = run("050");
    assert!(
        shown.starts_with("applied 51 commands, and skipped 49 of an earlier run\n"),
        "{shown}"
    );
    assert_eq!(value("100"), "1780480268876910593");
}
