//! Tests `quorate module deploy` and `quorate module rollback` on three nodes.
//!
//! The module is tally. Its command is a name, and its response is the module's version and the count of that name.
//! `Tally::new(9, 1)` is version 9 with state version 1, the number of the format of its data. `Tally::second()` is
//! version 2, and can migrate from and to state version 1. `counted(9, 1)` is the response of version 9 for the
//! count 1.
//!
//! The number in `assert_fails` is the exit code: 1 if the cluster refuses, 2 for wrong usage, and 6 if the module is
//! invalid or fails a dry run.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;

use futures::future::join_all;
use quorate_client::Client;
use quorate_tests::tally::{PANICS, Tally, counted};
use quorate_tests::{Cluster, Process, Settings, wait_for};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::clients::client;
use crate::command_line::{assert_fails, json, run};

/// The number of clients that send commands during the deployments.
const SESSIONS: usize = 16;

/// The process `quorate module logs --follow`.
struct LogFollower {
    child: Process,
    /// File with the output.
    output: PathBuf,
}

impl LogFollower {
    fn start(cluster: &Cluster, files: &Files) -> Self {
        let output = PathBuf::from(files.write("followed.txt", b""));
        let mut command = cluster.quorate_command(&["module", "logs", "--follow"]);
        let file = File::create(&output).unwrap();
        let child = Process::spawn(command.stdin(Stdio::null()).stdout(file));
        Self { child, output }
    }

    /// Waits for a line with `text` from each of these nodes.
    async fn wait_for_line(&self, text: &str, nodes: &[u64]) {
        let has_line = |node: &u64| {
            let of_node = format!(" node {node} ");
            let printed = fs::read_to_string(&self.output).unwrap();
            let mut lines = printed.lines();
            lines.any(|line| line.contains(&of_node) && line.contains(text))
        };
        let all = async || nodes.iter().all(has_line).then_some(());
        wait_for("the lines of the nodes are printed", all).await.unwrap();
    }

    /// Stops the process with Ctrl+C.
    fn stop(&mut self) {
        self.child.signal(Signal::INT);
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
    }
}

/// A temporary directory for modules and other files.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, contents: &[u8]) -> String {
        let path: PathBuf = self.0.path().join(name);
        fs::write(&path, contents).unwrap();
        path.into_os_string().into_string().unwrap()
    }
}

/// Starts a cluster with version 1 of the module tally.
pub(crate) async fn tally_cluster(files: &Files) -> Cluster {
    let settings = Settings {
        module: files.write("one.wasm", &Tally::new(1, 1).wasm()),
        ..Settings::default()
    };
    Cluster::start_with(settings).await.unwrap()
}

/// Returns the log index of an activation, from the JSON that the CLI has printed.
fn activation_index(outcome: &Value) -> u64 {
    outcome["index"].as_str().unwrap().parse().unwrap()
}

/// A response of the module tally.
struct Response {
    /// The log index of the command.
    index: u64,
    /// The version of the module that has run the command.
    version: u8,
    /// The number of times that the module has counted the name.
    count: u64,
}

/// Sends the command `session-NUMBER` until `stop`, and returns all responses.
async fn count_until(
    client: Client,
    number: usize,
    mut stop: watch::Receiver<bool>,
) -> Vec<Response> {
    let mut responses = Vec::new();
    let name = format!("session-{number}").into_bytes();
    while !*stop.borrow_and_update() {
        let applied = client.call_bytes(name.clone()).await.unwrap();
        let (version, count) = applied.response.split_first().unwrap();
        let count = u64::from_le_bytes(count.try_into().unwrap());
        responses.push(Response { index: applied.commit_index.get(), version: *version, count });
    }
    client.close().await.unwrap();
    responses
}

/// Waits for 20 more log entries, and then runs the CLI.
async fn json_under_load(cluster: &Cluster, arguments: &[&str]) -> Value {
    wait_for_commands(cluster).await;
    tokio::task::block_in_place(|| json(cluster, arguments))
}

async fn wait_for_commands(cluster: &Cluster) {
    // `hashes` has a pair of id and hash for each node, all at the highest applied index. So any of them will do.
    let before = cluster.hashes().await.unwrap()[0].1.index;
    wait_for("commands are applied", async || {
        let now = cluster.hashes().await.ok()?[0].1.index;
        (now > before + 20).then_some(())
    })
    .await
    .unwrap();
}

