//! Replaces a leader whose process has ended, without waiting for the election timeout.
//!
//! After a message from the leader, a voter normally rejects other candidates for a while: the leader's *lease*.
//! A node's *vote* is openraft's record of a term, the candidate that the node supports in it, and whether that
//! candidate has won.
//!
//! The leader sends its entries to a follower in streams. The follower has *lost* the leader if all these streams have
//! ended, and a call to the leader fails. It then asks the other voters. If a majority has lost the leader, the
//! follower sends a *transfer*: the message with which a leader normally tells its successor to start an election.
//! Voters ignore the lease in such an election. All followers choose the same successor, so the votes are not split.
//!
//! A lost leader may still run, if a firewall hides it from a majority. It then answers the keep-alives of its clients
//! until its lease ends. So each new leader adds a lease to the timeouts of the sessions that it takes over.
//!
//! If all nodes restart, no stream ends, and each follower begins with a whole lease. Only the leader knows that this
//! lease protects nothing. So a leader that has restarted sends the transfer itself. The transfer names its old term,
//! and so cannot depose a later leader.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join_all, try_join};
use openraft::RaftState;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::peer_server::PeerServiceDeps;
use super::{Lane, LinkError};
use crate::handle::Stopped;
use crate::rpc::{self, Kind, LeaderLoss, NodeName};
use crate::types::{NodeId, TypeConfig, Vote};

/// A leader that has restarted asks for its followers this many times in the interval of a heartbeat.
const CALLS_PER_HEARTBEAT: u32 = 8;

#[derive(Clone)]
pub(super) struct Succession {
    deps: Arc<PeerServiceDeps>,
    /// Tracks the open streams, and never sends a value. Each stream holds a receiver, so `streams.closed()` waits
    /// until all of them have ended.
    streams: watch::Sender<()>,
}

impl Succession {
    pub(super) fn new(deps: Arc<PeerServiceDeps>) -> Self {
        Self { deps, streams: watch::Sender::new(()) }
    }

    /// Watches a stream of entries from `leader`. Drop the result when the stream ends. This node then tries to replace
    /// the leader at once, and as a fallback again when the lease is over.
    pub(super) fn watch_stream(&self, leader: NodeId) -> oneshot::Sender<()> {
        let (open, ended) = oneshot::channel();
        let this = self.clone();
        let stream = self.streams.subscribe();
        let _detached = self.deps.driver.task(async move {
            let _ = ended.await;
            drop(stream);
            // An error means that consensus has stopped.
            let _ = try_join(this.elect_at_once(leader), this.elect_after_lease(leader)).await;
        });
        open
    }

    /// Finds out if this node has lost its leader. `is_gone` is true if the leader cannot be reached, this node is a
    /// voter, and its vote has not changed during the check.
    pub(super) async fn leader_loss(&self) -> Result<LeaderLoss, Stopped> {
        let before = self.own_state().await?;
        let leader = before.vote.leader_id.voted_for;
        let own = self.deps.local_node.name().node;
        // This node has no leader to lose if it leads itself, or if its candidate has not won the election. openraft
        // calls a vote `committed` once the candidate has won.
        if !before.vote.committed || leader == own {
            return Ok(before);
        }
        let is_unreachable = self.is_unreachable(leader).await;
        // Read the state again, because more entries may have arrived before the streams ended.
        let now = self.own_state().await?;
        let is_voter = self.deps.consensus.membership().voters.newest().contains(&own);
        let is_gone = is_unreachable && is_voter && now.vote == before.vote;
        Ok(LeaderLoss { is_gone, ..now })
    }

    /// Returns true if, within half a lease, all streams end and a call to `leader` then fails. A leader that is only
    /// silent may be slow, and keeps its lease.
    async fn is_unreachable(&self, leader: NodeId) -> bool {
        let probe = async {
            self.streams.closed().await;
            // Any call would do. `Introduce` changes nothing on the leader.
            self.call(leader, Kind::Introduce, &[]).await
        };
        let Ok(answer) = timeout(self.deps.timing.lease() / 2, probe).await else { return false };
        matches!(answer, Some(Err(LinkError::Unreachable { .. } | LinkError::Broken { .. })))
    }

