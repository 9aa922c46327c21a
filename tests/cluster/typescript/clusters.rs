//! Tests modules in TypeScript on three real nodes: deploying and rolling back under load, and determinism.
//!
//! Each cluster starts with the built-in counter, which is in Rust. `call(cluster, 0, path, key, body)` posts a request
//! with the idempotency key `key`. It begins at the first node, and tries one after the other until one answers.

use std::cell::Cell;
use std::process::Command;

use quorate_tests::{Cluster, Settings, wait_for};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

use super::project::{Project, succeeded};
use crate::http::call;

/// A module that uses everything that could differ between nodes: time, random numbers, and the garbage collector. Each
/// `draw` becomes a result when its timer fires. The command `fail` throws in line 24.
const LOTTERY: &str = r#"import { command, defineModule, map, t, timers } from "quorate";

const draws = map("draws", t.string(), t.object({ at: t.string(), number: t.number() }));
const results = map("results", t.string(), t.number());
const expiries = timers("expiries", t.string(), (cx, id) => {
  results.set(cx, id, Date.now() * Math.random());
  draws.delete(cx, id);
});

const draw = command({
  handler(cx) {
    // Enough cycles to start the garbage collector.
    for (let count = 0; count < 40; count++) {
      const cycle: unknown[] = ["x".repeat(100_000 * Math.random())];
      cycle.push(cycle);
    }
    const id = cx.uuid();
    draws.set(cx, id, { at: new Date().toISOString(), number: Math.sin(Math.random()) });
    expiries.set(cx, id, cx.time + 2000 * Math.random());
  },
});
const fail = command({
  handler() {
    throw new TypeError("on purpose");
  },
});

export default defineModule({ commands: { draw, fail } });
"#;

async fn start_counter() -> Cluster {
    let settings = Settings { module: "counter".to_owned(), http: true, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

async fn in_background(mut command: Command) -> String {
    tokio::task::spawn_blocking(move || succeeded(&mut command)).await.unwrap()
}

/// Runs `quorate module` with these arguments, while the test goes on.
async fn change_module(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = cluster.quorate_command(&["--yes", "--timeout", "10m", "module"]);
    command.args(arguments).args(["--wait", "10m"]);
    in_background(command).await
}

/// Opens a live query of the counter's value, and returns the lines of its stream.
async fn follow_value(cluster: &Cluster) -> Lines<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(cluster.http_address(cluster.ids()[0])).await.unwrap();
    let body = r#"{"value":null}"#;
    let head = "POST /v1/live HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(stream).lines()
}

async fn wait_for_value(events: &mut Lines<BufReader<TcpStream>>, value: u64) {
    let expected = format!(r#"data: {{"value":{{"answer":{value}}}}}"#);
    let read = async { while events.next_line().await.unwrap().unwrap() != expected {} };
    tokio::time::timeout(quorate_tests::DEADLINE, read).await.expect(&expected);
}

#[tokio::test]
#[ignore = "soak"]
async fn counter_goes_from_rust_to_typescript_and_back_under_load() {
    let project = Project::like_built_in_counter();
    let module = project.build();
    let cluster = start_counter().await;
    let value = Cell::new(0_u64);
    let is_done = Cell::new(false);
    let add = async || {
        let next = value.get() + 1;
        let answer = call(&cluster, 0, "/v1/call/add", &format!("add-{next}"), "1").await;
        assert_eq!(answer, next.to_string());
        value.set(next);
    };
    // Runs `quorate module ...` while commands flow. Returns the description of the module that is active afterwards.
    let under_load = async |arguments: &[&str]| {
        is_done.set(false);
        let load = async {
            while !is_done.get() {
                add().await;
            }
        };
        let change = async {
            change_module(&cluster, arguments).await;
            is_done.set(true);
        };
        tokio::join!(load, change);
        add().await;
        let list = in_background(cluster.quorate_command(&["module", "list", "-o", "json"])).await;
        serde_json::from_str::<serde_json::Value>(&list).unwrap()["active"].to_string()
    };
    let report = succeeded(&mut project.quorate(&["module", "check", &module, "-o", "json"]));
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let hash = report["sha256"].as_str().unwrap();

    let cache = cluster.data_dir(cluster.ids()[0]).join("code");
    let cached_files = || std::fs::read_dir(&cache).unwrap().count();
    add().await;
    let files_before = cached_files();
    assert!(!under_load(&["deploy", &module, "--dry-run"]).await.contains(hash));
    assert!(under_load(&["deploy", &module]).await.contains(hash));
    // The node's cache of compiled code also has a *template* now: QuickJS without the data of a particular module.
    assert_eq!(cached_files(), files_before + 2, "the module, and the template for the next one");

    // Live queries work with the module in TypeScript.
    let mut events = follow_value(&cluster).await;
    wait_for_value(&mut events, value.get()).await;
    add().await;
    wait_for_value(&mut events, value.get()).await;
    drop(events);

    assert!(!under_load(&["rollback"]).await.contains(hash));
    cluster.equal_hash().await.unwrap();
}

/// Sends 20 commands `draw` at once, so that they share a log entry. Their idempotency keys begin with `prefix`.
async fn draw_twenty(cluster: &Cluster, prefix: &str) {
    let keys: Vec<_> = (0..20).map(|number| format!("{prefix}-{number}")).collect();
    let calls = keys.iter().map(|key| call(cluster, 0, "/v1/call/draw", key, ""));
    futures::future::join_all(calls).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn time_random_numbers_and_garbage_leave_equal_data_when_leaders_die() {
    let project = Project::counter();
    project.set_module(LOTTERY);
    let module = project.build();
    let mut cluster = start_counter().await;
    change_module(&cluster, &["deploy", &module, "--mode", "reinstall", "--break-clients"]).await;

    for round in 0..3 {
        let leader = cluster.wait_for_leader().await.unwrap();
        draw_twenty(&cluster, &format!("{round}-before")).await;
        cluster.kill_node(leader).unwrap();
        draw_twenty(&cluster, &format!("{round}-after")).await;
        cluster.restart_node(leader).unwrap();
        cluster.wait_until_ready(leader).await.unwrap();
    }
    let results = wait_for("all timers have fired", async || {
        let data =
            cluster.quorate(&["data", "list"]).ok().filter(|output| output.status.success())?;
        String::from_utf8(data.stdout).ok().filter(|list| !list.contains("draws"))
    })
    .await
    .unwrap();
    // The collection `results` has a key for each draw: three rounds, each with 20 before and 20 after the kill.
    assert!(results.split_whitespace().any(|keys| keys == "120"), "{results}");

    let leader = cluster.wait_for_leader().await.unwrap();
    // An exception is a trap. The metrics count it, and the module's log names its line.
    assert_eq!(cluster.post(leader, "/v1/call/fail", "", "").await.unwrap().0, 500);
    let calls = crate::function_metrics::calls(&cluster).await;
    assert!(calls.iter().any(|line| line == "command fail trapped 1"), "{calls:?}");
    let logs = succeeded(&mut cluster.quorate_command(&["module", "logs"]));
    assert!(logs.contains("panicked at src/module.ts:24: TypeError: on purpose"), "{logs}");
    cluster.equal_hash().await.unwrap();
}
