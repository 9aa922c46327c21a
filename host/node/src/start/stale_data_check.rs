//! Detects that a node must not take part in its cluster, from the answers of the other nodes.
//!
//! A copy of a data directory has the identity of the original node. If both voted, they could elect a
//! leader without a majority. An old copy that replaces the original has forgotten votes and log entries.
//! A node must also stay out if it was removed, or if `quorate repair quorum` has begun a new cluster without it.
//!
//! A node checks all this before it takes part, and periodically while it runs (`tasks/contact.rs`). It
//! remembers the resulting [`Exclusion`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::local_node::LocalNode;
use quorate_raft::membership::SavedMembership;
use quorate_raft::network::Transport;
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::network::peer_client::introduce;
use quorate_raft::rpc::{Introduction, NodeName};
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Driver;
use quorate_storage::log::{EntryKind, LogStore};
use quorate_storage::state::StateStore;

use super::error::StartError;
use super::exclusion::Exclusion;
use crate::context::NO_CLUSTER;
use crate::settings::Settings;

/// Addresses of nodes, with the id that the node there should have. 0 stands for any id.
pub(crate) type Addresses = BTreeMap<String, NodeId>;
/// The answer of the node at each address.
pub(crate) type Answers = BTreeMap<String, Introduction>;

/// Returns the addresses of nodes that the configuration names. A member that has moved may answer at one of them,
/// although the stored membership still has its old address.
pub(crate) fn configured_addresses(settings: &Settings) -> Addresses {
    settings.peers.values().map(|address| (address.clone(), 0)).collect()
}

/// Asks the node at each address about itself and about this node. Ignores those that do not answer in time.
pub(crate) async fn ask(
    driver: &Driver,
    local_node: &LocalNode,
    transport: &dyn Transport,
    addresses: Addresses,
    time_max: Duration,
) -> Answers {
    let answers = addresses.into_iter().map(async |(address, node)| {
        let answer = tokio::select! {
            answer = introduce(local_node, transport, node, &address) => answer.ok()?,
            () = driver.sleep(time_max) => return None,
        };
        Some((address, answer))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// Returns the end of the log that this node has now.
pub(crate) fn log_end(log: &LogStore) -> DurableLogEnd {
    DurableLogEnd { term: log.vote().map_or(0, |vote| vote.term), entries: log.bounds().end }
}

/// Fails if the answers of other processes show that this node must stay out. `found` is the end of this node's log.
///
/// # Errors
/// [`Exclusion::RunsElsewhere`] if another process answers as this node. [`Exclusion::OlderCopy`] if this
/// node has acknowledged more to a member than its log contains. [`Exclusion::Removed`] if the cluster goes
/// on without this node.
pub(crate) fn check(
    local_node: &LocalNode,
    found: DurableLogEnd,
    answers: &Answers,
) -> Result<(), Exclusion> {
    // If this data was moved to a new cluster, the original may still run in the old one.
    let answers = answers.values().filter(|answer| answer.cluster == local_node.cluster());
    // A copy of a running node usually has a shorter log too. Check for the original first, to report the real cause.
    if let Some(twin) = answers.clone().find(|answer| answer.name == local_node.name()) {
        return Err(Exclusion::RunsElsewhere {
            node: twin.name.node,
            address: twin.client.clone(),
        });
    }
    for answer in answers {
        if answer.is_removed {
            return Err(Exclusion::Removed);
        }
        // `held` is the end of the log that this node has once acknowledged to the answering node.
        if found.lacks(answer.held) {
            return Err(Exclusion::OlderCopy {
                peer: answer.name.node,
                acknowledged: answer.held,
                found,
            });
        }
    }
    Ok(())
}

/// Asks all members before this node takes part. This process refuses calls until then, so it cannot
/// answer itself and be taken for a copy.
///
/// # Errors
/// Those of [`check`], and [`Exclusion::Superseded`] if a member has begun a new cluster.
pub(crate) async fn check_at_start(
    driver: &Driver,
    log: &LogStore,
    state: &StateStore,
    local_node: &LocalNode,
    transport: &dyn Transport,
    settings: &Settings,
) -> Result<(), StartError> {
    if local_node.cluster() == NO_CLUSTER {
        return Ok(());
    }
    let members = SavedMembership::of_state(state)?.members;
    let mut addresses = configured_addresses(settings);
    addresses.extend(members.iter().map(|(node, member)| (member.raft.clone(), *node)));
    // After a repair or restore, the membership has an empty address for the only member.
    addresses.remove("");
    let answers = ask(driver, local_node, transport, addresses, settings.timing.election_min).await;
    check(local_node, log_end(log), &answers)?;
    let Some(node) = repaired_member(local_node, &members, &answers) else { return Ok(()) };
    // This node and a member are in different clusters now, so `quorate repair quorum` has run on one of the two. If it
    // ran on this node, this node may start. The sign is a new membership in its log that is not applied yet.
    let first_unapplied = state.applied().map_or(0, |last| last.index + 1);
    let unapplied = log.read(first_unapplied..u64::MAX).await?;
    if unapplied.iter().any(|entry| entry.kind == EntryKind::Membership) {
        return Ok(());
    }
    Err(Exclusion::Superseded { node }.into())
}

/// Returns one of `members` whose data directory now answers for another cluster. Only `quorate repair quorum` moves a
/// data directory to another cluster.
pub(crate) fn repaired_member(
    local_node: &LocalNode,
    members: &BTreeMap<NodeId, Member>,
    answers: &Answers,
) -> Option<NodeId> {
    let has_left = |answer: &&Introduction| {
        // The incarnation is the random id of a data directory.
        let NodeName { node, incarnation } = answer.name;
        let is_member = members.get(&node).is_some_and(|member| member.incarnation == incarnation);
        let is_in_other_cluster =
            answer.cluster != NO_CLUSTER && answer.cluster != local_node.cluster();
        is_member && node != local_node.name().node && is_in_other_cluster
    };
    answers.values().find(has_left).map(|answer| answer.name.node)
}
