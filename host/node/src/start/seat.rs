//! Finds the id with which a node in a seat starts.
//!
//! A *seat* is a stable position in the cluster, whose node gets a new id with each new data directory. A node without
//! data first runs with the number of its seat as its id, because it may be among the first nodes of a new
//! cluster. If it finds a cluster instead, the leader *admits* it with a new id. The node saves this identity in a
//! file, and starts again.
//!
//! Nothing is lost by that restart: the node has not belonged to a cluster yet, so its files have no votes or entries.

use std::io;

use quorate_core::query;
use quorate_core::seat::{SEAT_KEY, seat_of};
use quorate_raft::types::NodeId;
use quorate_storage::disk::Disk;
use quorate_storage::state::StateStore;
use quorate_storage::{Identity, log, marker_file};

use super::error::StartError;
use crate::context::NO_CLUSTER;

/// Holds the admitted identity until the log has it. The content is `NODE CLUSTER INCARNATION`, the last two in
/// hexadecimal. The incarnation is the random id of the data directory.
const ADMITTED_FILE: &str = "admitted";

/// Returns the id with which the node of a seat starts in this data directory.
///
/// # Errors
/// [`StartError::OtherSeat`], [`StartError::FitsNoSeat`], or if the files cannot be read.
pub fn id_in_seat(disk: &dyn Disk, seat: u64) -> Result<NodeId, StartError> {
    // The id in the log counts only if the node belongs to a cluster. Otherwise an admission may have replaced it.
    let in_log = log::identity(disk)?.filter(|identity| identity.cluster != NO_CLUSTER);
    let admitted = read_admission(disk)?;
    let node = match in_log.or(admitted) {
        Some(identity) => identity.node,
        None => seat,
    };
    if seat_of(node) == 0 {
        return Err(StartError::FitsNoSeat { node });
    }
    // Each id belongs to one seat. For example, seat 2 has the ids 2, 1002, 2002 and so on.
    if seat_of(node) != seat {
        return Err(StartError::OtherSeat { node, seat });
    }
    Ok(node)
}

/// Fails if the id of another member belongs to the same seat, and neither node replaces the other. Only a cluster that
/// was formed without seats can have such ids. The seat would look occupied after one of the two has lost its disk.
pub(super) fn check_not_shared(state: &StateStore, identity: Identity) -> Result<(), StartError> {
    let plan = query::membership_plan(&*state.view()).map_err(StartError::Replay)?;
    // Restored data still has the plan of the old cluster.
    let Some(mut plan) = plan.filter(|plan| plan.cluster == identity.cluster) else {
        return Ok(());
    };
    let node = identity.node;
    plan.members
        .retain(|id, planned| seat_of(*id) == seat_of(node) && planned.join_key != SEAT_KEY);
    if plan.members.remove(&node).is_some()
        && let Some(other) = plan.members.into_keys().next()
    {
        return Err(StartError::SharedSeat { node, other });
    }
    Ok(())
}

pub(crate) fn save_admission(disk: &dyn Disk, identity: Identity) -> io::Result<()> {
    let Identity { cluster, node, incarnation } = identity;
    let text = format!("{node} {} {}", hex::encode(cluster), hex::encode(incarnation));
    marker_file::write(disk, ADMITTED_FILE, &text)
}

/// Returns `None` if the file is missing or invalid.
pub(super) fn read_admission(disk: &dyn Disk) -> io::Result<Option<Identity>> {
    let text = marker_file::read(disk, ADMITTED_FILE)?;
    Ok(text.as_deref().and_then(parse_identity))
}

fn parse_identity(text: &str) -> Option<Identity> {
    let words: Vec<&str> = text.split(' ').collect();
    let [node, cluster, incarnation] = words[..] else {
        return None;
    };
    Some(Identity {
        node: node.parse().ok()?,
        cluster: parse_random_id(cluster)?,
        incarnation: parse_random_id(incarnation)?,
    })
}

fn parse_random_id(text: &str) -> Option<[u8; 16]> {
    hex::decode(text).ok()?.try_into().ok()
}

/// Removes the file, so that only the log has the identity. Call this once the log exists, and before the node takes
/// part in Raft. If the node later loses its log, it then cannot return with the id under which it acknowledged
/// entries.
pub(crate) fn forget_admission(disk: &dyn Disk) -> io::Result<()> {
    if disk.exists(ADMITTED_FILE)? { disk.remove(ADMITTED_FILE) } else { Ok(()) }
}
