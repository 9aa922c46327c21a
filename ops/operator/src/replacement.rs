//! Ends the wait for a leader that the cluster has replaced.
//!
//! A frozen leader, or one whose disk hangs, accepts a request and never answers. A time limit cannot tell it from a
//! leader that works on a long request. So while a request is open, all members are asked who leads.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_protocol::NodeId;
use quorate_protocol::v2::Member;
use tokio::time::{Instant, sleep, timeout_at};

use crate::Cluster;

/// Pause before each round of questions. Most requests end before the first round.
const PAUSE: Duration = Duration::from_millis(250);
/// Time for the answers of one round.
const ROUND_TIME_MAX: Duration = Duration::from_millis(750);

/// The members have elected a different leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Replaced {
    by: NodeId,
}

impl fmt::Display for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} has become the leader meanwhile", self.by)
    }
}

/// The number of members that name each node as their leader.
#[derive(Debug, Default)]
struct Tally(BTreeMap<NodeId, usize>);

impl Tally {
    fn add(&mut self, leader: NodeId) {
        *self.0.entry(leader).or_default() += 1;
    }

    /// Returns the node that has more followers than `leader`, even if all `open` answers name `leader`. A former
    /// leader that is cut off still names itself, so a single voice does not count.
    fn successor_of(&self, leader: NodeId, open: usize) -> Option<NodeId> {
        let to_beat = (self.0.get(&leader).copied().unwrap_or(0) + open).max(1);
        self.0.iter().find(|(_, count)| **count > to_beat).map(|(node, _)| *node)
    }
}

impl Cluster {
    /// Waits for `answer` from `leader`, unless the `members` elect a different leader first.
    pub(crate) async fn unless_replaced<T>(
        &self,
        leader: NodeId,
        members: &[Member],
        answer: impl Future<Output = T>,
    ) -> Result<T, Replaced> {
        let replaced = Box::pin(async {
            loop {
                sleep(PAUSE).await;
                if let Some(by) = self.find_successor(leader, members).await {
                    return Replaced { by };
                }
            }
        });
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            replaced = replaced => Err(replaced),
        }
    }

    async fn find_successor(&self, leader: NodeId, members: &[Member]) -> Option<NodeId> {
        let deadline = Instant::now() + ROUND_TIME_MAX;
        let mut open = FuturesUnordered::new();
        for member in members {
            let tunnelled = self.tunnel().map(|_| member);
            open.push(self.ask_for_topology(&member.client, tunnelled, deadline));
        }
        let mut tally = Tally::default();
        while let Ok(Some(answer)) = timeout_at(deadline, open.next()).await {
            if let Some(named) = answer.result.ok().and_then(|topology| topology.leader) {
                tally.add(named);
            }
            if let Some(successor) = tally.successor_of(leader, open.len()) {
                return Some(successor);
            }
        }
        tally.successor_of(leader, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the successor of node 1, if the members name these leaders.
    fn successor(named: &[u64], open: usize) -> Option<u64> {
        let mut tally = Tally::default();
        for leader in named {
            tally.add(NodeId(*leader));
        }
        tally.successor_of(NodeId(1), open).map(|node| node.0)
    }

    #[test]
    fn leader_is_replaced_once_more_members_name_another() {
        assert_eq!(successor(&[2, 2], 1), Some(2));
        assert_eq!(successor(&[1, 2, 2], 0), Some(2));
        assert_eq!(successor(&[3, 3], 0), Some(3));
    }

    #[test]
    fn cut_off_minority_does_not_replace_the_leader() {
        assert_eq!(successor(&[2], 0), None);
        assert_eq!(successor(&[2, 2], 3), None);
        assert_eq!(successor(&[2, 2, 1, 1, 1], 0), None);
    }
}
