//! Lets a node without data find an existing cluster among its peers, and get an id from the leader.
//!
//! A *seat* is a stable position in the cluster, whose node gets a new id with each new data directory. For example,
//! seat 2 has the ids 2, 1002, 2002 and so on. A node without data first runs with the number of its seat as its id.
//! If the leader gives it a different id, the node saves that id, and starts again.
//! `tasks/members/seats.rs` has the leader's side.

use std::sync::Arc;

use quorate_raft::network::PeerError;
use quorate_raft::network::peer_client::ask_for_seat;
use quorate_raft::rpc::{SeatAnswer, SeatRequest};
use quorate_raft::types::Member;
use quorate_storage::Identity;

use crate::context::NodeContext;
use crate::start::seat::save_admission;

/// The result of asking all peers once.
pub(super) enum Search {
    /// The node has a new id, with which it must start again.
    Admitted,
    /// A cluster exists, and the node waits for this reason.
    Waiting(String),
    /// None of the peers that answered belongs to a cluster. `errors` has one for each peer that did not answer.
    NoCluster { errors: Vec<PeerError> },
}

/// Asks one peer after the other for `seat`, until a leader admits or refuses this node.
pub(super) async fn search(node: &NodeContext, seat: u64) -> Search {
    let NodeContext { settings, local_node, transport, .. } = node;
    // The *incarnation* is the random id of this node's data directory.
    let incarnation = local_node.name().incarnation;
    let member = Member { incarnation, ..settings.member.clone() };
    let request = SeatRequest { seat, member, cluster_name: settings.cluster_name.clone() };
    // The configuration lists the peers by their seats, and may include this node's own.
    let other_peers = settings.peers.iter().filter(|(peer, _)| **peer != seat);
    // The list grows if a peer names a leader that is not in the configuration.
    let mut addresses: Vec<String> = other_peers.map(|(_, address)| address.clone()).collect();
    let mut asked = 0;
    let mut reason_to_wait = None;
    let mut errors = Vec::new();
    while let Some(address) = addresses.get(asked).cloned() {
        asked += 1;
        match ask_for_seat(local_node, &**transport, &address, &request).await {
            Ok(SeatAnswer::Seated { cluster, node: id }) => {
                return accept(node, Identity { cluster, node: id, incarnation }).await;
            }
            Ok(SeatAnswer::Refused { reason }) => return Search::Waiting(reason),
            Ok(SeatAnswer::NoLeader { reason }) => reason_to_wait = Some(reason),
            Ok(SeatAnswer::NotLeader { leader }) => {
                // This reason counts only if the leader gives no answer of its own.
                if reason_to_wait.is_none() {
                    reason_to_wait = Some(format!("the leader does not answer at {leader}"));
                }
                if !addresses.contains(&leader) {
                    addresses.push(leader);
                }
            }
            Ok(SeatAnswer::NoCluster) => {}
            Err(error) => errors.push(error),
        }
    }
    match reason_to_wait {
        Some(reason) => Search::Waiting(reason),
        None => Search::NoCluster { errors },
    }
}

/// Saves the identity that the leader has given to this node, for its next start.
async fn accept(node: &NodeContext, identity: Identity) -> Search {
    if identity.node == node.id() {
        // The node already runs with this id. It joins when the leader calls it, like a node of a new cluster.
        return Search::Waiting("the node is a member, and waits for its leader".to_owned());
    }
    let disk = Arc::clone(&node.disk);
    match node.driver.blocking(move || save_admission(&*disk, identity)).await {
        Ok(()) => {
            tracing::info!(node = identity.node, "took its seat, and starts again with this id");
            Search::Admitted
        }
        Err(error) => Search::Waiting(format!("cannot save the new id: {error}")),
    }
}
