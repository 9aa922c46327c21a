//! Tests what the CLI prints when it needs no cluster: help, errors and exit codes.
//!
//! Most tests compare a transcript with a file in `snapshots/`. Exit code 2 is a usage error, 3 an unreachable cluster,
//! and 78 a problem that an operator must fix.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_tests::free_ports;

/// Runs `quorate` in `directory`. Returns a transcript with the arguments, both outputs and the exit code.
fn run_in(directory: &Path, arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .current_dir(directory)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let mut shown = format!("$ quorate {}\n", arguments.join(" "));
    shown += &String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    if !errors.is_empty() {
        shown += &format!("--- stderr\n{errors}");
    }
    shown + &format!("--- exit {}\n\n", output.status.code().unwrap())
}

fn run(arguments: &[&str]) -> String {
    run_in(Path::new("/"), arguments)
}

/// Compares with the file in `snapshots/` that is named after the test.
macro_rules! golden {
    ($text:expr) => {
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!($text) })
    };
}

/// This test checks only where the help goes. `src/command_line/manual_test.rs` checks its text, for all commands.
#[test]
fn help_is_a_result_and_no_error() {
    let shown = run(&["module", "deploy", "--help"]);
    assert!(shown.contains("\nUsage: quorate module deploy [OPTIONS] <FILE>\n"), "{shown}");
    assert!(shown.contains("\nGlobal options:\n"), "{shown}");
    assert!(!shown.contains("--- stderr") && shown.ends_with("--- exit 0\n\n"), "{shown}");
}

#[test]
fn version() {
    let run = |arguments: &[&str]| run(arguments).replace(env!("CARGO_PKG_VERSION"), "VERSION");
    assert_eq!(run(&["--version"]), "$ quorate --version\nquorate VERSION\n--- exit 0\n\n");
    golden!(
        run(&["version"]) + &run(&["version", "-o", "json"]) + &run(&["-o", "json", "version"])
    );
}

/// The id of a session that does not exist.
const SESSION: &str = "0b1c2d3e-4f50-4162-8374-8596a7b8c9da";

#[test]
fn usage_errors() {
    let shown: Vec<String> = [
        &["frobnicate"][..],
        &["call"],
        &["call", "{}", "--hex", "00"],
        &["call", "--hex", "0"],
        &["new"],
        &["new", "counter", "--template", "other"],
        &["module"],
        &["module", "check"],
        &["dev", "--nodes", "0"],
        &["dev", "--client-port", "65478"],
        &["identity", "new", "prod", "--host", "10.0.0.1:7401"],
        &["access", "add", "Billing"],
        &["repair", "skip", "--data-dir", "missing", "12:3", "0"],
        &["repair", "skip", "--data-dir", "missing", "12", "3"],
        &["session", "list", "--limit", "0"],
        &["session", "show", "12"],
        &["session", "new", "--capability", "a"],
        &["session", "close", SESSION],
        &["work"],
        &["work", "--capability", "a"],
        &["work", "--capability", "work-slots=2"],
        &["work", "--capability", "a=b", "--jobs", "33"],
        &["version", "-o", "yaml"],
        &["version", "--timeout", "10"],
        &["version", "--timeout", "0s"],
        &["version", "--endpoints", "127.0.0.1:7400"],
    ]
    .iter()
    .map(|arguments| run(arguments))
    .collect();
    golden!(shown.concat());
}

#[test]
fn input_errors() {
    let shown: Vec<String> = [
        &["call", "{set: 1}"][..],
        &["query", "@missing.json"],
        &["call", "--file", "missing.bin"],
        &["call", "-"],
        &["call", "{", "-o", "json"],
        &["call", "{}", "--session", &format!("{SESSION}:0b0b0b")],
        &["query", "{}", "--session", "@missing.session"],
        &["session", "new", "--capability", "a=b", "--capability", "a=c"],
        &["work", "--capability", "a=b", "--capability", "a=c"],
        &["work", "mails"],
        &["work", "mails", "--exec", ""],
        &["new", "My_Module"],
        &["new", "fine", "--name", "serde"],
        &["new", "/"],
        &["module", "check", "missing.wasm"],
        &["module", "build", "missing"],
    ]
    .iter()
    .map(|arguments| run(arguments))
    .collect();
    golden!(shown.concat());
}

