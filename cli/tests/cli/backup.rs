//! Tests the commands of `quorate backup`, with archives in directories.
//!
//! An *archive* has the snapshots and the log that a backup has copied. Some tests copy a running cluster, mostly one
//! node of `quorate dev`. The others read an archive that a release has written.
//!
//! Most tests use the module tally, which counts names. `call --hex 61` counts the name `a`, and stores the count under
//! the key `aa`: a letter for the state version (`a` for 1), and then the name. `backup history - aa` lists the changes
//! of that key, where `-` says that it is in no collection.
//!
//! Exit codes: 1 is a refusal, 2 a usage error, and 6 a rejected module.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Instant;

use age::secrecy::ExposeSecret as _;
use quorate_tests::tally::{PANICS, Tally};
use quorate_tests::{Cluster, DEADLINE, Process, Settings, free_ports, succeed};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::dev::{Dev, start, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// The archive of a release. It has the module tally, sessions, a migration to the second version, and two
/// snapshots.
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases/0.1.2/archive");
const SECONDS_PER_DAY: f64 = 86_400.0;

fn quorate(arguments: &[&str]) -> Output {
    Command::new(QUORATE).args(arguments).output().unwrap()
}

/// Parses each line of standard output as JSON.
fn json_lines(output: &Output) -> Vec<Value> {
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Runs `quorate backup` on an archive, and returns its lines of JSON.
#[track_caller]
fn backup(archive: &str, arguments: &[&str]) -> Vec<Value> {
    let output = quorate(&[&["backup"], arguments, &["--from", archive, "-o", "json"]].concat());
    assert!(output.status.success(), "{output:?}");
    json_lines(&output)
}

/// Checks the exit code, and a part of standard error.
#[track_caller]
pub(crate) fn assert_fails(output: &Output, code: i32, text: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(text), "{output:?}");
}

/// Returns the metric `quorate_backup_NAME` of the process at `address`. `name` includes the labels.
pub(crate) fn metric_at(address: &str, name: &str) -> Option<f64> {
    let mut stream = TcpStream::connect(address).ok()?;
    let mut text = String::new();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").ok()?;
    stream.read_to_string(&mut text).ok()?;
    let start = format!("quorate_backup_{name} ");
    text.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok())
}

/// A running `quorate backup run`. It is killed if the test fails.
pub(crate) struct BackupProcess {
    child: Process,
    /// The address at which the process serves its metrics.
    metrics: String,
}

impl BackupProcess {
    pub(crate) fn start(endpoint: &str, archive: &str) -> Self {
        let mut run = Command::new(QUORATE);
        run.args(["backup", "run", "--to", archive]);
        Self::spawn(run, endpoint)
    }

    /// Starts `run`, a command line of `backup run`. Adds the endpoint, a short interval and an address for metrics.
    fn spawn(mut run: Command, endpoint: &str) -> Self {
        let metrics = format!("127.0.0.1:{}", free_ports());
        run.args(["--interval", "100ms"]);
        run.args(["--metrics", &metrics, "--endpoints", endpoint]);
        Self { child: Process::spawn(&mut run), metrics }
    }

    /// Returns the metric `quorate_backup_NAME`, or `None` if the process does not serve it yet.
    fn metric(&self, name: &str) -> Option<f64> {
        metric_at(&self.metrics, name)
    }

    /// Waits until the archive has its first snapshot. An archive begins with a snapshot, so its last index is at least
    /// 1 from then on.
    pub(crate) fn wait_for_first_snapshot(&self) {
        self.wait_until_at_least("last_index", 1.0);
    }

    /// Waits until the archive has this log entry. `index` is a string, as in the JSON of the CLI.
    pub(crate) fn wait_for_entry(&self, index: &Value) {
        self.wait_until_at_least("last_index", index.as_str().unwrap().parse().unwrap());
    }

