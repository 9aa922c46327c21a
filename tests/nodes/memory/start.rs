//! Settings and start of a node in memory. The simulation uses this file too.

use std::time::Duration;

use quorate_gateway as gateway;
use quorate_node::{Environment, RaftGroup, Settings, StartError, Timing, Tuning};
use quorate_raft::types::{Member, NodeId};
use tokio::sync::oneshot;

pub fn raft_address(node: NodeId) -> String {
    format!("10.0.0.{node}:7100")
}

pub fn client_endpoint(node: NodeId) -> String {
    format!("tcp://10.0.0.{node}:7001")
}

pub fn admin_address(node: NodeId) -> String {
    format!("10.0.0.{node}:7200")
}

pub fn node_name(node: NodeId) -> String {
    format!("node-{node}")
}

/// Returns the settings of a node in a cluster with the nodes 1 to `nodes`.
pub fn settings(node: NodeId, nodes: NodeId) -> Settings {
    Settings {
        node,
        cluster_name: "simulation".to_owned(),
        member: Member {
            incarnation: [0; 16],
            name: node_name(node),
            raft: raft_address(node),
            client: client_endpoint(node),
            admin: admin_address(node),
        },
        peers: (1..=nodes).map(|node| (node, raft_address(node))).collect(),
        join: None,
        may_form: true,
        timing: Timing {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        },
        log_keep_bytes: 1 << 30,
        reserve_bytes: 0,
        gateway: gateway::Options::default(),
        tuning: Tuning::default(),
    }
}

/// Starts a node in a task of its driver. So the driver can also switch off everything that the
/// start begins.
pub async fn start(settings: Settings, environment: Environment) -> Result<RaftGroup, StartError> {
    let (result, started) = oneshot::channel();
    environment.driver.clone().task(async move {
        // The receiver may have been dropped.
        let _ = result.send(RaftGroup::start(settings, environment).await);
    });
    started.await.expect("the start of a node does not panic")
}
