//! Runs `quorate doctor` on this machine. Its report is a list of checks, each with a name, a state (`ok`, `warn` or
//! `fail`), and perhaps a hint.

use std::process::{Command, Output};

use quorate_tests::free_ports;

/// Runs the command, and returns its output and the checks of its report.
fn doctor(arguments: &[&str]) -> (Output, Vec<serde_json::Value>) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["doctor", "-o", "json", "--timeout", "20s"])
        .args(arguments)
        .env_remove("QUORATE_ENDPOINTS")
        .output()
        .unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let checks = report["checks"].as_array().unwrap().clone();
    (output, checks)
}

fn state_of<'a>(checks: &'a [serde_json::Value], name: &str) -> Option<&'a str> {
    let mut checks = checks.iter();
    checks.find(|check| check["name"] == name)?["state"].as_str()
}

#[test]
fn cluster_is_checked_only_with_endpoints() {
    let (_, checks) = doctor(&[]);
    assert_eq!(state_of(&checks, "cluster"), None);
    assert_eq!(state_of(&checks, "engine"), Some("ok"));
    assert_eq!(state_of(&checks, "cargo"), Some("ok"));
    // This computer need not be able to build modules.
    let target = state_of(&checks, "wasm target");
    assert!(matches!(target, Some("ok" | "warn")), "{target:?}");

    // With endpoints, the cluster is checked too. Nothing listens at this one.
    let closed = format!("tcp://127.0.0.1:{}", free_ports());
    let (output, checks) = doctor(&["--endpoints", &closed]);
    assert_eq!(state_of(&checks, "cluster"), Some("fail"));
    assert_eq!(output.status.code(), Some(1));
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["error"]["code"], "doctor-failed");
    let message = error["error"]["message"].as_str().unwrap();
    assert!(message.contains("cluster"), "{message}");
}

#[test]
fn failed_checks_have_a_hint() {
    // Nobody can create files there.
    let (_, checks) = doctor(&["--data-dir", "/proc"]);
    assert_eq!(state_of(&checks, "disk"), Some("warn"));
    for check in &checks {
        let is_ok = check["state"] == "ok";
        assert_eq!(is_ok, check["hint"].is_null(), "{check}");
    }
}