    /// Waits until a metric has reached `value`.
    fn wait_until_at_least(&self, name: &str, value: f64) {
        let deadline = Instant::now() + DEADLINE;
        while self.metric(name).is_none_or(|found| found < value) {
            assert!(Instant::now() < deadline, "{name} stays below {value}");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

/// Starts one node with the module tally (version 1, state version 1), which compiles quickly.
fn start_tally(folder: &Path) -> Dev {
    let module = folder.join("tally.wasm");
    fs::write(&module, Tally::new(1, 1).wasm()).unwrap();
    start_with(Command::new(QUORATE), 1, &["--module", module.to_str().unwrap()])
}

#[test]
fn history_without_a_key_does_not_call_a_changed_collection_unchanged() {
    let dev = start(1);
    dev.json(&["call", "set", "key=color", "value=red"]);
    let without_key = dev.run(&["backup", "history", "values"]);
    assert_eq!(without_key.status.code(), Some(2), "{without_key:?}");
    for unchanged in [&["values", "col"][..], &["value"]] {
        let output = dev.run(&[&["backup", "history"], unchanged].concat());
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn history_does_not_log_old_errors_of_the_module() {
    let folder = tempfile::tempdir().unwrap();
    let module = folder.path().join("tally.wasm");
    fs::write(&module, Tally { decode: PANICS, ..Tally::new(1, 1) }.wasm()).unwrap();
    let dev = start_with(Command::new(QUORATE), 1, &["--module", module.to_str().unwrap()]);
    assert_fails(&dev.run(&["call", "--hex", "61"]), 1, "module-trapped");
    let history = dev.run(&["backup", "history", "-", "aa"]);
    let log = String::from_utf8_lossy(&history.stderr);
    assert!(history.status.success() && !log.contains("it does not fit"), "{history:?}");
}

#[test]
fn history_of_dev_has_a_command_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let dev = start_tally(folder.path());
    let called = dev.json(&["call", "--hex", "61"]);
    assert_eq!(dev.json(&["backup", "history", "-", "aa"])["index"], called["commit-index"]);
}

#[test]
#[ignore = "soak"]
fn dev_shows_who_deleted_a_key_and_the_data_before() {
    let dev = start(1);
    let folder = tempfile::tempdir().unwrap();
    dev.json(&["call", "set", "key=color", "value=red"]);
    dev.json(&["call", "set", "key=other", "value=x"]);
    let deleted = dev.json(&["call", "delete", "key=color"]);

    // The history of the key has both of its changes, with their commands. `values` is the collection of the module kv.
    let changes = json_lines(&dev.run(&["backup", "history", "values", "color", "-o", "json"]));
    let [set, delete] = &*changes else { panic!("{changes:?}") };
    assert_eq!(set["command"], r#"{"set":{"key":"color","value":"red"}}"#);
    assert_eq!((&delete["index"], &delete["value"]), (&deleted["commit-index"], &Value::Null));

    // A snapshot from just before the deletion still has the value. `hash-checked` says that the replayed data was
    // compared with a hash from the cluster.
    let file = folder.path().join("before.snapshot");
    let file = file.to_str().unwrap();
    let entry = delete["index"].as_str().unwrap();
    assert_eq!(dev.json(&["backup", "extract", "--before", entry, file])["hash-checked"], true);
    assert_eq!(
        dev.json(&["data", "get", "values", "color", "--snapshot", file])["value"],
        set["value"]["value"]
    );
}

#[test]
fn run_copies_until_sigterm_and_keeps_clusters_apart() {
    let folder = tempfile::tempdir().unwrap();
    let dev = start_tally(folder.path());
    let archive = folder.path().join("new/archive");
    let archive = archive.to_str().unwrap();

    // The process follows the log, ends cleanly, and leaves an archive that only its owner can read.
    let mut run = BackupProcess::start(&dev.endpoint, archive);
    run.wait_for_first_snapshot();
    let called = dev.json(&["call", "--hex", "61"]);
    run.wait_for_entry(&called["commit-index"]);
    assert!(run.metric("age_seconds").unwrap().is_finite());
    run.child.signal(Signal::TERM);
    assert_eq!(run.child.wait().unwrap().code(), Some(0));
    assert_eq!(fs::metadata(archive).unwrap().permissions().mode() & 0o777, 0o700);
    // At its end, the process has recorded the entry of the call. The record's second line is JSON.
    let record = fs::read_to_string(format!("{archive}/record")).unwrap();
    let record: serde_json::Value = serde_json::from_str(record.lines().nth(1).unwrap()).unwrap();
    let promise = record["timelines"].as_object().unwrap().values().next().unwrap();
    let called_index: u64 = called["commit-index"].as_str().unwrap().parse().unwrap();
    assert!(promise["tip"]["last"].as_u64().unwrap() >= called_index, "{record}");
    // Remember the id of this cluster, while it is the only one in the archive.
    let cluster = backup(archive, &["list"])[0]["spans"][0]["cluster-id"].clone();

    // Add an older cluster to the archive. `verify` chooses the newest one, unless `--cluster` names the other.
    let mut copy = Command::new("cp");
    assert!(copy.args(["-r", &format!("{RELEASED}/."), archive]).status().unwrap().success());
    let verified = backup(archive, &["verify", "--all"]).remove(0);
    assert_eq!(verified["cluster-id"], cluster);
    assert_eq!(verified["hash-checked-index"], verified["last-index"]);
    // `2a0e` is the start of the id of the released cluster, whose last entry is more than an hour old.
    let old = ["backup", "verify", "--from", archive, "--cluster", "2a0e"];
    assert_fails(&quorate(&old), 1, "the archive ends at");
}

#[test]
fn encrypted_archive_in_the_home_directory_is_restored_with_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let dev = start_tally(folder.path());
    let key = age::pq::Identity::generate();
    fs::write(folder.path().join("key"), key.to_string().expose_secret()).unwrap();
    // Returns a command line of `quorate backup`, with `folder` as the home directory and the working directory.
    let at_home = |arguments: &[&str]| {
        let mut command = Command::new(QUORATE);
        command.arg("backup").args(arguments).current_dir(&folder).env("HOME", folder.path());
        command.env("QUORATE_ARCHIVE", "~/archive").env("QUORATE_NODE__DATA_DIR", "restored");
        command
    };

    // Copy two commands. The CLI itself must expand the `~` in the variable.
    let public = key.to_public().to_string();
    let run = BackupProcess::spawn(at_home(&["run", "--encrypt-to", &public]), &dev.endpoint);
    run.wait_for_first_snapshot();
    let first_index = dev.json(&["call", "--hex", "61"])["commit-index"].clone();
    let second_index = dev.json(&["call", "--hex", "61"])["commit-index"].clone();
    run.wait_for_entry(&second_index);
    // By default, the archive keeps 30 days. Its file `record` must be below the home directory, and not below a
    // directory named `~`.
    assert_eq!(run.metric("keep_seconds"), Some(30.0 * SECONDS_PER_DAY));
    assert!(folder.path().join("archive/record").exists() && !folder.path().join("~").exists());

    // A check without a replay needs no key. Its report appears in the cluster's status.
    let output = |arguments: &[&str]| at_home(arguments).args(["-o", "json"]).output().unwrap();
    assert!(output(&["verify", "--no-replay", "--endpoints", &dev.endpoint]).status.success());
    let deadline = Instant::now() + DEADLINE;
    let reports =
        || json_lines(&dev.run(&["cluster", "status", "-o", "json"]))[0]["backup"].clone();
    while reports()["ok"] != true {
        assert!(Instant::now() < deadline, "the nodes lack a report: {}", reports());
        std::thread::sleep(std::time::Duration::from_millis(100));
    }

    // A restore needs the key. A restore to the time of the first command ends at its entry. A second restore into the
    // same directory is refused, and its hint says to keep the files that are there.
    assert_fails(&output(&["restore"]), 2, "is encrypted");
    // The history lists the oldest change first. `--key key` names the file with the private key.
    let time = json_lines(&output(&["history", "-", "aa", "--key", "key"]))[0]["time"].clone();
    let restored = output(&["restore", "--key", "key", "--at", time.as_str().unwrap()]);
    assert_eq!(json_lines(&restored)[0]["index"], first_index, "{restored:?}");
    let repeated = output(&["restore", "--key", "key"]);
    assert_fails(&repeated, 1, "not empty");
    assert_fails(&repeated, 1, "and keep them until");
}

#[tokio::test]
async fn restored_node_serves_the_data_of_a_destroyed_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("archive");
    let archive = archive.to_str().unwrap();
    let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
    let add = |cluster: &Cluster, amount: &str| {
        let added = cluster.quorate(&["call", "add", amount, "--timeout", "90s", "-o", "json"]);
        json_lines(&added.unwrap()).remove(0)
    };

    let cluster = Cluster::start_with(settings.clone()).await.unwrap();
    // The first command is in the snapshot of the archive, and the second one in its log.
    add(&cluster, "5");
    let run = BackupProcess::start(&cluster.endpoints()[0], archive);
    run.wait_for_first_snapshot();
    let added = add(&cluster, "20");
    run.wait_for_entry(&added["commit-index"]);
    drop(run);
    drop(cluster);

    // The restored counter has both commands.
    let mut restore = Command::new(QUORATE);
    restore.args(["backup", "restore", "--from", archive]);
    succeed(restore.env("QUORATE_NODE__DATA_DIR", folder.path().join("node-1")));
    let settings = Settings { data: Some(folder.path().to_owned()), ..settings };
    let restored = Cluster::start_with(settings).await.unwrap();
    // The counter answers with its sum: 5 + 20 + 100.
    assert_eq!(add(&restored, "100")["response"], 125);
}

#[test]
fn default_of_keep_leaves_a_recorded_retention() {
    let folder = tempfile::tempdir().unwrap();
    let dev = start_tally(folder.path());
    let archive = folder.path().join("archive");
    // The *retention* is how far back an archive reaches. The second run has no `--keep`, and must use that of the
    // first.
    for (options, days) in [(&["--keep", "2d"][..], 2.0), (&[], 2.0), (&["--keep", "90d"], 90.0)] {
        let mut run = Command::new(QUORATE);
        run.args(["backup", "run", "--to"]).arg(&archive).args(options);
        let run = BackupProcess::spawn(run, &dev.endpoint);
        run.wait_for_first_snapshot();
        assert_eq!(run.metric("keep_seconds"), Some(days * SECONDS_PER_DAY));
    }
}

#[test]
fn gap_fails_verify_until_it_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();

    // Copy the archive of the release, and delete one segment of its log. The lost entries are a *gap*.
    let mut copy = Command::new("cp");
    assert!(copy.args(["-r", &format!("{RELEASED}/."), archive]).status().unwrap().success());
    // An archive writes its objects in this directory first. It is empty, so the copy in git lacks it.
    fs::create_dir(folder.path().join("incoming")).unwrap();
    // The directory is named after the cluster's id. The name of a segment begins with its first and last index.
    let log = folder.path().join("2a0e81d355c34d6fc61a9ac021887333/log");
    fs::remove_file(log.join("00000000000000000011-00000000000000000013-1798290568015399"))
        .unwrap();

    // `verify` fails until the operator has accepted the gap. The gap is still listed afterwards.
    assert_fails(&quorate(&["backup", "verify", "--from", archive]), 1, "entries 11 to 13");
    assert_fails(&quorate(&["backup", "accept", "--from", archive]), 2, "must be confirmed");
    assert_eq!(backup(archive, &["accept", "--yes"])[0]["accepted"], 1);
    assert_eq!(backup(archive, &["verify", "--all", "--max-age", "100y"])[0]["gaps"], 1);
    assert_eq!(backup(archive, &["list"])[0]["gaps"][0]["accepted"], true);
}

#[test]
fn age_is_infinite_without_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let endpoint = format!("tcp://127.0.0.1:{}", free_ports());
    let run = BackupProcess::start(&endpoint, folder.path().to_str().unwrap());
    run.wait_until_at_least("failures_total", 1.0);
    assert_eq!(run.metric("age_seconds"), Some(f64::INFINITY));
}

#[test]
fn archive_of_a_release_is_verified_searched_and_restored() {
    // The replay has compared its data with a hash from the cluster, up to the last entry.
    let verified = backup(RELEASED, &["verify", "--all", "--max-age", "100y"]).remove(0);
    assert_eq!(verified["hash-checked-index"], verified["last-index"]);
    // Two commands and the migration have changed the key. `1000y` covers the whole archive.
    let changes = backup(RELEASED, &["history", "-", "aa", "--since", "1000y"]);
    let causes: Vec<_> = changes.iter().map(|change| &change["cause"]).collect();
    assert_eq!(json!(causes), json!(["command", "command", "deployment"]));

    // The replay must give the same data as in the release, and `snapshot restore` must accept the result.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("snapshot");
    let file = file.to_str().unwrap();
    let extracted = backup(RELEASED, &["extract", file]).remove(0);
    assert_eq!(
        extracted["hash"],
        "98a4a2567739e5197e09912d4c5ecde5c5280d5d34da6094d8d6ee711d487fcc"
    );
    let mut restore = Command::new(QUORATE);
    restore.args(["snapshot", "restore", file, "-o", "json"]);
    let restored =
        restore.env("QUORATE_NODE__DATA_DIR", folder.path().join("node")).output().unwrap();
    assert_eq!(json_lines(&restored)[0]["index"], extracted["index"], "{restored:?}");
}

#[test]
fn restore_in_the_wrong_seat_names_the_right_one() {
    // A *seat* is a numbered position in a cluster. Only the first peer may restore, and this node is seat 2.
    let folder = tempfile::tempdir().unwrap();
    let mut restore = Command::new(QUORATE);
    restore.args(["backup", "restore", "--from", RELEASED]);
    restore.env("QUORATE_NODE__DATA_DIR", folder.path()).env("QUORATE_NODE__SEAT", "2");
    restore.env("QUORATE_CLUSTER__PEERS__1", "tcp://127.0.0.1:7411");
    restore.env("QUORATE_CLUSTER__PEERS__2", "tcp://127.0.0.1:7401");
    assert_fails(&restore.output().unwrap(), 1, "this is not seat 1");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn dry_run_tries_the_whole_restore_and_leaves_the_data_directory_alone() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("old"), "data").unwrap();
    let dry_run = |options: &[&str]| {
        let mut restore = Command::new(QUORATE);
        restore.args(["backup", "restore", "--from", RELEASED, "--dry-run", "-o", "json"]);
        restore.args(options).env("QUORATE_NODE__DATA_DIR", &data).output().unwrap()
    };

