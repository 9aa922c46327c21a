//! A cluster of three nodes, which can have different CPUs.

use std::time::Duration;

use quorate_client::protocol::NodeId;
use quorate_client::{CallError, CallRejection, Client};
use quorate_tests::{Cluster, DEADLINE, Settings, wait_until};

use super::programs::{Cpu, Programs};

/// A node of the three that stays on x86-64.
pub(super) const NATIVE: NodeId = NodeId(1);
/// The node that the tests move to AArch64.
pub(super) const EMULATED: NodeId = NodeId(3);
/// The fuel of a command. An emulated node needs seconds to use up the default.
pub(super) const FUEL: u64 = 50_000_000;

/// Returns the settings of a cluster that begins with `module`.
pub(super) fn settings(module: &str) -> Settings {
    Settings {
        module: module.to_owned(),
        genesis: format!("fuel-per-command = {FUEL}"),
        // Only the test changes the leader, even if an emulated node is slow.
        election_timeout: [Duration::from_secs(20), Duration::from_secs(25)],
        ..Settings::default()
    }
}

pub(super) async fn connect(cluster: &Cluster) -> Client {
    let builder = Client::builder(cluster.endpoints());
    builder.call_timeout(DEADLINE).connect_timeout(DEADLINE).connect().await.unwrap()
}

/// Sends a command that must trap, and returns the code of the trap.
pub(super) async fn trap_of(client: &Client, command: Vec<u8>) -> u8 {
    match client.call_bytes(command).await {
        Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) => code,
        outcome => panic!("the command has not trapped: {outcome:?}"),
    }
}

pub(super) async fn lead(cluster: &Cluster, node: NodeId) {
    let arguments = ["cluster", "lead", &node.to_string()];
    wait_until("the node leads", async || {
        cluster.quorate(&arguments).unwrap().status.success()
            && cluster.leader().await == Some(node)
    })
    .await;
}

/// Kills the leader, and starts it again when another node leads.
pub(super) async fn kill_and_restart_leader(cluster: &mut Cluster) {
    let leader = cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(leader).unwrap();
    cluster.wait_for_new_leader(leader).await.unwrap();
    cluster.restart_node(leader).unwrap();
    cluster.wait_until_ready(leader).await.unwrap();
}

/// Starts a stopped or killed node on `cpu`. Checks that it has the same data as the other nodes, and that it has
/// replaced all compiled code in its data directory with code for `cpu`.
pub(super) async fn move_node(cluster: &mut Cluster, node: NodeId, programs: &Programs, cpu: Cpu) {
    cluster.set_binary(node, &programs.of(cpu));
    cluster.restart_node(node).unwrap();
    wait_until_compiled(cluster, node).await;
    cluster.equal_hash().await.unwrap();
    cpu.assert_owns_code(&cluster.data_dir(node));
    // A node logs this if it finds unusable code in its cache. But the cache keys differ between CPUs, so the node must
    // not even try the old code.
    let output = cluster.output(node);
    assert!(!output.contains("compiling it again"), "{output}");
}

/// Waits until a moved node is ready. It must first compile its module again, which for TypeScript can take several
/// times the usual deadline.
async fn wait_until_compiled(cluster: &mut Cluster, node: NodeId) {
    for _ in 0..5 {
        if cluster.wait_until_ready(node).await.is_ok() {
            return;
        }
    }
    cluster.wait_until_ready(node).await.unwrap();
}
