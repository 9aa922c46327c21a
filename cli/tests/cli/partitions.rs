//! Deploys to a service with two partitions, and routes calls with the CLI and the Rust client.
//!
//! Each partition is a cluster of `quorate dev` with one node. A deployment gives each cluster its *place*: the
//! name of the service, the partition's number, and the number of partitions. Clients choose the partition by the
//! key of a call. The module in `partitions.wat` answers every call with the number of commands that its partition
//! has run, which shows where a call went.
//!
//! Exit codes: 1 is a refusal, 2 a usage error, 5 an unhealthy service, 6 a rejected module, and 130 Ctrl-C.
//!
//! `bank.check(line, code, text)` runs the CLI, and expects this exit code and this text in the output.

mod access;
mod split;
mod split_operation;

use std::fs;
use std::process::Command;

use quorate_client::{Client, PartitionedClient, StaleQueryError, TypedCallError, Worker};
use quorate_guest::prelude::*;
use quorate_layout::place::{Place, placed_argument};
use quorate_tests::{Cluster, Process, Settings};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// A key of partition 1, and a key of partition 2.
const KEYS: [&str; 2] = ["alice", "carol"];

/// Returns a version of the module in `partitions.wat`, with a schema and a manifest. `key` is the field by which
/// `deposit` is routed. So `module(2, 1, "account")` is version 2, with state version 1.
///
/// A higher state version makes a deployment run the module's migration, which fails if the partition has run exactly
/// one command.
fn module(version: u32, state_version: u32, key: &str) -> Vec<u8> {
    // Returns the schema of a command or query. `x-key` lists the fields of its partition key.
    let call_schema = |name: &str, key: Value| {
        let fields = json!({ "account": { "type": "string" }, "memo": { "type": "string" } });
        let fields = json!({ "type": "object", "properties": fields, "required": ["account"] });
        json!({ "type": "object", "properties": { name: fields }, "required": [name], "x-key": key })
    };
    let mut commands = vec![call_schema("deposit", json!([key]))];
    // A worker reports on its job with these commands.
    commands.extend(["done", "failed", "renew"].map(|name| call_schema(name, Value::Null)));
    let version = format!("{version}.0.0");
    let schema = json!({
        "name": "bank", "version": version, "response": true, "answer": true, "request": true,
        "command": { "oneOf": commands },
        "query": { "oneOf": [call_schema("balance", json!(["account"])), { "const": "total" }] },
        "messages": { "credit": true },
    });

    let manifest = json!({
        "name": "bank", "version": version, "abi": 1, "codec": "json",
        "state-version": state_version, "migrates-from": Vec::from_iter(1..state_version),
    });

    // The manifest and the schema become custom sections of the module.
    let sections = [("manifest", manifest), ("schema", schema)]
        .map(|(name, json)| format!("(@custom \"quorate_{name}\" {:?})", json.to_string()));
    let source = include_str!("partitions.wat").replace("{SECTIONS}", &sections.concat());
    wat::parse_str(source).unwrap()
}

/// Two clusters, which `services.toml` lists as the service `bank`.
struct Service {
    clusters: [Dev; 2],
    /// The working directory of the CLI. It has `services.toml`, the modules and the files to import.
    directory: TempDir,
}

impl Service {
    /// Starts both clusters with these flags of `quorate dev`. Writes `v1.wasm`, but does not deploy it.
    fn start(flags: &[&str]) -> Self {
        let clusters = [(); 2].map(|()| start_with(Command::new(QUORATE), 1, flags));
        let service = Self { clusters, directory: TempDir::new().unwrap() };
        service.write("v1.wasm", module(1, 1, "account"));
        service.list_as_partitions(&[0, 1]);
        service
    }