    let output = dry_run(&[]);
    assert!(output.status.success(), "{output:?}");
    let tried = json_lines(&output).remove(0);
    assert_eq!(tried["dry-run"], true);
    assert_eq!(tried["hash-checked"], true);
    assert_fails(&dry_run(&["--entry", "9999"]), 1, "lacks the state at entry");
    // The data directory still has only the file `old`.
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
}

#[test]
fn compare_fails_if_an_answer_differs() {
    let folder = tempfile::tempdir().unwrap();
    let module = folder.path().join("tally.wasm");
    fs::write(&module, Tally::second().wasm()).unwrap();
    let compare = |module: &Path, since| {
        let module = module.to_str().unwrap();
        quorate(&[
            "backup", "compare", "--from", RELEASED, "--module", module, "--since", since, "-o",
            "json",
        ])
    };

    // Replay the whole archive (`1000y`) with version 2. The first byte of a response is the module's version. So the
    // response that version 1 gave (`was`) differs from the one that version 2 would give (`would`). The last line is a
    // summary.
    let output = compare(&module, "1000y");
    assert_fails(&output, 6, "module-answers-differ");
    let lines = json_lines(&output);
    assert_eq!(
        (&lines[0]["was"], &lines[0]["would"]),
        (&json!("010100000000000000"), &json!("020100000000000000"))
    );
    assert_eq!(lines.last().unwrap()["differing"], lines.len() - 1);

    // An empty period and a file that is not a module are errors too.
    assert_fails(&compare(&module, "9999-01-01T00:00:00Z"), 1, "no commands");
    assert_fails(&compare(Path::new("Cargo.toml"), "1000y"), 6, "module-rejected");
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    let folder = tempfile::tempdir().unwrap();
    let empty = folder.path().to_str().unwrap();
    let absent = format!("{empty}/absent");
    let file = format!("{empty}/snapshot");
    // Each case has the arguments, the exit code, and a part of the error.
    for (arguments, code, text) in [
        (&["list", "--from", &absent][..], 1, "archive-unreachable"),
        (&["verify", "--from", empty], 1, "has no backup"),
        (&["list", "--from", "gs://bucket"], 2, "an archive is a directory"),
        (&["list", "--from", RELEASED, "--cluster", "xyz"], 2, "no cluster xyz"),
        (&["run", "--to", empty, "--keep", "1m"], 2, "at least 1h"),
        (&["run", "--to", empty, "--encrypt-to", "age1x"], 2, "the public key is damaged"),
        (&["run", "--to", "~nobody/archive"], 2, "home directory"),
        (&["verify", "--from", RELEASED, "--key", "Cargo.toml"], 2, "not a private key"),
        (&["extract", "--from", RELEASED, "--entry", "9999", &file], 1, "lacks the state at entry"),
        (&["extract", "--from", RELEASED, "--at", "2001-01-01T00:00:00Z", &file], 1, "it has"),
        (&["extract", "--from", RELEASED, "--at", "2001-01-01 00:00:00", &file], 2, "zone"),
    ] {
        assert_fails(&quorate(&[&["backup"], arguments].concat()), code, text);
    }
    // No refused command has left a file.
    assert_eq!(fs::read_dir(empty).unwrap().count(), 0);
}
