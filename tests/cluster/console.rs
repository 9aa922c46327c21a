//! Tests the web pages of `quorate console` in Chromium, and checks the types of its scripts.
//!
//! This file starts a cluster and the console. The steps and checks of each test are in `console/browser.js`, and in
//! the scripts that it loads.
//!
//! If `QUORATE_PICTURES` names a directory, the tests save pictures of the pages there: light, dark and narrow.

mod surroundings;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_protocol::NodeId;
use quorate_tests::tally::Tally;
use quorate_tests::{Cluster, Process, Settings, free_ports, succeed, wait_until};
use serde_json::json;

use super::interop::environment::Environment;
use super::typescript::project::Project;

/// The shell script that `quorate work` runs for each job `reminders` or `refunds` of `console/clinic.ts`. If the payload
/// on its input is `slow`, it waits until its parent, the worker, has ended. Any other job fails at once.
const WORKER_SCRIPT: &str =
    "if grep -q slow; then while kill -0 $PPID; do sleep 1; done; fi; exit 1";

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

/// A running `quorate console`.
pub(crate) struct Console {
    process: Process,
    /// The address of its page.
    pub(crate) address: String,
}

impl Console {
    /// Returns the command that starts a console for all nodes of `cluster`.
    pub(crate) fn command(cluster: &Cluster) -> Command {
        cluster.quorate_command(&["console", "--port", "0"])
    }

    pub(crate) fn start(command: &mut Command) -> Self {
        let (process, mut output) = Process::with_output(command);
        let first_line = output.next().unwrap().unwrap();
        let address = first_line.trim().strip_prefix("console ").unwrap().to_owned();
        Self { process, address }
    }
}

