//! Carries the id that a leader has given to a node in a seat over to the node's next start.
//!
//! A node without data first runs under the number of its seat, because it may be a founder. It belongs to no
//! cluster then, so its files have no votes and no entries.

use std::io;

use quorate_raft::seat::seat_of;
use quorate_raft::types::NodeId;
use quorate_storage::disk::Disk;
use quorate_storage::{Identity, log, marker_file};

use super::error::StartError;

/// File with the identity that the leader has admitted, until the log has it.
const ADMITTED_FILE: &str = "admitted";

/// Returns the id with which the node of a seat starts in this data directory.
///
/// # Errors
/// [`StartError::OtherSeat`], or if the files cannot be read.
pub fn id_in_seat(disk: &dyn Disk, seat: u64) -> Result<NodeId, StartError> {
    let member = log::identity(disk)?.filter(|identity| identity.cluster != [0; 16]);
    let node = member.or(admitted(disk)?).map_or(seat, |identity| identity.node);
    if seat_of(node) == seat { Ok(node) } else { Err(StartError::OtherSeat { node, seat }) }
}

pub(crate) fn save_admission(disk: &dyn Disk, identity: Identity) -> io::Result<()> {
    let Identity { cluster, node, incarnation } = identity;
    let text = format!("{node} {} {}", hex::encode(cluster), hex::encode(incarnation));
    marker_file::write(disk, ADMITTED_FILE, &text)
}

pub(super) fn admitted(disk: &dyn Disk) -> io::Result<Option<Identity>> {
    let parse = |text: String| {
        let [node, cluster, incarnation] = *text.split(' ').collect::<Vec<_>>() else {
            return None;
        };
        let id = |text: &str| <[u8; 16]>::try_from(hex::decode(text).ok()?).ok();
        Some(Identity {
            node: node.parse().ok()?,
            cluster: id(cluster)?,
            incarnation: id(incarnation)?,
        })
    };
    Ok(marker_file::read(disk, ADMITTED_FILE)?.and_then(parse))
}

/// Leaves the identity only in the log. Call this when the log exists, and before the node takes part. A node
/// that loses its log then cannot return under the id that has acknowledged this log.
pub(crate) fn forget_admission(disk: &dyn Disk) -> io::Result<()> {
    if disk.exists(ADMITTED_FILE)? { disk.remove(ADMITTED_FILE) } else { Ok(()) }
}