/// Each command must take effect once. The version that was active at its log index must answer it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn commands_are_answered_by_the_active_version_during_deploy_and_rollback() {
    let files = Files::new();
    let mut cluster = tally_cluster(&files).await;
    let connecting = (0..SESSIONS).map(|_| client(cluster.endpoints()).connect());
    let clients = join_all(connecting).await;
    let (stop, stopped) = watch::channel(false);
    let counting = (0..).zip(clients).map(|(number, client)| {
        tokio::spawn(count_until(client.unwrap(), number, stopped.clone()))
    });
    let counting: Vec<_> = counting.collect();

    let second = files.write("two.wasm", &Tally::second().wasm());
    wait_for_commands(&cluster).await;
    let dry_run = ["module", "deploy", &second, "--dry-run", "--accept=unchecked-data", "-o=json"];
    let output = tokio::task::block_in_place(|| run(&cluster, &dry_run));
    // Each response has the version, so the two modules can respond differently. The dry run then fails after its report.
    let mut printed = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let report = printed.next().unwrap().unwrap();
    assert_eq!(report["transition"], json!("migrate"));
    assert_eq!(report["migration"]["outcome"], json!("success"));
    // The data has one key for the name of each session.
    assert_eq!(report["migration"]["keys-before"], json!(SESSIONS.to_string()));
    // The replay of recent commands with the active module has reproduced the node's own data.
    assert_eq!(report["replay"].get("diverged-at"), Some(&Value::Null));
    let deployed =
        json_under_load(&cluster, &["module", "deploy", &second, "--accept=unchecked-data"]).await;
    assert_eq!(deployed["outcome"], json!("activated"));
    assert_eq!(deployed["nodes"].as_array().unwrap().len(), 3);
    let rolled_back =
        json_under_load(&cluster, &["module", "rollback", "--accept=unchecked-data"]).await;
    assert_eq!(rolled_back["version"], json!("1.0.0"));
    let again = json_under_load(
        &cluster,
        &["module", "rollback", "2.0.0", "--accept=withdrawn-module", "--accept=unchecked-data"],
    )
    .await;
    assert_eq!(again["hash"], deployed["hash"]);
    // This only waits for more commands, so that the last activation answers some too.
    json_under_load(&cluster, &["module", "list"]).await;
    stop.send_replace(true);

    // Version 2 was active from the log index `up` to `down`, and from `up_again` on.
    let [up, down, up_again] = [&deployed, &rolled_back, &again].map(activation_index);
    assert!(up < down && down < up_again);
    // `versions[n]` is the number of responses from version n. There is no version 0.
    let mut versions = [0; 3];
    for responses in join_all(counting).await {
        for (position, Response { index, version, count }) in (1..).zip(responses.unwrap()) {
            assert_eq!(count, position, "each command counts once");
            let expected = if (up..down).contains(&index) || index >= up_again { 2 } else { 1 };
            assert_eq!(version, expected, "at {index}, of {up}, {down}, {up_again}");
            versions[usize::from(version)] += 1;
        }
    }
    assert!(versions[1] > 0 && versions[2] > 0, "{versions:?}");
    cluster.equal_hash().await.unwrap();

    check_metrics(&mut cluster, versions[1] + versions[2], &again["hash"]).await;
}

/// Checks that the leader's metrics show at least this many commands, three activations, and the active module.
async fn check_metrics(cluster: &mut Cluster, commands: u32, active_hash: &Value) {
    let leader = cluster.wait_for_leader().await.unwrap();
    let metrics = cluster.get(leader, "/metrics").await.unwrap().1;
    let activations = r#"quorate_module_activations_total{outcome="activated"}"#;
    assert!(metrics.contains(activations), "{metrics}");
    let calls = sum(&metrics, "quorate_module_calls_total");
    assert!(calls >= f64::from(commands), "{metrics}");
    assert!(sum(&metrics, "quorate_module_fuel_consumed_total") > calls);
    assert!(sum(&metrics, "quorate_module_apply_duration_seconds_count") > 0.0);
    assert!(sum(&metrics, "quorate_module_activation_duration_seconds_count") >= 3.0);
    assert_eq!(sum(&metrics, "quorate_module_info"), 1.0, "{metrics}");
    let label = format!("hash={active_hash}");
    // Nodes update this metric only from time to time.
    wait_for("the metrics name the module", async || {
        let metrics = cluster.get(leader, "/metrics").await.ok()?.1;
        metrics.contains(&label).then_some(())
    })
    .await
    .unwrap();
}