/// Runs a *scenario*, one of the named tests in `browser.js`, against a cluster with one of the prebuilt modules.
async fn run_in_browser(scenario: &str, module: &str) {
    let module = in_repository(&format!("modules/prebuilt/{module}.wasm")).display().to_string();
    let secure = matches!(scenario, "clients" | "services");
    let settings = Settings { module: module.clone(), secure, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();

    let mut command = Console::command(&cluster);
    if scenario == "contact" {
        // This console is given only one node, and must find the others itself.
        command.env("QUORATE_ENDPOINTS", cluster.endpoint(NodeId(1)));
    }
    let _second_cluster = if scenario == "services" {
        Some(add_services(&cluster, &mut command).await)
    } else {
        None
    };
    let console = Console::start(&mut command);
    let parameters = json!({
        "address": console.address,
        "consoleProcess": console.process.id(),
        "http": cluster.http_address(NodeId(1)).to_string(),
        "module": module,
    });
    run_script(scenario, &parameters, &mut cluster).await;
}

/// Starts `browser.js`, and carries out its requests until it ends.
///
/// To change the cluster, the script prints a request such as `["kill","2"]`, and waits for a line in return.
async fn serve_script(
    scenario: &str,
    parameters: &serde_json::Value,
    mut carry_out: impl AsyncFnMut(&[&str]),
) {
    let environment = Environment::browser();
    let mut command = environment.command();
    command.arg(in_repository("tests/cluster/console/browser.js"));
    command.args([scenario, &parameters.to_string()]).stdin(Stdio::piped());
    let (mut browser, requests) = Process::with_output(&mut command);
    let mut answers = browser.stdin.take().unwrap();
    for line in requests {
        let words: Vec<String> = serde_json::from_str(&line.unwrap()).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        carry_out(&words).await;
        writeln!(answers, "done").unwrap();
    }
    assert!(browser.wait().unwrap().success(), "the script has printed its error");
}

/// Like [`serve_script`], with the requests for the nodes of `cluster` and for the CLI.
async fn run_script(scenario: &str, parameters: &serde_json::Value, cluster: &mut Cluster) {
    let node = |id: &str| NodeId(id.parse().unwrap());
    let carry_out = async |words: &[&str]| match words {
        ["kill", id] => cluster.kill_node(node(id)).unwrap(),
        ["restart", id] => cluster.restart_node(node(id)).unwrap(),
        ["pause", id] => cluster.pause_node(node(id)).await.unwrap(),
        ["resume", id] => cluster.resume_node(node(id)).unwrap(),
        ["quorate", arguments @ ..] => {
            let output = cluster.quorate(arguments).unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        ["quorate-fails", arguments @ ..] => {
            let output = cluster.quorate(arguments).unwrap();
            assert_eq!(output.status.code(), Some(1), "{output:?}");
        }
        _ => panic!("the script asks for {words:?}"),
    };
    serve_script(scenario, parameters, carry_out).await;
}

#[tokio::test]
#[ignore = "tools"]
async fn command_runs_once_despite_double_clicks_and_lost_answers() {
    run_in_browser("commands", "counter").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn pause_and_limit_take_effect_once() {
    run_in_browser("settings", "counter").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn aborted_migration_stays_aborted() {
    // The outcome at address 1024 begins with 2, which asks for another step.
    let migrate =
        "(i32.store8 (i32.const 1024) (i32.const 2)) (return (i64.const 0x0000040000000002))";
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, module: Tally| {
        let file = directory.path().join(name);
        std::fs::write(&file, module.wasm()).unwrap();
        file.display().to_string()
    };
    let module = save("first.wasm", Tally::new(1, 1));
    let endless = save("endless.wasm", Tally { migrate, ..Tally::second() });
    let settings = Settings { nodes: 1, module, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let console = Console::start(&mut Console::command(&cluster));
    let parameters = json!({ "address": console.address, "module": endless });
    run_script("migration", &parameters, &mut cluster).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn log_stays_complete_across_the_restart_of_a_node() {
    run_in_browser("restartedLog", "probe").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn changes_of_the_cluster_survive_double_clicks_and_lost_answers() {
    run_in_browser("changes", "kv").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_show_and_change_the_cluster() {
    run_in_browser("pages", "kv").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_show_and_correct_the_application() {
    // The template only provides a project in which to build `clinic.ts`.
    let project = Project::of_template("counter");
    project.set_module(include_str!("console/clinic.ts"));
    let settings = Settings { module: project.build(), secure: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();

    // The console reads the history of a row from the archive of a backup. That history begins with the archive's first
    // snapshot, so wait for it.
    let archive = cluster.folder().join("archive").display().to_string();
    let backup = ["backup", "run", "--to", &archive, "--interval", "1s"];
    let _backup = Process::spawn(&mut cluster.quorate_command(&backup));
    let verify = ["backup", "verify", "--no-replay", "--from", &archive];
    let has_snapshot = async || cluster.quorate(&verify).unwrap().status.success();
    wait_until("the archive has a snapshot", has_snapshot).await;

    let _workers = ["reminders", "refunds"].map(|jobs| {
        let work = ["work", jobs, "--jobs", "2", "--exec", WORKER_SCRIPT];
        Process::spawn(&mut cluster.quorate_command(&work))
    });
    let console = Console::start(Console::command(&cluster).args(["--from", &archive]));
    // A second console has the identity of a viewer, an operator who may not read the data.
    let viewer = cluster.keys().join("viewer");
    let viewer_console = Console::start(Console::command(&cluster).env("QUORATE_IDENTITY", viewer));
    let parameters = json!({ "address": console.address, "otherAddress": viewer_console.address });
    run_script("application", &parameters, &mut cluster).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn console_stays_in_contact_while_any_node_answers() {
    run_in_browser("contact", "kv").await;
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
#[ignore = "tools"]
fn scripts_have_correct_types() {
    let environment = Environment::typescript();
    let mut tsc = environment.command();
    tsc.arg(environment.file("node_modules/typescript/bin/tsc"));
    succeed(tsc.args(["--project", "jsconfig.json"]).current_dir(in_repository("cli/console")));
}
