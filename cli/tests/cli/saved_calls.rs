//! Tests `quorate replay save`, `quorate replay bisect` and `quorate data check`.
//!
//! Most tests use the module tally, whose command counts a name. Here it traps at the name `x`, and can have an
//! invariant that fails only while the count of `a` is 2.
//!
//! Exit codes: 1 is a refusal, 2 a usage error, and 5 a broken invariant.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::catch_unwind;
use std::path::Path;
use std::process::{Command, Output};

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use quorate_client::{CallError, Client};
use quorate_module_probe::{Action, Probe};
use quorate_tests::tally::{PANICS, Tally};
use quorate_tests::{Cluster, DEADLINE, Settings};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::backup::{BackupProcess, assert_fails};
use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/probe.wasm");
/// The address of the payload in the memory of tally.
const PAYLOAD: usize = 65598;

/// Returns code for tally that runs `then` if the byte at `offset` of the payload is `byte`.
fn if_payload_has(offset: usize, byte: u8, then: &str) -> String {
    let address = PAYLOAD + offset;
    format!("(if (i32.eq (i32.load8_u (i32.const {address})) (i32.const {byte})) (then {then}))")
}

/// Returns code for tally that succeeds with `answer`.
fn answers(answer: &str) -> String {
    let bytes = [b"\0", answer.as_bytes()].concat();
    let store = |(address, byte)| format!("(i32.store8 (i32.const {address}) (i32.const {byte}))");
    let stores: String = (1024..).zip(&bytes).map(store).collect();
    format!("{stores} (return (i64.const {}))", (1024 << 32) + bytes.len())
}

fn without_invariant() -> Tally {
    Tally { decode: if_payload_has(0, b'x', PANICS).leak(), ..Tally::new(1, 1) }
}

