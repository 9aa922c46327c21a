//! Tests the commands of the CLI that need a cluster. This file has the helpers that run the CLI.

mod cluster_commands;
mod data_commands;
mod data_corrections;
mod module_commands;
mod module_deploy;
mod repeated_calls;
mod session_commands;
mod snapshot_save;
mod work_command;

use std::process::{Command, Output};

use quorate_tests::{Cluster, succeed};
use serde_json::Value;
use tempfile::TempDir;

/// Time limit of a command, long enough for a busy machine.
const TIMEOUT: [&str; 2] = ["--timeout", "60s"];

pub(crate) fn command(cluster: &Cluster, arguments: &[&str]) -> Command {
    cluster.quorate_command(&[&TIMEOUT, arguments].concat())
}

pub(crate) fn run(cluster: &Cluster, arguments: &[&str]) -> Output {
    command(cluster, arguments).output().unwrap()
}

/// Returns the output of a command, which must have succeeded.
#[track_caller]
pub(crate) fn stdout(output: &Output) -> String {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Runs a command with `-o json`, and returns its parsed output. The command must succeed.
#[track_caller]
pub(crate) fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = run(cluster, &[arguments, &["-o", "json"]].concat());
    serde_json::from_str(&stdout(&output)).unwrap()
}

/// Checks the exit code of a failed command, and the `slug` in `error[slug]`. Returns its error output.
#[track_caller]
pub(crate) fn assert_fails(output: &Output, code: i32, slug: &str) -> String {
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{errors}");
    // After two seconds, a command says what it is waiting for.
    let first_line = errors.lines().find(|line| !line.starts_with("waiting for "));
    assert!(
        first_line.is_some_and(|line| line.starts_with(&format!("error[{slug}]: "))),
        "{errors}"
    );
    errors
}

/// Returns the examples in the help of a command. `verb` is its name, such as `["module", "list"]`.
pub(crate) fn examples(cluster: &Cluster, verb: &[&str]) -> Vec<String> {
    let help = stdout(&run(cluster, &[verb, &["--help"]].concat()));
    let (_, examples) = help.split_once("\nExamples:\n").unwrap();
    let lines = examples.lines().map(str::trim);
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Runs a line of shell commands in `folder`, which must succeed. `quorate` in the line talks to `cluster`.
#[track_caller]
pub(crate) fn shell(cluster: &Cluster, folder: &TempDir, line: &str) {
    let path = std::env::var("PATH").unwrap_or_default();
    let line = line.replace("quorate ", &format!("quorate {} ", TIMEOUT.join(" ")));
    let mut shell = Command::new("sh");
    shell.args(["-e", "-c", &line]).current_dir(folder);
    // The cluster's directory has the binary `quorate`.
    shell.env("PATH", format!("{}:{path}", cluster.folder().display()));
    succeed(shell.env("QUORATE_ENDPOINTS", cluster.endpoints().join(",")));
}
