//! Tests `--service` and `quorate service list`, with clusters of `quorate dev`.
//!
//! The file `services.toml` gives each cluster a name, with its endpoints and identity. The CLI looks for it in the
//! working directory and in the user's configuration directory.
//!
//! Exit code 2 is a usage error, and 5 means that a cluster is unhealthy.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::{free_ports, succeed};
use serde_json::Value;

use crate::dev;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns a command line that runs in `directory`, which is also the user's configuration directory.
fn quorate(directory: &Path, line: &str) -> Command {
    let mut command = Command::new(QUORATE);
    command.current_dir(directory).env("XDG_CONFIG_HOME", directory);
    command.args(line.split_whitespace()).args(["--timeout", "30s"]);
    command
}

/// Runs a command that is expected to fail. Returns the exit code and standard error.
fn failure(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn each_name_reaches_its_cluster_with_its_identity() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();

    // List two clusters in the user's file. The path of an identity is relative to that file.
    let data = home.join("data");
    let flags = ["--secure", "--data-dir", data.to_str().unwrap()];
    let secure = dev::start_with(Command::new(QUORATE), 1, &flags);
    let plain = dev::start(1);
    let text = format!(
        "[services.plain]\nendpoints = [{:?}]\n\
         [services.secure]\nendpoints = [{:?}]\nidentity = '../data/keys/admin'\n",
        plain.endpoint, secure.endpoint
    );
    let file = home.join("quorate/services.toml");
    fs::create_dir(home.join("quorate")).unwrap();
    fs::write(&file, &text).unwrap();

    // Store each cluster's name in its data. A flag or a variable can choose the service.
    succeed(&mut quorate(home, "--service plain call set key=a value=plain"));
    succeed(quorate(home, "call set key=a value=secure").env("QUORATE_SERVICE", "secure"));

    // A flag overrides a variable.
    let get = |flags: &str| quorate(home, &format!("query get key=a {flags}"));
    let value = succeed(get("--service secure").env("QUORATE_ENDPOINTS", &plain.endpoint));
    assert!(value.contains("secure"), "{value}");
    let endpoints = format!("--endpoints {}", plain.endpoint);
    let value = succeed(get(&endpoints).env("QUORATE_SERVICE", "secure"));
    assert!(value.contains("plain"), "{value}");

    // Variables for both a service and endpoints are refused. A command that needs no cluster ignores an unknown
    // service.
    let both = [("QUORATE_SERVICE", "secure"), ("QUORATE_ENDPOINTS", &plain.endpoint)];
    let (code, error) = failure(get("").envs(both));
    assert!(code == Some(2) && error.contains("both a service and endpoints"), "{error}");
    succeed(quorate(home, "version").env("QUORATE_SERVICE", "nobody"));

    // The list shows the health of both clusters.
    let list = succeed(&mut quorate(home, "service list"));
    assert_eq!(list.matches("healthy").count(), 2, "{list}");

    // It also works with the identity of an operator who has fewer rights. `access add` generates that identity.
    for role in ["viewer", "backup"] {
        let add = format!("--service secure access add {role} --{role} --ca data/keys");
        succeed(&mut quorate(home, &add));
        fs::write(&file, text.replace("keys/admin", &format!("keys/{role}"))).unwrap();
        succeed(&mut quorate(home, "service list"));
        fs::write(&file, &text).unwrap();
    }

    // A cluster that does not answer makes the list fail, but does not hide the others.
    let absent = format!("[services.absent]\nendpoints = ['tcp://127.0.0.1:{}']\n", free_ports());
    fs::write(&file, text + &absent).unwrap();
    let output = quorate(home, "service list -o json").output().unwrap();
    let list: Value = serde_json::from_slice(&output.stdout).unwrap();
    // The list is sorted by name: absent, plain, secure.
    let health = [0, 1, 2].map(|index| list["clusters"][index]["health"].as_str().unwrap());
    assert_eq!((output.status.code(), health), (Some(5), ["unknown", "healthy", "healthy"]));
}

#[test]
fn two_addresses_of_one_cluster_are_not_two_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let dev = dev::start(3);

    // List two nodes of the same cluster as two partitions.
    let partition =
        |port| format!("[[services.bank.partitions]]\nendpoints = ['tcp://127.0.0.1:{port}']\n");
    let text = partition(dev.port) + &partition(dev.port + 1);
    fs::write(directory.path().join("services.toml"), text).unwrap();
    let (code, error) = failure(&mut quorate(directory.path(), "service list"));
    assert!(code == Some(5) && error.contains("the same cluster as bank 2 of 2"), "{error}");

    // A command for a single cluster must name the partition.
    let (code, error) = failure(&mut quorate(directory.path(), "--service bank module list"));
    assert!(code == Some(2) && error.contains("--partition N"), "{error}");
    succeed(&mut quorate(directory.path(), "--service bank --partition 2 module list"));
    // No deployment has told the cluster its *place*, that is, which partition of which service it is.
    let status =
        succeed(&mut quorate(directory.path(), "--service bank --partition 2 cluster status"));
    assert!(status.contains("the cluster has no place yet"), "{status}");
}