    /// Writes a file to the working directory.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.directory.path().join(name), content).unwrap();
    }

    /// Writes `services.toml`. The clusters at these indexes become partitions 1, 2 and so on.
    fn list_as_partitions(&self, indexes: &[usize]) {
        let table = |&index: &usize| {
            let endpoint = &self.clusters[index].endpoint;
            let identity = match self.operator_identity(index) {
                Some(path) => format!("identity = '{path}'\n"),
                None => String::new(),
            };
            format!("[[services.bank.partitions]]\nendpoints = ['{endpoint}']\n{identity}")
        };
        self.write("services.toml", indexes.iter().map(table).collect::<String>());
    }

    /// Returns the path of the operator's identity, which a secure cluster prints at its start.
    fn operator_identity(&self, index: usize) -> Option<&str> {
        self.clusters[index]
            .lines
            .iter()
            .find_map(|line| line.strip_prefix("export QUORATE_IDENTITY="))
    }

    /// Returns a command line of the CLI for the service `bank`.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(QUORATE);
        command.args(["--service", "bank", "--timeout", "30s"]).args(line.split(' '));
        command.current_dir(self.directory.path()).env("XDG_STATE_HOME", self.directory.path());
        command
    }

    /// Runs a command line, and checks its exit code and a part of its output.
    #[track_caller]
    fn check(&self, line: &str, code: i32, expected: &str) {
        let output = self.command(line).output().unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && shown.contains(expected), "{line}: {shown}");
    }

    /// Returns the number of commands that each partition has run.
    #[track_caller]
    fn command_counts(&self) -> Vec<u64> {
        let output =
            quorate_tests::succeed(&mut self.command("query total --all-partitions -o json"));
        let output: Value = serde_json::from_str(&output).unwrap();
        let partitions = output["partitions"].as_array().unwrap().iter();
        partitions.map(|partition| partition["response"].as_u64().unwrap()).collect()
    }

    /// Returns the hash of the active module of each cluster.
    fn active_hashes(&self) -> [Value; 2] {
        self.clusters.each_ref().map(|cluster| cluster.json(&["module", "list"])["active"].clone())
    }
}

/// Returns the input for `call --lines`, with one `deposit` for each key.
fn deposits(keys: &[&str]) -> String {
    keys.iter().map(|key| format!("{}\n", json!({ "deposit": { "account": key } }))).collect()
}