    /// Returns this node's vote, its last entry, and whether it is *fit* to lead: its disk has room, and it is
    /// neither drained nor ill. `is_gone` is always false.
    async fn own_state(&self) -> Result<LeaderLoss, Stopped> {
        let is_fit = !self.deps.avoids_leading() && !self.deps.reserve.is_low();
        let read = move |state: &RaftState<TypeConfig>| {
            let vote = *state.vote_ref();
            let last_log_id = state.log_ids.last().copied();
            LeaderLoss { vote, last_log_id, is_gone: false, is_fit }
        };
        self.deps.consensus.raft().with_raft_state(read).await.map_err(|_| Stopped)
    }

    /// Transfers leadership to the voter with the newest log, if a majority has lost `leader`.
    async fn elect_at_once(&self, leader: NodeId) -> Result<(), Stopped> {
        let own = self.deps.local_node.name().node;
        let loss = self.leader_loss().await?;
        if !loss.is_gone || !follows(&loss.vote, leader) {
            return Ok(());
        }
        let voters = self.deps.consensus.membership().voters;
        let Some(mut losses) = self.ask_followers(voters.all(), loss.vote).await else {
            return Ok(());
        };
        losses.insert(own, loss);
        losses.retain(|_, other| other.is_gone);
        if !voters.is_quorum(|node| losses.contains_key(node)) {
            return Ok(());
        }
        let successor = best_successor(&losses).unwrap_or(own);
        tracing::info!(leader, successor, "a majority has lost the leader");
        self.send_transfer(loss.vote, own, successor).await;
        Ok(())
    }

    /// Transfers leadership to a follower, if this node was the leader when it stopped. The followers may start later,
    /// so it tries for as long as they would wait anyway.
    pub(super) async fn hand_over_after_restart(self) {
        let PeerServiceDeps { local_node, log, driver, timing, .. } = &*self.deps;
        let own = local_node.name().node;
        let Some(stored) = log.vote().filter(|vote| vote.is_committed && vote.node == own) else {
            return;
        };
        let vote = Vote::new_committed(stored.term, own);
        let give_up_at = driver.now() + timing.election_max;
        while log.vote() == Some(stored) && driver.now() < give_up_at {
            if let Some(successor) = self.electable_follower(vote).await {
                tracing::info!(successor, "this node has restarted, and hands over its leadership");
                return self.send_transfer(vote, own, successor).await;
            }
            driver.sleep(timing.heartbeat / CALLS_PER_HEARTBEAT).await;
        }
    }

    /// Returns the best successor among the voters that still follow this node, if it is fit and a majority would vote for it.
    /// openraft accepts no transfer from a restarted leader to itself.
    async fn electable_follower(&self, vote: Vote) -> Option<NodeId> {
        let own = self.deps.local_node.name().node;
        let voters = self.deps.consensus.membership().voters;
        let followers = self.ask_followers(voters.newest(), vote).await?;
        let successor = best_successor(&followers).filter(|node| followers[node].is_fit)?;
        let would_vote =
            self.own_state().await.ok()?.last_log_id <= followers[&successor].last_log_id;
        let agrees = |node: &NodeId| followers.contains_key(node) || (*node == own && would_vote);
        if voters.is_quorum(agrees) { Some(successor) } else { None }
    }

