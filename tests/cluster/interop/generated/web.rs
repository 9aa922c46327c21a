//! Tests the web pages of the templates, and the hooks for React, in Chromium with a real OpenID Connect provider.
//!
//! The steps in the browser are in `web.js`, `react.js` and `shop.js`. This file prepares and starts these scripts.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, free_ports, quorate, succeed};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::super::environment::Environment;
use super::project::{Project, source};
use super::urls;

/// Returns the directory of the template `ledger`.
fn ledger() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules/templates/ledger")
}

/// Builds the module, and returns its file.
fn build_ledger() -> String {
    let report = succeed(quorate().args(["module", "build", "--output", "json"]).arg(ledger()));
    serde_json::from_str::<Value>(&report).unwrap()["path"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "soak"]
fn compiled_module_says_what_is_open_and_serves_the_users_of_a_script() {
    let project = Project::new();
    let module = build_ledger();

    // In the JSON Schema, `x-users` marks the functions that users may call. A call without arguments is a string, as
    // in `"accounts"`, so its name is in `const`. Any other is an object, as in `{"open":..}`, with one required field.
    let schema = succeed(quorate().args(["module", "schema", &module, "--output", "json"]));
    let schema: Value = serde_json::from_str(&schema).unwrap();
    let calls = ["Command", "Query"].map(|kind| schema["$defs"][kind]["oneOf"].as_array().unwrap());
    let open = calls.into_iter().flatten().filter(|call| call["x-users"] == true);
    let open: Vec<_> =
        open.map(|call| call.get("const").unwrap_or_else(|| &call["required"][0])).collect();
    assert_eq!(open, ["open", "transfer", "accounts", "balance", "statement"]);

    // `quorate module run` makes the calls of this script. Users can reach only those functions, and only their own
    // accounts: ann may not deposit, and bob may not see her balance.
    let script = r#"
{"command":{"user":"ann","payload":{"json":{"open":{"account":"@a"}}}}}
{"command":{"user":"ann","payload":{"json":{"deposit":{"account":"@a","amount":1}}},"expect":{"refused":"forbidden"}}}
{"query":{"user":"bob","payload":{"json":{"balance":{"account":"@a"}}},"expect":{"refused":"forbidden"}}}
{"query":{"user":{"id":"ann"},"payload":{"json":"accounts"},"expect":{"json":{"@a":{"available":10000,"held":0}}}}}"#;
    project.write("users.jsonl", script);
    project.quorate(&["module", "run", &module, "--script", "users.jsonl"]);
}

/// `web.js` prints a line for each thing that it wants done to the cluster, and waits for a line in return.
#[tokio::test]
#[ignore = "soak"]
async fn users_see_their_own_money_live_while_the_leader_dies_and_tokens_expire() {
    let environment = Environment::web();
    let project = Project::new();
    let module = build_ledger();

    // Copy the template's page, and generate its client.
    let page = project.path("web");
    succeed(Command::new("cp").arg("-r").arg(ledger().join("web")).arg(&page));
    succeed(Command::new("rm").args(["-rf", "node_modules", ".env.local"]).current_dir(&page));
    symlink(environment.file("node_modules"), page.join("node_modules")).unwrap();
    project.quorate(&[
        "generate",
        "ts",
        "--module",
        &module,
        "--out",
        "web/src/client.ts",
        "--runtime",
        "./quorate-runtime.js",
    ]);

    // Start the script, and carry out its requests. Each answer has the nodes' URLs and a client's token.
    let mut script = tokio::process::Command::from(environment.command());
    script.arg(source("web.js")).current_dir(&page).kill_on_drop(true);
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut answers = script.stdin.take().unwrap();
    let mut requests = BufReader::new(script.stdout.take().unwrap()).lines();
    let mut cluster: Option<Cluster> = None;
    while let Some(line) = requests.next_line().await.unwrap() {
        // A request is `[action, argument]` in JSON. Other lines are notices of the login provider.
        let Ok(words) = serde_json::from_str::<[String; 2]>(&line) else { continue };
        let [action, argument] = &words;
        let node = || NodeId(argument.parse().unwrap());
        match (action.as_str(), &mut cluster) {
            ("start", None) => {
                let module = module.clone();
                // The argument has further TOML tables for the configuration of each node, such as `[users]`.
                let tables = argument.clone();
                let settings =
                    Settings { module, tables, secure: true, http: true, ..Settings::default() };
                cluster = Some(Cluster::start_with(settings).await.unwrap());
            }
            ("kill", Some(cluster)) => cluster.kill_node(node()).unwrap(),
            ("restart", Some(cluster)) => cluster.restart_node(node()).unwrap(),
            ("status", _) => {}
            _ => panic!("the script asks for {words:?}"),
        }
        let cluster = cluster.as_mut().unwrap();
        // `billing` is the client for which a secure test cluster generates keys.
        let token = std::fs::read_to_string(cluster.keys().join("billing/token")).unwrap();
        let mut answer = json!({ "urls": urls(cluster), "token": token.trim() });
        if action == "status" {
            answer["leader"] = cluster.wait_for_leader().await.unwrap().0.into();
        }
        answers.write_all(format!("{answer}\n").as_bytes()).await.unwrap();
    }
    assert!(script.wait().await.unwrap().success(), "the script has printed its error");
}

/// Runs a script that makes a project with the CLI, and starts its own nodes.
fn run_with_react(script: &str) {
    let environment = Environment::react();
    let directory = Project::new();
    let mut node = environment.command();
    node.arg(source(script)).arg(quorate().get_program()).arg(free_ports().to_string());
    succeed(node.current_dir(directory.path("")));
}

#[test]
#[ignore = "soak"]
fn hooks_show_commands_pages_and_dates_without_a_wrong_render() {
    run_with_react("react.js");
}

#[test]
#[ignore = "soak"]
fn twenty_buyers_get_each_of_ten_seats_once_while_leader_and_worker_are_killed() {
    run_with_react("shop.js");
}