/// Adds up all samples of a metric.
fn sum(metrics: &str, name: &str) -> f64 {
    let samples = metrics.lines().filter(|line| {
        let labels = line.strip_prefix(name);
        labels.is_some_and(|labels| labels.starts_with(['{', ' ']))
    });
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn panic_of_a_migration_is_reported_with_file_and_line() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(b"a".to_vec()).await.unwrap();
    // This migration logs `moving`, and then panics with the message in `panic` below.
    let failing = Tally { migrate: PANICS, ..Tally::second() };
    let failing = files.write("failing.wasm", &failing.wasm());
    let mut log_follower = LogFollower::start(&cluster, &files);
    let panic = "panicked at src/tally.rs:17: it does not fit";

    // The dry run and the deployment both show the panic.
    let planned = run(&cluster, &["module", "deploy", &failing, "--dry-run"]);
    let errors = assert_fails(&planned, 6, "module-migration-failed");
    assert!(errors.contains(panic), "{errors}");
    let deployed = run(&cluster, &["module", "deploy", &failing]);
    let errors = assert_fails(&deployed, 1, "module-migration-failed");
    assert!(errors.contains(panic), "{errors}");
    cluster.equal_hash().await.unwrap();

    // So do the description of the refused module, and the log of the leader. The failed activation was not
    // proposed, because it might succeed at another time, without a check.
    let list = json(&cluster, &["module", "list"]);
    assert_eq!(list["refused"].as_array().unwrap().len(), 1, "{list}");
    let hash = list["refused"][0]["hash"].as_str().unwrap();
    let shown = run(&cluster, &["module", "show", &hash[..8]]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains(panic), "{shown}");
    let logs = run(&cluster, &["module", "logs", "--module", &hash[..8]]);
    let logs = String::from_utf8(logs.stdout).unwrap();
    assert_eq!(logs.lines().filter(|line| line.contains(panic)).count(), 1, "{logs}");
    assert!(logs.contains("info: moving"), "{logs}");
    assert!(logs.contains("trapped in quorate_migrate: panicked ("), "{logs}");
    assert!(!logs.contains("(entry "), "the check has no log entry: {logs}");
    // The trace has the names of functions.
    assert!(logs.contains("\n    migrate\n"), "{logs}");
    log_follower.wait_for_line(panic, &[cluster.leader().await.unwrap().0]).await;

    // Version 1 is still active.
    let applied = client.call_bytes(b"a".to_vec()).await.unwrap();
    assert_eq!(applied.response[0], 1);

    // A migration that passes its check runs on all nodes.
    let second = files.write("second.wasm", &Tally::second().wasm());
    json(&cluster, &["module", "deploy", &second, "--accept=unchecked-data"]);
    log_follower.wait_for_line("info: moving", &[1, 2, 3]).await;
    log_follower.stop();
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn refused_deployment_tells_the_reason() {
    let files = Files::new();
    let mut cluster = tally_cluster(&files).await;
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(b"a".to_vec()).await.unwrap();

    // The file is not a module, does not exist, or is already active.
    let text = files.write("text.wasm", b"(module)");
    let refused = run(&cluster, &["module", "deploy", &text]);
    assert_fails(&refused, 6, "module-rejected");
    let absent = run(&cluster, &["module", "deploy", "/nowhere/module.wasm"]);
    assert_fails(&absent, 2, "invalid-input");
    let one = files.write("one.wasm", &Tally::new(1, 1).wasm());
    let already = json(&cluster, &["module", "deploy", &one]);
    assert_eq!(already["outcome"], json!("already-active"));
    let with_argument = run(&cluster, &["module", "deploy", &one, "--argument", "EUR"]);
    let warning = String::from_utf8_lossy(&with_argument.stderr);
    assert!(warning.contains("--argument was not used"), "{warning}");

    // A module with a different name needs a reinstall, which needs `--yes`.
    let other = Tally { name: "other", ..Tally::new(9, 1) };
    let other = files.write("other.wasm", &other.wasm());
    let refused = run(&cluster, &["module", "deploy", &other]);
    let errors = assert_fails(&refused, 1, "module-name");
    assert!(errors.contains("--mode reinstall"), "{errors}");
    let unconfirmed = run(&cluster, &["module", "deploy", &other, "--mode", "reinstall"]);
    assert_fails(&unconfirmed, 2, "invalid-input");
    // There is no earlier module to go back to.
    let nothing_before = run(&cluster, &["module", "rollback"]);
    assert_fails(&nothing_before, 1, "module-unknown");

    // The module does not fit the mode, or cannot migrate from the current state version.
    let second = files.write("second.wasm", &Tally::second().wasm());
    let install = ["module", "deploy", &second, "--mode", "install"];
    assert_fails(&run(&cluster, &install), 1, "module-not-empty");
    let upgrade = ["module", "deploy", &other, "--mode", "upgrade"];
    assert_fails(&run(&cluster, &upgrade), 1, "module-name");
    // This module has state version 4 and migrates only from 3, while the data has state version 1.
    let skipping = Tally { migrates_from: vec![3], ..Tally::new(4, 4) };
    let skipping = files.write("skipping.wasm", &skipping.wasm());
    let planned = ["module", "deploy", &skipping, "--dry-run"];
    assert_fails(&run(&cluster, &planned), 6, "module-state-version");

    // While a node is down, a deployment names it, and goes on.
    let follower = cluster.follower().await.unwrap();
    cluster.kill_node(follower).unwrap();
    let two = files.write("two.wasm", &Tally::second().wasm());
    let deployed = json(&cluster, &["module", "deploy", &two, "--accept=unchecked-data"]);
    assert_eq!(deployed["behind"], json!([follower.to_string()]));
    // The first byte of a response is the version. The node that was down then catches up.
    let applied = client.call_bytes(b"a".to_vec()).await.unwrap();
    assert_eq!(applied.response[0], 2);
    cluster.restart_node(follower).unwrap();
    cluster.wait_until_ready(follower).await.unwrap();
    cluster.equal_hash().await.unwrap();

    // A confirmed reinstall succeeds.
    let reinstalled = json(&cluster, &["module", "deploy", &other, "--mode", "reinstall", "--yes"]);
    assert_eq!(reinstalled["name"], json!("other"));
    let applied = client.call_bytes(b"a".to_vec()).await.unwrap();
    assert_eq!(applied.response, counted(9, 1), "the old data was deleted");
    // The active module cannot be reinstalled, and the command must not pretend so.
    let again = run(&cluster, &["module", "deploy", &other, "--mode", "reinstall", "--yes"]);
    assert_fails(&again, 1, "module-not-empty");
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn module_that_cannot_check_stored_data_needs_consent_by_name() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let deploy = |version, flag| {
        let module = files.write("next.wasm", &Tally::new(version, 1).wasm());
        run(&cluster, &["module", "deploy", &module, flag])
    };
    assert!(deploy(2, "--mode=auto").status.success(), "there is no data yet");
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(b"a".to_vec()).await.unwrap();

    let errors = assert_fails(&deploy(3, "--yes"), 6, "module-loses-data");
    assert!(errors.contains("repeat the command with --accept unchecked-data\n"), "{errors}");
    assert!(deploy(3, "--accept=unchecked-data").status.success());
    assert_eq!(client.call_bytes(b"a".to_vec()).await.unwrap().response, counted(3, 2));
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn migration_and_its_dry_run_get_the_argument() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    // The migration traps unless its argument begins with `x` (0x78). The input is at address 65536, and has a header
    // of 62 bytes and two state versions of 4 bytes each. So the argument begins at 65606.
    let picky = Tally {
        migrate: "(if (i32.ne (i32.load8_u (i32.const 65606)) (i32.const 0x78)) \
                  (then (unreachable)))",
        ..Tally::second()
    };
    let picky = files.write("picky.wasm", &picky.wasm());
    // `--argument @FILE` reads the argument from a file.
    let argument = format!("@{}", files.write("argument", b"x"));
    let failed = run(&cluster, &["module", "deploy", &picky, "--dry-run"]);
    assert_fails(&failed, 6, "module-migration-failed");
    let failed = run(&cluster, &["module", "deploy", &picky, "--argument", "y", "--dry-run"]);
    assert_fails(&failed, 6, "module-migration-failed");
    let planned = json(
        &cluster,
        &["module", "deploy", &picky, "--argument", "x", "--dry-run", "--accept=unchecked-data"],
    );
    assert_eq!(planned["migration"]["outcome"], json!("success"));
    // An argument has at most 64 KiB.
    let longest = format!("@{}", files.write("longest", &[0x78; 64 << 10]));
    let planned = json(
        &cluster,
        &[
            "module",
            "deploy",
            &picky,
            "--argument",
            &longest,
            "--dry-run",
            "--accept=unchecked-data",
        ],
    );
    assert_eq!(planned["migration"]["outcome"], json!("success"));
    // A real deployment and a rollback take an argument too.
    let failed = run(&cluster, &["module", "deploy", &picky]);
    assert_fails(&failed, 1, "module-migration-failed");
    let deployed = json(
        &cluster,
        &["module", "deploy", &picky, "--argument", &argument, "--accept=unchecked-data"],
    );
    assert_eq!(deployed["outcome"], json!("activated"));
    let rolled_back =
        json(&cluster, &["module", "rollback", "--argument", "z", "--accept=unchecked-data"]);
    assert_eq!(rolled_back["version"], json!("1.0.0"));
    // An argument that is too long, or whose file is missing, is wrong usage.
    let long = files.write("long", &[0x78; (64 << 10) + 1]);
    let long = format!("@{long}");
    let too_long = ["module", "deploy", &picky, "--argument", &long];
    assert_fails(&run(&cluster, &too_long), 2, "invalid-input");
    let absent = ["module", "deploy", &picky, "--argument", "@/nowhere/x"];
    assert_fails(&run(&cluster, &absent), 2, "invalid-input");
}
