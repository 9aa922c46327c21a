//! Detects a data directory that is a copy, before the node takes part in the cluster.
//!
//! A copy has the identity of the original node. If both voted, they could elect a leader without a
//! majority. An old copy that replaces the original has forgotten votes and log entries.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine;
use quorate_raft::network::Transport;
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::network::peer_client::introduce;
use quorate_runtime::drive::Driver;
use quorate_storage::log::LogStore;
use quorate_storage::state::StateStore;

use super::contact::removed;
use super::raft_group::{Error, Settings};

/// Asks all members about this node, also at the addresses of the configuration, because they may have
/// moved. Ignores members that do not answer.
///
/// # Errors
/// [`Error::RunsElsewhere`] if another process answers as this node. [`Error::OlderCopy`] if this
/// node has acknowledged more to a member than its data directory contains. [`Error::Removed`] if the
/// cluster goes on without this node.
pub(super) async fn check(
    driver: &Driver,
    log: &LogStore,
    state: &StateStore,
    local_node: &LocalNode,
    transport: &dyn Transport,
    settings: &Settings,
) -> Result<(), Error> {
    let term = log.vote().map_or(0, |vote| vote.term);
    let found = DurableLogEnd { term, entries: log.bounds().end };
    let membership = machine::membership(state)?;
    let members = membership.membership().nodes();
    let calls = members.flat_map(|(peer, member)| {
        let addresses = [Some(&member.raft), settings.peers.get(peer)];
        let addresses: BTreeSet<&String> = addresses.into_iter().flatten().collect();
        addresses.into_iter().map(|address| (*peer, address))
    });
    let answers = join_all(calls.map(|(peer, address)| async move {
        tokio::select! {
            answer = introduce(local_node, transport, peer, address) => Some((peer, answer.ok()?)),
            () = driver.sleep(settings.timing.election_min) => None,
        }
    }));
    let mut answers: Vec<_> = answers.await.into_iter().flatten().collect();
    // If this data was moved to a new cluster, the original may still run in the old one.
    answers.retain(|(_, answer)| answer.cluster == local_node.cluster());
    // Look for another process first, because a copy of a running node is usually older, too. This
    // process cannot have answered: it refuses calls until it takes part.
    if let Some((node, answer)) =
        answers.iter().find(|(_, answer)| answer.name == local_node.name())
    {
        return Err(Error::RunsElsewhere { node: *node, address: answer.client.clone() });
    }
    for (peer, answer) in answers {
        if answer.is_removed {
            return Err(Error::Removed(removed()));
        }
        if found.lacks(answer.held) {
            return Err(Error::OlderCopy { peer, acknowledged: answer.held, found });
        }
    }
    Ok(())
}