#[test]
fn config_errors() {
    let directory = tempfile::tempdir().unwrap();
    // `bad.toml` has invalid values, `typo.toml` an unknown key, and `good.toml` no mistake. The snapshot has the
    // errors.
    let bad = "[node]\nid = 2\n\n[raft]\nheartbeat-interval = \"800ms\"\n\n\
               [listen]\nadmin = \"0.0.0.0:7402\"\nadvertise-admin = \"node-2:7402\"\n";
    std::fs::write(directory.path().join("bad.toml"), bad).unwrap();
    std::fs::write(directory.path().join("typo.toml"), "[raft]\nlog-kept = \"1GiB\"\n").unwrap();
    std::fs::write(directory.path().join("good.toml"), "[cluster]\nname = \"prod\"\n").unwrap();
    let shown: Vec<String> = [
        &["config", "check", "--config", "bad.toml"][..],
        &["config", "check", "--config", "bad.toml", "--insecure"],
        &["config", "check", "--config", "typo.toml"],
        &["config", "check", "--config", "typo.toml", "-o", "json"],
        &["config", "check", "--config", "missing.toml"],
        &["serve", "--config", "bad.toml"],
        &["config", "check", "--config", "good.toml"],
        &["config", "show", "--config", "good.toml"],
        &["config", "show", "--config", "good.toml", "--insecure", "--origin"],
    ]
    .iter()
    .map(|arguments| run_in(directory.path(), arguments))
    .collect();
    golden!(shown.concat());
}

#[test]
fn refused_configuration_touches_no_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    // This configuration is refused, because the default list of peers has only node 1.
    let bad = "[node]\nid = 2\ndata-dir = \"data\"\n";
    std::fs::write(directory.path().join("bad.toml"), bad).unwrap();
    let shown = run_in(directory.path(), &["serve", "--config", "bad.toml"]);
    assert!(shown.ends_with("--- exit 78\n\n"), "{shown}");
    assert!(!directory.path().join("data").exists());
}

#[test]
fn default_configuration_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let shown = run(&["config", "default"]);
    // Take the output from the transcript: it is between the command line and the exit code.
    let body = shown.split_once('\n').unwrap().1.split_once("--- exit 0").unwrap().0;
    std::fs::write(directory.path().join("default.toml"), body).unwrap();
    let checked = run_in(directory.path(), &["config", "check", "--config", "default.toml"]);
    assert!(checked.ends_with("ok\n--- exit 0\n\n"), "{checked}");
}

#[test]
fn explanations() {
    golden!(run(&["explain", "no-leader"]) + &run(&["explain", "no-such"]));
}

#[test]
fn admission_rules_are_explained() {
    // These codes of rules have no page of their own. They lead to the page of the error `module-rejected`.
    for rule in ["module-import", "module-too-large", "module-stack"] {
        let shown = run(&["explain", rule]);
        assert!(shown.contains("\n# module-rejected\n"), "{shown}");
        assert!(shown.ends_with("--- exit 0\n\n"), "{shown}");
    }
    assert!(run(&["explain", "module-no-such"]).ends_with("--- exit 2\n\n"));
}

#[test]
fn closed_port_is_reported_as_unreachable() {
    let endpoint = format!("tcp://127.0.0.1:{}", free_ports());
    for command in [
        &["call", "{}"][..],
        &["query", "{}"],
        &["follow", "{}"],
        &["stream", "{}"],
        &["query", "{}", "--stale"],
        &["session", "list"],
        &["session", "show", SESSION],
        &["session", "new"],
        &["session", "close", SESSION, "--yes"],
        &["cluster", "status"],
    ] {
        let shown = run(&[command, &["--endpoints", &endpoint, "--timeout", "5s"]].concat());
        assert!(shown.ends_with("--- exit 3\n\n"), "{shown}");
        assert!(shown.contains("error[unreachable]: no node answers\n"), "{shown}");
        assert!(shown.contains(&format!("{endpoint}: Connection refused")), "{shown}");
    }
    let shown = run(&["cluster", "hash", "--endpoints", &endpoint, "-o", "json"]);
    let json = shown.lines().find(|line| line.starts_with('{')).unwrap();
    let json: serde_json::Value = serde_json::from_str(json).unwrap();
    assert_eq!(json["error"]["code"], "unreachable");
    assert!(json["error"]["hint"].is_string());
}

#[test]
fn silent_port_is_reported_at_the_deadline() {
    // The kernel accepts the connection, but nothing answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
    let shown = run(&["cluster", "status", "--endpoints", &endpoint, "--timeout", "200ms"]);
    assert!(shown.contains(&format!("{endpoint}: no answer in time\n")), "{shown}");
    assert!(shown.ends_with("--- exit 3\n\n"), "{shown}");
}
