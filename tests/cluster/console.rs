//! Tests the web pages of `quorate console` in Chromium, and checks the types of its scripts.
//!
//! This file starts a cluster and the console. The steps and checks of each test are in `console/browser.js`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Process, Settings, free_ports, succeed};
use serde_json::json;

use super::interop::environment::Environment;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Lets the console show three services, by writing a `services.toml` for it:
///
/// - `orders` is the given secure cluster.
/// - `billing` is a cluster without encryption, which this function starts and returns.
/// - `locked` has no nodes, and its identity does not exist.
async fn add_services(orders: &Cluster, console: &mut Command) -> Cluster {
    let billing = Cluster::start(1).await.unwrap();
    let text = format!(
        "[services.orders]\nendpoints = {:?}\nidentity = 'keys/admin'\n\
         [services.billing]\nendpoints = {:?}\n\
         [services.locked]\nendpoints = ['tcp://127.0.0.1:{}']\nidentity = 'no-such-identity'\n",
        orders.endpoints(),
        billing.endpoints(),
        free_ports()
    );
    std::fs::write(orders.folder().join("services.toml"), text).unwrap();
    console.current_dir(orders.folder()).env_remove("QUORATE_IDENTITY");
    console.args(["--all-services", "--service", "orders"]);
    billing
}

/// Runs a scenario of `browser.js` against a cluster with one of the prebuilt modules.
///
/// To change the cluster, the script prints a request such as `["kill","2"]`, and waits for a line in return.
async fn run_in_browser(scenario: &str, module: &str) {
    let environment = Environment::browser();
    let module = in_repository(&format!("modules/prebuilt/{module}.wasm")).display().to_string();
    let secure = matches!(scenario, "clients" | "services");
    let settings = Settings { module: module.clone(), secure, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();

    // Start the console. Its first line has its address.
    let mut command = cluster.quorate_command(&["console", "--port", "0"]);
    let _second_cluster = if scenario == "services" {
        Some(add_services(&cluster, &mut command).await)
    } else {
        None
    };
    let (console, mut output) = Process::with_output(&mut command);
    let line = output.next().unwrap().unwrap();
    let parameters = json!({
        "address": line.trim().strip_prefix("console ").unwrap(),
        "consoleProcess": console.id(),
        "http": cluster.http_address(NodeId(1)).to_string(),
        "module": module,
    });

    // Start the script, and carry out its requests until it ends.
    let mut command = environment.command();
    command.arg(in_repository("tests/cluster/console/browser.js"));
    command.args([scenario, &parameters.to_string()]).stdin(Stdio::piped());
    let (mut browser, requests) = Process::with_output(&mut command);
    let mut answers = browser.stdin.take().unwrap();
    for line in requests {
        let words: Vec<String> = serde_json::from_str(&line.unwrap()).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let node = |id: &str| NodeId(id.parse().unwrap());
        match &words[..] {
            ["kill", id] => cluster.kill_node(node(id)).unwrap(),
            ["restart", id] => cluster.restart_node(node(id)).unwrap(),
            ["pause", id] => cluster.pause_node(node(id)).await.unwrap(),
            ["resume", id] => cluster.resume_node(node(id)).unwrap(),
            ["quorate", arguments @ ..] => {
                let output = cluster.quorate(arguments).unwrap();
                assert!(output.status.success(), "{output:?}");
            }
            _ => panic!("the script asks for {words:?}"),
        }
        writeln!(answers, "done").unwrap();
    }
    assert!(browser.wait().unwrap().success(), "the script has printed its error");
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_show_and_change_the_cluster() {
    run_in_browser("pages", "kv").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn page_of_clients_shows_a_revocation() {
    run_in_browser("clients", "kv").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_tell_the_truth_in_an_incident() {
    run_in_browser("incident", "probe").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn menu_leads_to_each_service_with_its_identity() {
    run_in_browser("services", "kv").await;
}

#[test]
fn scripts_have_correct_types() {
    let environment = Environment::typescript();
    let mut tsc = environment.command();
    tsc.arg(environment.file("node_modules/typescript/lib/tsc.js"));
    succeed(tsc.args(["--project", "jsconfig.json"]).current_dir(in_repository("cli/console")));
}
