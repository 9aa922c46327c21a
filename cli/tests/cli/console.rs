//! Tests what the server of `quorate console` tells its page about the application, without a browser.
//!
//! The cluster is `quorate dev`, which keeps an archive. The page reaches the admin API of node 1 as `/nodes/1/PATH`.

use std::process::Command;

use quorate_tests::tally::Tally;
use quorate_tests::{Process, request};
use serde_json::{Value, json};

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// The archive of another cluster.
const OTHER_ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases/0.1.2/archive");

/// A running `quorate console`.
struct Console {
    _process: Process,
    address: String,
    secret: String,
}

impl Console {
    fn start(dev: &Dev, flags: &[&str]) -> Self {
        let mut command = Command::new(QUORATE);
        command.args(["console", "--port", "0", "--endpoints", &dev.endpoint, "--timeout", "30s"]);
        let (process, mut output) = Process::with_output(command.args(flags));
        // The first line is `console ADDRESS/?key=SECRET`. Each request needs that secret.
        let line = output.next().unwrap().unwrap();
        let (address, secret) =
            line.strip_prefix("console http://").unwrap().split_once("/?key=").unwrap();
        Self { _process: process, address: address.to_owned(), secret: secret.to_owned() }
    }

    fn get(&self, path: &str) -> Value {
        let authorization = format!("Authorization: Bearer {}\r\n", self.secret);
        request(&self.address, &format!("GET {path}"), &authorization, "").parse().unwrap()
    }

    /// Each of the `headers` ends with a line break.
    fn post(&self, path: &str, headers: &str, body: &str) -> Value {
        let headers = format!("Authorization: Bearer {}\r\n{headers}", self.secret);
        request(&self.address, &format!("POST {path}"), &headers, body).parse().unwrap()
    }
}

#[test]
fn command_runs_once_for_each_idempotency_key_and_never_without_one() {
    let dev = start_with(Command::new(QUORATE), 1, &["--module", "counter"]);
    let console = Console::start(&dev, &[]);
    let add = r#"{"add":1}"#;
    assert_eq!(console.post("/command", "", add)["error"]["code"], "invalid-input");
    for (key, total) in [("first", "1"), ("first", "1"), ("second", "2"), ("first", "1")] {
        let reply = console.post("/command", &format!("Idempotency-Key: {key}\r\n"), add);
        assert_eq!(reply["answer"], total, "{reply}");
    }
    // The page offers this way to repeat a command, in case its console has ended.
    assert_eq!(dev.json(&["call", add, "--idempotency-key", "second"])["response"], 2);
    assert_eq!(dev.json(&["query", "null"])["response"], 2);
}

#[test]
fn suggested_commands_name_the_cluster() {
    let dev = start_with(Command::new(QUORATE), 1, &["--module", "counter"]);
    let status = Console::start(&dev, &[]).get("/status");
    let words = shlex::split(status["cli"].as_str().unwrap()).unwrap();
    assert_eq!(words, ["quorate", "--endpoints", dev.endpoint.as_str()]);
}

#[test]
fn cli_and_console_reach_any_majority_through_the_first_endpoint() {
    let mut dev = start_with(Command::new(QUORATE), 3, &["--module", "counter"]);
    let earlier_console = Console::start(&dev, &[]);
    for node in 1..=3 {
        dev.type_orders(&format!("stop {node}"));
        assert_eq!(dev.json(&["call", r#"{"add":1}"#])["response"], node);
        assert_eq!(dev.json(&["query", "null"])["response"], node);
        for console in [&earlier_console, &Console::start(&dev, &[])] {
            // Another node at the endpoint of node 1 must not make that node look alive.
            let status = console.get("/status");
            assert_eq!(status["healthy"], false, "{status}");
            let nodes = status["nodes"].as_array().unwrap();
            let answering = nodes.iter().filter(|node| node["error"].is_null());
            assert_eq!(answering.count(), 2, "{status}");
        }
        dev.type_orders(&format!("start {node}"));
    }
}

#[test]
fn history_of_a_row_comes_only_from_the_archive_of_its_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let module = folder.path().join("tally.wasm");
    std::fs::write(&module, Tally::new(1, 1).wasm()).unwrap();
    let dev = start_with(Command::new(QUORATE), 1, &["--module", module.to_str().unwrap()]);
    // The test module `Tally` counts how often it receives each name. Send the name `a` (0x61) twice.
    dev.json(&["call", "--hex", "61"]);
    let last = dev.json(&["call", "--hex", "61"]);

    // The count has the key `aa`: a prefix, and then the name. `collection=-` means that the key is in no collection.
    let path = "/history?collection=-&key=aa";
    let history = Console::start(&dev, &[]).get(path);
    // The history has both commands, the newest first. It reaches the present, and the searched period has no gap.
    let changes = &history["changes"];
    assert_eq!(changes[0]["index"], last["commit-index"], "{history}");
    assert_eq!(changes[0]["before"], changes[1]["after"]);
    assert_eq!(changes[1]["before"], Value::Null);
    assert_eq!(history["is-current"], true);
    assert_eq!(history["searched"].as_array().unwrap().len(), 1);

    // The archive of another cluster is refused.
    let refusal = Console::start(&dev, &["--from", OTHER_ARCHIVE]).get(path).to_string();
    assert!(refusal.contains("no backup of this cluster"), "{refusal}");
}

#[test]
#[ignore = "soak"]
fn module_in_rust_shows_its_tables_and_jobs() {
    let dev = start_with(Command::new(QUORATE), 1, &["--module", "work-queue"]);
    dev.json(&["call", r#"{"submit":{"capability":"resize=v1","payload":"cat.png"}}"#]);
    let console = Console::start(&dev, &[]);
    // The console learns the addresses of the nodes with their status.
    console.get("/status");

    // The catalog lists the collections. An index is not one of them, but appears with its table.
    let catalog = console.get("/nodes/1/v1/data/catalog");
    let collections = catalog["collections"].as_array().unwrap();
    let find = |name: &str| collections.iter().find(|collection| collection["name"] == name);
    assert_eq!(find("results-by-job"), None);
    let results = find("results").unwrap();
    assert_eq!(results["columns"][0], json!({"names": ["job"], "type": "u64"}));
    let index =
        json!({"name": "results-by-job", "field": ["u64"], "unique": false, "staged": false});
    assert_eq!(results["indexes"], json!([index]));
    assert_eq!(find("jobs").unwrap()["jobs"]["waiting"], 1);

    let waiting = console.get("/nodes/1/v1/data/jobs?collection=jobs&state=waiting");
    assert_eq!(waiting["jobs"][0]["payload"]["text"], r#""cat.png""#, "{waiting}");
}