#[test]
#[ignore = "soak"]
fn deployment_checks_all_partitions_first_and_can_be_repeated() {
    let bank = Service::start(&[]);
    let before = bank.active_hashes();
    assert!(before[0].is_string());
    let first = &bank.clusters[0].endpoint;
    let second = &bank.clusters[1].endpoint;

    // One cluster under two addresses is refused: `127.1` is short for `127.0.0.1`. Neither this attempt nor a dry run
    // changes anything.
    let table =
        |endpoint: &str| format!("[[services.bank.partitions]]\nendpoints = ['{endpoint}']\n");
    let alias = first.replace("127.0.0.1", "127.1");
    bank.write("services.toml", [table(first), table(&alias)].concat());
    bank.check("module deploy v1.wasm", 1, "partitions 1 and 2 are the same cluster");
    bank.list_as_partitions(&[0, 1]);
    bank.check("module deploy v1.wasm --dry-run", 0, "partition 2\n");
    assert_eq!(bank.active_hashes(), before);

    // Imitate a deployment that was interrupted: partition 2 runs the module, but has no place yet. `Dev::json` reaches
    // its cluster directly, without `--service`, so that deployment gives it no place.
    bank.check("module deploy v1.wasm --partition 1", 0, "is active since");
    let file = bank.directory.path().join("v1.wasm");
    bank.clusters[1].json(&["module", "deploy", file.to_str().unwrap()]);
    bank.check("call deposit account=carol", 1, "error[wrong-place]: bank 2 of 2: ");

    // The next deployment finishes the job, and can be repeated.
    for _ in 0..2 {
        bank.check("module deploy v1.wasm", 0, "bank 2 of 2: bank 1.0.0");
    }
    bank.check("call deposit account=carol", 0, "1\n");

    check_other_service_is_refused(&bank);

    // The endpoints of a partition choose it for a query, but for no command.
    let direct = |line: &[&str]| {
        quorate_tests::quorate().args(["--endpoints", second]).args(line).output().unwrap()
    };
    let total = direct(&["query", "total"]);
    assert_eq!(total.stdout, b"bank 2 of 2 alone: 1\n");
    let total = direct(&["query", "total", "--stale", "-o", "json"]);
    let total: Value = serde_json::from_slice(&total.stdout).unwrap();
    assert_eq!((&total["response"], &total["part"]["response"]), (&Value::Null, &json!(1)));
    let console = direct(&["console", "--port", "0"]);
    assert!(String::from_utf8_lossy(&console.stderr).contains("only a part of the data"));
    let stale = Client::builder([second]).query_stale_bytes(br#""total""#.to_vec());
    let stale = tokio::runtime::Runtime::new().unwrap().block_on(stale);
    assert!(matches!(stale, Err(StaleQueryError::WrongPlace { .. })), "{stale:?}");
    assert_eq!(direct(&["call", "deposit", "account=carol"]).status.code(), Some(1));

    // Partition 2 has run exactly one command, so its migration fails. A different partition key is refused too.
    let before = bank.active_hashes();
    bank.write("migrates.wasm", module(2, 2, "account"));
    bank.check(
        "module deploy migrates.wasm --accept unchecked-data",
        6,
        "error[module-migration-failed]: bank 2 of 2: ",
    );
    bank.write("moves.wasm", module(2, 1, "memo"));
    bank.check("module deploy moves.wasm", 6, "has `memo` as its key instead of `account`");

    // Every command notices a `services.toml` that swaps the partitions, or lacks one.
    for (wrong, place) in [(&[1, 0][..], " of 2 of bank"), (&[0], "partition 1 of 2 of bank")] {
        bank.list_as_partitions(wrong);
        bank.check("module deploy migrates.wasm", 1, place);
        bank.check("service list", 5, place);
        for query in ["query total --all-partitions", "query total --all-partitions --stale"] {
            bank.check(query, 1, "error[wrong-place]");
        }
    }

    // An import notices if partition 2 is listed as the whole service. After all these refusals, no module has changed.
    bank.write("services.toml", format!("services.bank.endpoints = ['{second}']"));
    bank.write("lines", deposits(&KEYS));
    bank.check("call --lines lines", 1, "error[wrong-place]");
    assert_eq!(bank.active_hashes(), before);

    // After a second command, the migration succeeds. A rollback must name its partition.
    bank.list_as_partitions(&[0, 1]);
    bank.check("call deposit account=carol", 0, "2\n");
    bank.check(
        "module deploy migrates.wasm -o json --accept unchecked-data",
        0,
        r#"{"partition":2,"outcome":"activated""#,
    );
    bank.check("module rollback", 2, "--partition");
}

/// Checks that a cluster refuses a client that expects a different service.
fn check_other_service_is_refused(bank: &Service) {
    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write("renamed.toml", listed.replace("services.bank", "services.staging"));
    let mut call = Command::new(QUORATE);
    call.args("--services renamed.toml --service staging call deposit account=carol".split(' '));
    let refused = call.current_dir(bank.directory.path()).output().unwrap().stderr;
    assert!(String::from_utf8(refused).unwrap().contains("belongs to bank, not to staging"));
}

#[test]
fn init_gets_the_place_and_list_shows_an_unfinished_deployment() {
    let bank = Service::start(&[]);

    // The module stores the argument of `init`, which includes the place.
    bank.check("module deploy v1.wasm --argument hello", 0, "bank 2 of 2");
    let place = Place { service: "bank".to_owned(), partition: 2, count: 2 };
    let expected = hex::encode(placed_argument(&place, b"hello"));
    bank.check("data list argument --partition 2 -o json", 0, &expected);

    // The service is unhealthy as long as only one partition runs the new version.
    bank.write("v2.wasm", module(2, 1, "account"));
    bank.check("module deploy v2.wasm --accept unchecked-data --partition 1", 0, "is active since");
    bank.check("service list", 5, "bank 2 of 2: it runs a different module from partition 1");
    bank.check("module deploy v2.wasm --accept unchecked-data", 0, "bank 2 of 2");
    bank.check("service list", 0, "healthy");

    // The previous file takes all partitions back, and withdraws the new version.
    bank.check("module deploy v1.wasm --accept unchecked-data", 0, "bank 2 of 2: bank 1.0.0");
    bank.check(
        "module deploy v2.wasm --accept unchecked-data",
        1,
        "a rollback has withdrawn bank 2.0.0",
    );
    bank.check("module deploy v2.wasm --accept unchecked-data --yes", 0, "bank 2 of 2: bank 2.0.0");
}

#[tokio::test]
async fn import_sends_each_line_once_after_a_similar_file_and_a_restore() {
    let mut bank = Service::start(&[]);
    bank.check("module deploy v1.wasm", 0, "bank 2 of 2");
    bank.write("monday", deposits(&KEYS));
    bank.check("call --lines monday", 0, "applied 2 commands");
    bank.check("snapshot save old.snapshot --partition 2", 0, "old.snapshot");

    // Partition 2 gets the same line from both files. The import must not mistake the line of Tuesday for a repeat.
    bank.write("tuesday", deposits(&[KEYS[0], KEYS[0], KEYS[1]]));
    bank.check("call --lines tuesday", 0, "applied 3 commands");
    assert_eq!(bank.command_counts(), [3, 2]);

    // Replace partition 2 with a cluster from the snapshot, which has Monday's line but not Tuesday's.
    let data = bank.directory.path().join("restored");
    let mut restore = quorate_tests::quorate();
    restore.args(["snapshot", "restore", "old.snapshot"]).current_dir(bank.directory.path());
    quorate_tests::succeed(restore.env("QUORATE_NODE__DATA_DIR", data.join("node-1")));
    let settings = Settings { nodes: 1, data: Some(data), ..Settings::default() };
    let restored = Cluster::start_with(settings).await.unwrap();
    bank.clusters[1].endpoint = restored.endpoints().remove(0);
    bank.list_as_partitions(&[0, 1]);

    // The import notices the restore. `--from-line` then concerns only the restored partition, so the import sends the
    // one line of partition 2 again, and skips the two of partition 1.
    bank.check(
        "call --lines tuesday",
        2,
        "bank 2 of 2: tuesday was sent to the cluster from which",
    );
    bank.check("call --lines tuesday --from-line 1", 0, "applied 1 commands, and skipped 2");
    assert_eq!(bank.command_counts(), [3, 2]);
}

#[test]
fn cluster_with_data_becomes_no_partition() {
    let bank = Service::start(&[]);

    // A cluster that has served on its own may hold keys of any partition, so it cannot become one of two.
    let file = bank.directory.path().join("v1.wasm");
    bank.clusters[1].json(&["module", "deploy", file.to_str().unwrap()]);
    bank.clusters[1].json(&["call", "deposit", "account=alice"]);
    let before = bank.active_hashes();
    bank.check("module deploy v1.wasm", 1, "bank 2 of 2: the cluster has no place, but data");
    assert_eq!(bank.active_hashes(), before);

    // It can become the only partition.
    bank.list_as_partitions(&[1]);
    bank.check("module deploy v1.wasm", 0, "already active");
    let place = bank.clusters[1].json(&["data", "list", "quorate.place"]).to_string();
    // The stored place is JSON within a string of the output, so its quotes are escaped.
    assert!(place.contains(r#"\"count\":1"#) && place.contains("bank"), "{place}");
}

#[test]
#[ignore = "soak"]
fn client_without_the_admin_api_calls_imports_and_works_by_key() {
    let bank = Service::start(&["--secure"]);
    bank.check("module deploy v1.wasm", 0, "bank 2 of 2");

    // Without its certificate, an operator is a client.
    for index in [0, 1] {
        fs::remove_file(format!("{}/tls.crt", bank.operator_identity(index).unwrap())).unwrap();
    }
    bank.check("module list --partition 1", 1, "is the identity of a client");

    // Without arguments, `call` lists the module's commands.
    bank.check("call", 0, "deposit account=");
    // Calls go to the partition of their key. A query without a key must name one partition, or all.
    bank.check("call deposit account=alice", 0, "1\n");
    bank.check(r#"call {"deposit":{"account":"alice"}}"#, 0, "2\n");
    bank.check("query balance account=alice", 0, "2\n");
    bank.check("query balance account=carol --stale", 0, "0\n");
    bank.check("query total", 2, "the query `total` has no key");
    bank.check("query total --partition 1", 0, "2\n");
    // Each partition prints one line. Only partition 1 has run commands.
    bank.check("query total --all-partitions", 0, "2\n0\n");

    // An import routes each line, and refuses a file with a line that has no key.
    bank.write("lines", deposits(&["carol", "alice"]) + r#"{"done":{}}"#);
    bank.check("call --lines lines", 2, "line 3 of lines: cannot choose a partition");
    bank.write("lines", deposits(&["carol", "alice", "carol"]));
    bank.check("call --lines lines", 0, "applied 3 commands");
    bank.write("lines", deposits(&["carol", "alice", "carol", "carol"]));
    bank.check("call --lines lines", 0, "applied 1 commands, and skipped 3");
    // Partition 1 has run two calls and one line for alice, and partition 2 three lines for carol.
    assert_eq!(bank.command_counts(), [3, 3]);

    // One worker serves both partitions. The module gives a job to each new session, and the report that it is done
    // adds one command to each partition.
    let (mut worker, lines) =
        Process::with_output(&mut bank.command("work --capability a=1 --print-and-finish"));
    let done_lines = lines.map(|line| line.unwrap()).filter(|line| line.ends_with("outcome=done"));
    let mut done: Vec<_> = done_lines.take(2).collect();
    done.sort();
    assert_eq!(
        done,
        [1, 2].map(|partition| format!("partition={partition} job=1 attempt=1 outcome=done"))
    );
    worker.signal(Signal::INT);
    assert_eq!(worker.wait().unwrap().code(), Some(130));
    assert_eq!(bank.command_counts(), [4, 4]);
}

/// Declares the functions of the module, so that the Rust client gets typed methods. Their bodies never run.
struct Bank;

#[quorate_guest::module(name = "bank")]
impl Bank {
    #[command(key = account)]
    fn deposit(_cx: &mut Context<Self>, account: String) -> Result<usize> {
        Ok(account.len())
    }

    #[query(key = account)]
    fn balance(_cx: &ReadContext, account: String) -> Result<usize> {
        Ok(account.len())
    }

    #[query]
    fn total(_cx: &ReadContext) -> Result<usize> {
        Ok(0)
    }
}

#[tokio::test]
async fn rust_client_calls_and_works_by_key() {
    const MAILS: TypedJobs<String, ()> = TypedJobs::new("mails");
    let service = Service::start(&[]);
    service.check("module deploy v1.wasm", 0, "bank 2 of 2");
    let endpoints = service.clusters.each_ref().map(|cluster| cluster.endpoint.clone());
    let builder = move |index: usize| Client::builder([&endpoints[index]]);

    // The client cannot connect if the partitions are swapped, or if one is missing.
    for wrong in [&[1, 0][..], &[0]] {
        let bank = PartitionedClient::new(wrong.iter().map(|index| builder(*index))).unwrap();
        let error = bank.connect().await.unwrap_err().to_string();
        assert!(error.contains("wrong-place: "), "{error}");
    }

    // Calls go to the partition of their key. A query without a key needs an explicit partition.
    let bank = PartitionedClient::new([0, 1].map(&builder)).unwrap();
    bank.connect().await.unwrap();
    // Each response is the number of commands that the key's partition has run.
    for (key, count) in [(KEYS[0], 1), (KEYS[1], 1), (KEYS[1], 2)] {
        assert_eq!(bank.deposit(key).await.unwrap().response, count);
    }
    assert_eq!(bank.balance(KEYS[0]).await.unwrap().answer, 1);
    assert_eq!(bank.total().await.unwrap_err(), TypedCallError::NoKey);
    assert_eq!(bank.partitions()[1].total().await.unwrap().answer, 2);
    bank.close().await.unwrap();

    // Each partition gives one job to a new session. The worker stops once its handler has announced both jobs on the
    // channel. It reports each job as done, which adds one command to each partition.
    let (announce_job, mut started_jobs) = tokio::sync::mpsc::unbounded_channel();
    let worker = Worker::partitioned(2, move |number| builder(number as usize - 1));
    let worker = worker.until(async move {
        started_jobs.recv().await;
        started_jobs.recv().await;
    });
    let handler = move |_, _| std::future::ready(announce_job.send(()).map_err(Into::into));
    tokio::spawn(worker.run(&MAILS, handler)).await.unwrap().unwrap();
    assert_eq!(service.command_counts(), [2, 3]);
}
