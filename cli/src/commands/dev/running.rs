//! Lets the tasks of `quorate dev` find out which nodes of a cluster are running, and wait for changes.

use std::future::pending;
use std::net::SocketAddr;

use quorate_network::server::ConnectionInbox;
use tokio::sync::watch;

#[derive(Clone)]
pub(super) struct NodeAddresses {
    pub(super) id: u16,
    pub(super) http: ConnectionInbox,
    pub(super) admin: SocketAddr,
}

/// The running nodes, oldest first. The list is empty until the cluster is ready for the first time.
#[derive(Clone)]
pub(super) struct RunningNodes(watch::Receiver<Vec<NodeAddresses>>);

impl RunningNodes {
    pub(super) fn new(receiver: watch::Receiver<Vec<NodeAddresses>>) -> Self {
        Self(receiver)
    }

    /// Returns the node that has run the longest. Waits if no node is running.
    pub(super) async fn oldest(&self) -> NodeAddresses {
        let nodes = self.wait_until(|nodes| !nodes.is_empty()).await;
        nodes[0].clone()
    }

    pub(super) async fn wait_for_any(&self) {
        self.oldest().await;
    }

    pub(super) async fn wait_until_running(&self, id: u16) -> NodeAddresses {
        let nodes = self.wait_until(|nodes| find(nodes, id).is_some()).await;
        find(&nodes, id).expect("the node is in this list")
    }

    pub(super) async fn wait_until_stopped(&self, id: u16) {
        self.wait_until(|nodes| find(nodes, id).is_none()).await;
    }

    /// Returns the first list that meets the condition.
    async fn wait_until(&self, condition: impl Fn(&[NodeAddresses]) -> bool) -> Vec<NodeAddresses> {
        let mut receiver = self.0.clone();
        let found = receiver.wait_for(|nodes| condition(nodes)).await.map(|nodes| nodes.to_vec());
        match found {
            Ok(nodes) => nodes,
            // The cluster is gone, so the command is ending, and will drop this future.
            Err(_) => pending().await,
        }
    }
}

fn find(nodes: &[NodeAddresses], id: u16) -> Option<NodeAddresses> {
    nodes.iter().find(|node| node.id == id).cloned()
}
