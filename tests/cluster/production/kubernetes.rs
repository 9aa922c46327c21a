//! Tests the Helm chart with a real Kubernetes control plane, and with Podman for the containers.
//!
//! This file only checks that the machine can run a scenario, and starts it. The scenarios are in
//! `kubernetes/soak.py`.

use std::process::{Command, Stdio};

use quorate_tests::{quorate_binary, skipped};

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
const CONTAINERS: [&str; 8] =
    ["age-keygen", "dnsmasq", "dpkg-query", "git", "jq", "podman", "readelf", "runc"];

/// Runs a scenario of `soak.py`, which needs `tools` besides the control plane. Skips the test if a program is
/// missing, or if this process cannot create namespaces.
fn run(scenario: &str, pods: u8, tools: &[&str]) {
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

    let script =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cluster/production/kubernetes/soak.py");
    let mut python = Command::new("python3");
    python.args(["-B", script, scenario]).arg(quorate_binary());
    python.arg(format!("--pods={pods}"));
    let status = python.stdin(Stdio::null()).status().unwrap();
    assert!(status.success(), "{status}");
}

#[test]
#[ignore = "soak"]
fn api_server_accepts_two_releases_with_all_parts() {
    run("accepts", 5, &[]);
}

#[test]
#[ignore = "soak"]
fn pods_heal_themselves_after_each_volume_is_lost() {
    run("heals", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn cluster_serves_while_it_is_renewed_upgraded_and_resized() {
    run("changes", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn five_pods_serve_while_they_are_renewed_upgraded_and_resized() {
    run("changes", 5, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn three_pods_survive_a_wrong_configuration_a_dead_host_and_small_volumes() {
    run("survives", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn five_pods_survive_a_wrong_configuration_a_dead_host_and_small_volumes() {
    run("survives", 5, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn jobs_repair_three_pods_also_in_several_zones() {
    run("repairs", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn jobs_repair_five_pods_also_in_several_zones() {
    run("repairs", 5, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn restore_leaves_the_old_volumes_of_three_pods_alone() {
    run("restores", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn restore_leaves_the_old_volumes_of_five_pods_alone() {
    run("restores", 5, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn three_pods_are_upgraded_from_the_chart_of_the_last_release() {
    run("upgrades", 3, &CONTAINERS);
}

#[test]
#[ignore = "soak"]
fn five_pods_are_upgraded_from_the_chart_of_the_last_release() {
    run("upgrades", 5, &CONTAINERS);
}
