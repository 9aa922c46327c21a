//! Uses the pages of `quorate console` in Chromium, and checks its scripts.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings};
use serde_json::json;

use super::interop::environment::Environment;

/// Kills the process when the test ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs a scenario of `browser.js`. The script prints a line for each thing that it wants done to the
/// cluster, and waits for a line in return.
async fn run_in_browser(scenario: &str, module: &str) {
    let Some(environment) = Environment::install(Environment::browser, "the console") else {
        return;
    };
    let module = in_repository(&format!("modules/prebuilt/{module}.wasm")).display().to_string();
    let settings = Settings { module: module.clone(), http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let mut command = cluster.quorate_command(&["console", "--port", "0"]);
    let mut console = Process(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(console.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let setting = json!({
        "address": line.trim().strip_prefix("console ").unwrap(),
        "consoleProcess": console.0.id(),
        "http": cluster.http_address(NodeId(1)).to_string(),
        "module": module,
    });

    let mut command = environment.command();
    command.arg(in_repository("tests/cluster/console/browser.js"));
    command.args([scenario, &setting.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut browser = Process(command.spawn().unwrap());
    let mut answers = browser.0.stdin.take().unwrap();
    for line in BufReader::new(browser.0.stdout.take().unwrap()).lines() {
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
    assert!(browser.0.wait().unwrap().success(), "the script has printed its error");
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_show_and_change_the_cluster() {
    run_in_browser("pages", "kv").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn pages_tell_the_truth_in_an_incident() {
    run_in_browser("incident", "probe").await;
}

fn check_scripts(environment: &Environment, program: &str, arguments: &[&str]) {
    let mut command = environment.command();
    command.arg(environment.file(program)).args(arguments);
    let output = command.current_dir(in_repository("cli/console")).output().unwrap();
    let messages = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&messages));
}

#[test]
fn scripts_have_correct_types() {
    if let Some(environment) = Environment::install(Environment::typescript, "the console") {
        let program = "node_modules/typescript/lib/tsc.js";
        check_scripts(&environment, program, &["--project", "jsconfig.json"]);
    }
}

#[test]
fn scripts_pass_the_linter() {
    if let Some(environment) = Environment::install(Environment::biome, "the console") {
        let program = "node_modules/@biomejs/biome/bin/biome";
        check_scripts(&environment, program, &["check", "--error-on-warnings"]);
    }
}
