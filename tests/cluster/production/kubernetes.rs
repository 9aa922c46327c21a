//! Tests the Helm chart with a real Kubernetes control plane, and with Podman for the containers.
//!
//! This file only checks that the machine can run a scenario, and starts it. The scenarios are in
//! `kubernetes/soak.py`.

use std::process::{Command, Stdio};

use quorate_tests::{Profile, quorate_binary, skipped};

/// Programs that every scenario needs.
const CONTROL_PLANE: [&str; 8] = [
    "etcd",
    "helm",
    "ip",
    "kube-apiserver",
    "kube-controller-manager",
    "kubectl",
    "openssl",
    "python3",
];
/// Programs that a scenario needs if it runs pods.
const CONTAINERS: [&str; 6] = ["dnsmasq", "dpkg-query", "jq", "podman", "readelf", "runc"];

/// Runs a scenario of `soak.py`, which needs `tools` besides the control plane. Skips the test if a program is
/// missing, or if this process cannot create namespaces.
fn run(scenario: &str, tools: &[&str]) {
    let path = std::env::var_os("PATH").unwrap();
    let is_installed =
        |tool: &str| std::env::split_paths(&path).any(|directory| directory.join(tool).exists());
    if let Some(tool) = CONTROL_PLANE.iter().chain(tools).find(|tool| !is_installed(tool)) {
        return skipped(format!("the Helm chart: {tool} is not installed"));
    }
    let unshare = Command::new("unshare").args(["--net", "true"]).output();
    if !unshare.is_ok_and(|output| output.status.success()) {
        return skipped("the Helm chart: namespaces need root");
    }

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/production/kubernetes/soak.py");
    let mut python = Command::new("python3");
    python.args(["-B", script, scenario]).arg(quorate_binary(Profile::current()).unwrap());
    let status = python.stdin(Stdio::null()).status().unwrap();
    assert!(status.success(), "{status}");
}

#[test]
#[ignore = "soak"]
fn api_server_accepts_two_releases_with_all_parts() {
    run("accepts", &[]);
}

#[test]
#[ignore = "soak"]
fn pods_heal_themselves_after_each_volume_is_lost() {
    run("heals", &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn cluster_serves_while_it_is_renewed_upgraded_and_resized() {
    run("changes", &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn jobs_repair_a_cluster_and_restore_its_backup() {
    run("recovers", &CONTAINERS);
}