    /// Tells `successor` to replace the leader of `vote`. Several followers may send this transfer. The first one
    /// changes the successor's vote, so it ignores the rest.
    async fn send_transfer(&self, vote: Vote, own: NodeId, successor: NodeId) {
        if successor == own {
            let transfer = TransferLeaderRequest::new(vote, own, None);
            let _ = self.deps.consensus.raft().handle_transfer_leader(transfer).await;
        } else {
            // Tell only the successor. openraft would make any other voter that gets the transfer ignore the lease for
            // the rest of the term. If the leader has survived, a single follower could then depose it.
            let transfer = rpc::encode_transfer(&vote, successor, None);
            self.call(successor, Kind::Transfer, &transfer).await;
        }
    }

    /// Asks the other `voters` whether they have lost the leader of `vote`. Returns the answers of those that follow
    /// this leader, in the same term. Returns `None` if an election may have begun, which a transfer would disturb.
    async fn ask_followers(
        &self,
        voters: BTreeSet<NodeId>,
        vote: Vote,
    ) -> Option<BTreeMap<NodeId, LeaderLoss>> {
        let own = self.deps.local_node.name().node;
        let leader = vote.leader_id.voted_for;
        let others = voters.into_iter().filter(|node| ![own, leader].contains(node));
        let asking = join_all(others.map(|node| async move {
            let answer = self.call(node, Kind::LeaderLoss, &[]).await?.ok()?;
            Some((node, LeaderLoss::decode(&answer).ok()?))
        }));
        // A silent voter may already be a candidate that is writing its vote to disk.
        let answers = timeout(self.deps.timing.lease() / 2, asking).await.ok()?;
        if answers.iter().flatten().any(|(_, other)| other.vote > vote) {
            return None;
        }
        Some(answers.into_iter().flatten().filter(|(_, other)| other.vote == vote).collect())
    }

    /// Starts an election as soon as the lease of `leader` is over, in case `elect_at_once` has given up. Nothing
    /// happens if this node or a majority still hears a leader.
    async fn elect_after_lease(&self, leader: NodeId) -> Result<(), Stopped> {
        let PeerServiceDeps { consensus, local_node, driver, timing, .. } = &*self.deps;
        // Candidates at the same time would split the votes. So the voters begin in the order of their ids, one
        // heartbeat apart.
        let voters = consensus.membership().voters.all();
        let own = local_node.name().node;
        let rank = voters.range(..own).filter(|node| **node != leader).count() as u32;
        // The lease begins shortly after the last append has arrived.
        let margin = timing.heartbeat / 4;
        driver.sleep(timing.lease() + margin + timing.heartbeat * rank).await;
        // This node may have voted for another candidate, and must give it time to win.
        let state = self.own_state().await?;
        if follows(&state.vote, leader) && state.is_fit {
            // A pre-vote first asks if this node could win, without raising the term and disturbing a living leader.
            let with_pre_vote = true;
            consensus.raft().trigger().elect(with_pre_vote).await.map_err(|_| Stopped)?;
        }
        Ok(())
    }

    /// Calls `node` at its newest address. Returns `None` if it is not a member.
    async fn call(
        &self,
        node: NodeId,
        kind: Kind,
        body: &[u8],
    ) -> Option<Result<Bytes, LinkError>> {
        let PeerServiceDeps { consensus, local_node, announced, transport, .. } = &*self.deps;
        let member = announced.newest(node, consensus.members().get(&node)?);
        let to = NodeName { node, incarnation: member.incarnation };
        let frame = local_node.envelope(to, kind).encode(body);
        Some(transport.link(node, &member).call(Lane::Control, frame).await)
    }
}

/// The newest log wins. Among equal logs, a node that is fit to lead wins, and then the lowest id.
fn best_successor(losses: &BTreeMap<NodeId, LeaderLoss>) -> Option<NodeId> {
    let (node, _) = losses
        .iter()
        .max_by_key(|(node, voter)| (voter.last_log_id, voter.is_fit, Reverse(**node)))?;
    Some(*node)
}

/// Returns true if `vote` says that `leader` has won its election.
fn follows(vote: &Vote, leader: NodeId) -> bool {
    vote.committed && vote.leader_id.voted_for == leader
}
