//! Checks three invariants of the simulation: all nodes get the same membership from a log entry, no node id is used
//! with two data directories, and a removed node does not lead.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::encoding::decode_stored_membership;
use quorate_storage::LogPosition;
use quorate_storage::state::Membership;

use super::CheckResult;

#[derive(Default)]
pub struct Memberships {
    /// Applied memberships by the position of their log entry.
    known: BTreeMap<LogPosition, AppliedMembership>,
    /// The *incarnation* of each node: the random id of its data directory.
    incarnations: BTreeMap<u64, [u8; 16]>,
    /// Nodes that have lost their disk.
    wiped: BTreeSet<u64>,
}

struct AppliedMembership {
    encoded: Vec<u8>,
    /// The voters are changing, in joint consensus.
    is_joint: bool,
    members: Vec<u64>,
}

impl Memberships {
    /// Checks the membership that a node has applied. If that membership is new and ends a joint consensus, returns an
    /// event for [`crate::simulation::coverage`], which counts the situations that the runs have reached.
    pub fn observe(
        &mut self,
        id: u64,
        membership: &Membership,
    ) -> Result<Option<&'static str>, String> {
        let position = membership.position;
        if let Some(known) = self.known.get(&position) {
            if known.encoded == *membership.encoded {
                return Ok(None);
            }
            return Err(format!(
                "membership: node {id} has a different membership of entry {position:?}"
            ));
        }
        let decoded = decode_stored_membership(&membership.encoded).expect("a membership");
        for (node, member) in decoded.nodes() {
            self.node_seen(*node, member.incarnation)?;
        }
        let applied = AppliedMembership {
            encoded: membership.encoded.to_vec(),
            is_joint: decoded.get_joint_config().len() > 1,
            members: decoded.nodes().map(|(node, _)| *node).collect(),
        };
        let event = match self.known.range(..position).next_back() {
            Some((previous_position, previous)) if previous.is_joint && !applied.is_joint => {
                let is_same_leader = previous_position.term == position.term;
                Some(if is_same_leader {
                    "voters changed"
                } else {
                    "voters changed by two leaders"
                })
            }
            _ => None,
        };
        self.known.insert(position, applied);
        Ok(event)
    }

    /// Checks that a node always has the same data directory.
    pub fn node_seen(&mut self, id: u64, incarnation: [u8; 16]) -> CheckResult {
        if *self.incarnations.entry(id).or_insert(incarnation) == incarnation {
            return Ok(());
        }
        Err(format!("membership: node {id} has another data directory than before"))
    }

    pub fn disk_lost(&mut self, id: u64) {
        self.wiped.insert(id);
    }

    /// Checks a node that takes part in the cluster. Fails if its id belongs to a node that has lost its disk. Unlike
    /// [`Self::node_seen`], this check does not trust the incarnation that the node reports.
    pub fn check_disk(&self, id: u64) -> CheckResult {
        if self.wiped.contains(&id) {
            return Err(format!("no id twice: node {id} takes part again, with another disk"));
        }
        Ok(())
    }

    /// Checks that the leader of a term was not removed in an earlier term.
    pub fn check_leader(&self, id: u64, term: u64) -> CheckResult {
        let is_member = |membership: &AppliedMembership| membership.members.contains(&id);
        let mut since_joining =
            self.known.iter().skip_while(|(_, membership)| !is_member(membership));
        let removal = since_joining.find(|(_, membership)| !is_member(membership));
        match removal {
            Some((removed, _)) if removed.term < term => Err(format!(
                "membership: node {id} leads in term {term}, but was removed by entry {removed:?}"
            )),
            _ => Ok(()),
        }
    }
}
