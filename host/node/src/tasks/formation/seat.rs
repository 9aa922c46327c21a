//! Asks the peers for the seat of this node, which has no data.

use std::sync::Arc;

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
    /// No answering peer belongs to a cluster. Has an error for each other peer.
    NoCluster(Vec<String>),
}

pub(super) async fn search(node: &NodeContext, seat: u64) -> Search {
    let NodeContext { settings, local_node, transport, .. } = node;
    let incarnation = local_node.name().incarnation;
    let member = Member { incarnation, ..settings.member.clone() };
    let request = SeatRequest { seat, member, cluster_name: settings.cluster_name.clone() };
    let peers = settings.peers.iter().filter(|(peer, _)| **peer != seat);
    let mut addresses: Vec<String> = peers.map(|(_, address)| address.clone()).collect();
    let (mut waiting, mut errors, mut next) = (None, Vec::new(), 0);
    while let Some(address) = addresses.get(next).cloned() {
        next += 1;
        match ask_for_seat(local_node, &**transport, &address, &request).await {
            Ok(SeatAnswer::Seated { cluster, node: id }) => {
                return accept(node, Identity { cluster, node: id, incarnation }).await;
            }
            Ok(SeatAnswer::Refused { reason }) => return Search::Waiting(reason),
            Ok(SeatAnswer::NoLeader { reason }) => waiting = Some(reason),
            Ok(SeatAnswer::NotLeader { leader }) => {
                waiting.get_or_insert_with(|| format!("the leader does not answer at {leader}"));
                if !addresses.contains(&leader) {
                    addresses.push(leader);
                }
            }
            Ok(SeatAnswer::NoCluster) => {}
            Err(error) => errors.push(error),
        }
    }
    waiting.map_or(Search::NoCluster(errors), Search::Waiting)
}

async fn accept(node: &NodeContext, identity: Identity) -> Search {
    if identity.node == node.id() {
        // The node joins when the leader calls it, as a founder does.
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