/// Adds the invariant `never-two`, which reads the count of `a` this many times.
fn with_invariant(tally: Tally, reads: u32) -> Tally {
    let list = answers(r#"{"quorate.invariants":["never-two"]}"#);
    let list = if_payload_has(r#"{"quorate.invariants":"#.len(), b'n', &list);
    let invariant = format!(
        "{list}
         (i32.store8 (i32.const {PAYLOAD}) (i32.const 97))
         (local.set $at (i32.const {reads}))
         (loop $again
           (call $read (i32.const 1))
           (br_if $again (local.tee $at (i32.sub (local.get $at) (i32.const 1)))))
         (if (i64.eq (i64.load (i32.const 2048)) (i64.const 2)) (then {PANICS}))
         (return (call $answer))"
    );
    let invariant = if_payload_has(r#"{"quorate."#.len(), b'i', &invariant);
    Tally { decode: format!("{invariant} {}", tally.decode).leak(), ..tally }
}

/// A directory for modules and saved calls.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn module(&self, name: &str, tally: &Tally) -> String {
        fs::write(self.path(name), tally.wasm()).unwrap();
        self.path(name)
    }

    fn start_dev(&self, tally: &Tally) -> Dev {
        start_with(Command::new(QUORATE), 1, &["--module", &self.module("first.wasm", tally)])
    }
}

async fn connect(endpoints: Vec<String>) -> Client {
    let client = Client::builder(endpoints).call_timeout(DEADLINE).connect_timeout(DEADLINE);
    client.connect().await.unwrap()
}

/// Sends one command for each letter, all at once, so that they share entries. Returns the entry of each.
async fn count(client: &Client, letters: &str) -> Vec<String> {
    let calls = join_all(letters.bytes().map(|letter| client.call_bytes(vec![letter]))).await;
    let entry = |outcome| match outcome {
        Ok(quorate_client::AppliedCommand { commit_index, .. })
        | Err(CallError::Rejected { commit_index: Some(commit_index), .. }) => {
            commit_index.to_string()
        }
        Err(error) => panic!("{error}"),
    };
    calls.into_iter().map(entry).collect()
}

/// Checks the exit code, and returns the JSON of standard output.
#[track_caller]
fn json_of(output: &Output, code: i32) -> Value {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Returns the arguments of the command that an error or a log suggests.
#[track_caller]
fn suggested_command(text: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(text);
    let (_, rest) = text.split_once("as a test: quorate ").expect(&text);
    rest.lines().next().unwrap().split(' ').map(str::to_owned).collect()
}

#[test]
fn error_of_a_trap_names_the_command_that_saves_it() {
    let files = Files::new();
    let dev = files.start_dev(&without_invariant());
    let file = files.path("bug.json");
    let save = |suggested: &[String], flags: &[&str]| {
        let suggested: Vec<_> = suggested.iter().map(String::as_str).collect();
        dev.run(&[&suggested, flags, &["--out", &file]].concat())
    };
    let from_error = suggested_command(&dev.run(&["call", "--hex", "78"]).stderr);
    let saved = save(&from_error, &[]);
    let shown = String::from_utf8_lossy(&saved.stdout);
    assert!(shown.contains("it does not fit") && shown.contains("users' data"), "{saved:?}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let from_log = suggested_command(&dev.run(&["module", "logs"]).stdout);
    assert_fails(&save(&from_log, &[]), 2, "this replaces");
    assert!(save(&from_log, &["--yes"]).status.success());

    let fixed = files.module("fixed.wasm", &Tally::new(2, 1));
    let run = |module: &str| {
        Command::new(QUORATE).args(["replay", "run", &file, "--module", module]).output().unwrap()
    };
    assert!(!run(&files.path("first.wasm")).status.success());
    assert!(save(&from_log, &["--yes", "--module", &fixed]).status.success());
    assert!(run(&fixed).status.success(), "{:?}", run(&fixed));
}

#[tokio::test]
async fn call_is_chosen_from_the_log_of_a_cluster_without_a_backup() {
    let files = Files::new();
    let module = files.module("tally.wasm", &without_invariant());
    let settings = Settings { nodes: 1, module, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let client = connect(cluster.endpoints()).await;
    let file = files.path("call.json");
    let save = |arguments: &[&str]| {
        let flags = ["--out", &file, "--yes", "-o", "json"];
        cluster.quorate(&[&["replay", "save"], arguments, &flags].concat()).unwrap()
    };

    let entries = count(&client, "aaaaaaaaxaaaaaaaa").await;
    let saved = json_of(&save(&[&entries[8]]), 0);
    assert!(saved["outcome"].to_string().contains("it does not fit"), "{saved}");

    let entries = count(&client, &"b".repeat(200)).await;
    let shared = &entries.windows(2).find(|pair| pair[0] == pair[1]).unwrap()[0];
    assert_fails(&save(&[shared]), 2, "has these calls");
    assert_fails(&save(&[shared, "--call", "201"]), 2, "has these calls");
    let second = json_of(&save(&[shared, "--call", "2"]), 0);
    let position = format!("{shared}:{}", second["call"]["operation"]);
    assert_eq!(json_of(&save(&[&position]), 0), second);
    assert_ne!(json_of(&save(&[shared, "--call", "1"]), 0), second);

    assert_fails(&save(&["1"]), 2, "runs no command");
    assert_fails(&save(&["1000000"]), 1, "the log ends at");
}

#[test]
fn viewer_cannot_save_a_call() {
    let files = Files::new();
    let module = files.module("tally.wasm", &without_invariant());
    let flags = ["--secure", "--module", &module, "--data-dir", &files.path("data")];
    let dev = start_with(Command::new(QUORATE), 1, &flags);
    let keys = files.path("data/keys");
    let admin = format!("{keys}/admin");
    dev.json(&["access", "add", "bob", "--viewer", "--ca", &keys, "--identity", &admin]);
    let called = dev.json(&["call", "--hex", "61", "--identity", &admin]);
    let entry = called["commit-index"].as_str().unwrap();
    let file = files.path("call.json");
    let save = |identity: &str| {
        dev.run(&["replay", "save", entry, "--out", &file, "--identity", identity])
    };
    assert_fails(&save(&format!("{keys}/bob")), 1, "not-allowed");
    let saved = save(&admin);
    assert!(String::from_utf8_lossy(&saved.stdout).contains("client admin"), "{saved:?}");
}

#[test]
fn data_check_passes_only_if_invariants_have_run_and_hold() {
    let files = Files::new();
    let dev = files.start_dev(&without_invariant());
    let newer = files.module("newer.wasm", &with_invariant(Tally::new(2, 1), 1));
    let check = |flags: &[&str]| dev.run(&[&["data", "check", "-o", "json"], flags].concat());
    assert_fails(&check(&[]), 1, "the module has no invariant");
    assert_fails(&check(&["--module", &newer, "--invariant", "two"]), 1, "never-two");

    dev.json(&["call", "--hex", "61"]);
    assert_eq!(json_of(&check(&["--module", &newer]), 0)["holding"], json!(["never-two"]));
    dev.json(&["call", "--hex", "61"]);
    let message = "panicked at src/tally.rs:17: it does not fit";
    let broken = json!([{ "name": "never-two", "message": message }]);
    assert_eq!(json_of(&check(&["--module", &newer]), 5)["broken"], broken);

    // This module finds the count only after its migration.
    let migrating = files.module("migrating.wasm", &with_invariant(Tally::second(), 1));
    assert_eq!(json_of(&check(&["--module", &migrating]), 5)["broken"], broken);
}

#[tokio::test]
async fn bisect_finds_a_failure_that_has_healed_with_a_later_invariant() {
    let files = Files::new();
    let dev = files.start_dev(&without_invariant());
    let newer = files.module("newer.wasm", &with_invariant(Tally::new(2, 1), 1));
    let file = files.path("bug.json");
    let bisect = |flags: &[&str]| {
        dev.run(&[&["replay", "bisect", "--out", &file, "-o", "json"], flags].concat())
    };
    let client = connect(vec![dev.endpoint.clone()]).await;
    count(&client, "ab").await;
    assert_eq!(json_of(&bisect(&["--module", &newer]), 0)["unchecked-states"], 0);
    assert_fails(&bisect(&[]), 1, "invariants-unchecked");

    let entries = count(&client, "bbbbabab").await;
    let found = json_of(&bisect(&["--module", &newer]), 5);
    assert_eq!(found["cause"]["index"], entries[4]);
    assert_eq!(found["unchecked-states"], 0);
    assert_eq!(found["saved"]["call"]["operation"], found["cause"]["operation"]);
    let run = ["replay", "run", &file, "--module", &newer];
    let run = Command::new(QUORATE).args(run).output().unwrap();
    assert!(!run.status.success() && format!("{run:?}").contains("never-two"), "{run:?}");

    fs::remove_file(&file).unwrap();
    json_of(&bisect(&["--module", &newer, "--after", &entries[7]]), 0);
    assert!(!Path::new(&file).exists());
}

#[test]
fn bisect_writes_its_file_beside_an_earlier_one() {
    let files = Files::new();
    let dev = files.start_dev(&with_invariant(Tally::new(1, 1), 1));
    dev.json(&["call", "--hex", "61"]);
    let called = dev.json(&["call", "--hex", "61"]);
    let entry = called["commit-index"].as_str().unwrap();
    for number in ["", "-2", "-3"] {
        let mut bisect = Command::new(QUORATE);
        bisect.args(["replay", "bisect", "-o", "json", "--timeout", "30s"]);
        bisect.args(["--endpoints", &dev.endpoint]).current_dir(files.0.path());
        let name = format!("replay-{entry}{number}.json");
        assert_eq!(json_of(&bisect.output().unwrap(), 5)["saved"]["file"], name);
        assert!(Path::new(&files.path(&name)).is_file());
    }
}

#[test]
fn call_is_saved_for_the_state_version_of_a_later_module() {
    let files = Files::new();
    let dev = files.start_dev(&without_invariant());
    let second = files.module("second.wasm", &with_invariant(Tally::second(), 1));
    let third = Tally { migrates_from: vec![2], ..Tally::new(3, 3) };
    let third = files.module("third.wasm", &with_invariant(third, 1));
    let file = files.path("bug.json");
    let run = |module: &str| {
        Command::new(QUORATE).args(["replay", "run", &file, "--module", module]).output().unwrap()
    };
    dev.json(&["call", "--hex", "61"]);
    dev.json(&["call", "--hex", "61"]);

    let bisect = ["replay", "bisect", "--module", &second, "--out", &file, "-o", "json"];
    assert_eq!(json_of(&dev.run(&bisect), 5)["saved"]["file"], file);
    assert_fails(&run(&second), 1, "the invariant never-two fails");

    // The next migration needs rows that the file lacks. The command in the error keeps the invariant.
    let refused = String::from_utf8(run(&third).stderr).unwrap();
    let (_, hint) = refused.split_once("`quorate ").expect(&refused);
    let (save, _) = hint.split_once(" --module FILE.wasm`").expect(&refused);
    let save = |modules: &[&str]| {
        let command: Vec<_> = save.split(' ').collect();
        dev.run(&[&command, modules, &["--out", &file, "--yes"]].concat())
    };
    assert_fails(&save(&["--module", &third]), 2, "from the state version 1 to 3");
    let saved = save(&["--module", &second, "--module", &third]);
    assert!(saved.status.success(), "{saved:?}");
    assert_fails(&run(&third), 1, "the invariant never-two fails");
}

#[tokio::test]
#[ignore = "soak"]
async fn bisect_of_a_costly_invariant_skips_states_and_says_so() {
    let files = Files::new();
    let dev = files.start_dev(&with_invariant(Tally::new(1, 1), 99_000));
    let client = connect(vec![dev.endpoint.clone()]).await;
    let file = files.path("bug.json");
    let bisect = || dev.run(&["replay", "bisect", "--out", &file, "-o", "json"]);
    count(&client, &format!("a{}", "b".repeat(40))).await;
    assert_ne!(json_of(&bisect(), 1)["unchecked-states"], 0);

    let entries = count(&client, &format!("bbba{}", "b".repeat(40))).await;
    let found = json_of(&bisect(), 5);
    assert_eq!(found["cause"]["index"], entries[3]);
    assert_eq!(found["saved"]["call"]["operation"], found["cause"]["operation"]);
}

/// The part of the probe that adds, with a fix for its overflow.
mod fixed {
    use quorate_guest::prelude::*;
    use quorate_module_probe::{Action, Command};

    const TOTAL: Item<u64> = Item::new("total");

    pub(super) struct Probe;

    impl Module for Probe {
        const STATE_VERSION: u32 = 1;
        const COLLECTIONS: Collections<Self> = &[&TOTAL];
        type Codec = Json;
        type Command = Command;
        type Response = u64;
        type Query = ();
        type Answer = ();
        type Request = ();

        fn command(cx: &mut Context<Self>, command: Command) -> Result<u64> {
            let Action::Add(amount) = command.action else { panic!("{command:?}") };
            let total = TOTAL.get(cx)?.unwrap_or(0).saturating_add(amount);
            TOTAL.set(cx, &total)?;
            Ok(total)
        }

        fn query(_: &ReadContext, (): ()) -> Result<()> {
            Ok(())
        }
    }

    export_module!(Probe, name: "probe");
}

#[tokio::test]
#[ignore = "soak"]
async fn trap_among_100_000_rows_becomes_a_small_native_test() {
    let files = Files::new();
    let cluster = Cluster::start_module(PROBE).await.unwrap();
    let client = connect(cluster.endpoints()).await;
    let call = async |number: u32, action: Action| {
        let command = json!({ "number": number, "action": action });
        client.call_bytes(command.to_string().into_bytes()).await
    };
    // Each of these commands stores two rows.
    let puts = stream::iter(0..50_000).map(|number| call(number, Action::Put(number, 1)));
    puts.buffered(1000).for_each(async |put| drop(put.unwrap())).await;
    let archive = files.path("archive");
    let backup = BackupProcess::start(&cluster.endpoints()[0], &archive);
    backup.wait_for_first_snapshot();

    call(50_000, Action::Add(u64::MAX)).await.unwrap();
    let error = call(50_001, Action::Add(1)).await.unwrap_err().to_string();
    let entry =
        error.split_once("`quorate replay save ").and_then(|(_, rest)| rest.split_once('`'));
    let (entry, _) = entry.expect(&error);
    backup.wait_for_entry(&json!(entry));
    let message = "attempt to add with overflow";
    let log = cluster.quorate(&["module", "logs"]).unwrap();
    assert!(String::from_utf8_lossy(&log.stdout).contains(message), "{log:?}");

    let file = files.path("overflow.json");
    let saved = cluster.quorate(&["replay", "save", entry, "--from", &archive, "--out", &file]);
    assert!(saved.as_ref().unwrap().status.success(), "{saved:?}");
    assert!(fs::metadata(&file).unwrap().len() < 20_000);
    let panic = catch_unwind(|| drop(quorate_sim::replay::<Probe>(&file))).unwrap_err();
    let shown = panic.downcast_ref::<String>().map(String::as_str);
    let shown = shown.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap();
    assert!(shown.contains(message), "{shown}");
    quorate_sim::replay::<fixed::Probe>(&file);
}
