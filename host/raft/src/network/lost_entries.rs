//! Stops this node if its leader lacks an entry that this node knows to be committed.
//!
//! Raft rules that out, unless a voter has lost entries that it had acknowledged, for example with an older
//! copy of its disk. openraft assumes that committed entries match those of the leader, and does not compare them. It
//! would append the leader's entries to a different history, and the data of the nodes would differ.
//!
//! Usually the terms and indexes in the leader's messages show the loss. But the other nodes may have forgotten a whole
//! term, and have used its number again. So the guard also compares the content of entries that both logs have.
//!
//! If the leader has purged that part of its log, nothing is left to compare. This node then gets a snapshot, like every
//! node that is far behind.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::raft::AppendEntriesRequest;
use quorate_core::state::Fault;
use quorate_storage::{LogPosition, marker_file};

use super::Refused;
use super::peer_server::{PeerServiceDeps, refused};
use crate::encoding::{to_log_entry, to_position, to_raft_vote};
use crate::rpc::EntryHash;
use crate::types::{LogId, TypeConfig, Vote};

const REFUSAL: &str = "the cluster has lost entries that this node knows to be committed";

/// A file in the data directory that keeps the node from starting again after it has found a loss. Otherwise a snapshot
/// could replace the only copy of the entries.
pub const MARKER_FILE: &str = "entries-lost";

/// Returns the fault of a node whose committed entries the cluster has lost. `evidence` is the text of
/// [`MARKER_FILE`].
pub fn fault(evidence: &str) -> Fault {
    Fault::for_operator(format!(
        "the cluster has lost committed entries: {evidence}. Another node has probably started with an older \
         copy of its data directory. This node may have the only copy of acknowledged commands. To go on with \
         its data, stop all nodes and run `quorate repair quorum` here. To go on with the data of the others, \
         replace this node"
    ))
}

/// Checks each message of a leader before openraft sees it.
#[derive(Clone)]
pub(super) struct CommitGuard {
    deps: Arc<PeerServiceDeps>,
    has_found_loss: Arc<AtomicBool>,
}

/// A term and an index at which both this node and the leader have an entry. openraft takes the two for the same.
struct SharedEntry {
    position: LogPosition,
    has_same_content: bool,
}

impl CommitGuard {
    pub(super) fn new(deps: Arc<PeerServiceDeps>) -> Self {
        Self { deps, has_found_loss: Arc::default() }
    }

    /// `previous` is the entry before those of `append`. The leader describes it only at the start of a stream.
    pub(super) async fn check_append(
        &self,
        append: &AppendEntriesRequest<TypeConfig>,
        previous: Option<EntryHash>,
    ) -> Result<(), Refused> {
        let entries = append.entries.iter().map(|entry| entry.log_id);
        let log_ids = entries.chain(append.prev_log_id).chain(append.leader_commit);
        self.check(append.vote, log_ids).await?;

        let Some(shared) = self.newest_shared_entry(append, previous).await.map_err(refused)?
        else {
            return Ok(());
        };
        if shared.has_same_content
            || !is_current(append.vote, self.deps.consensus.vote().await.map_err(refused)?)
        {
            return Ok(());
        }
        let leader = append.vote.leader_id;
        Err(self.stop_node(format!(
            "node {} leads in term {}, but has a different entry {} of term {}",
            leader.voted_for, leader.term, shared.position.index, shared.position.term
        )))
    }

    /// Looks for the entries of `append` and for `previous` in this node's log. If the newest one that it has is the
    /// same, so are all before it.
    async fn newest_shared_entry(
        &self,
        append: &AppendEntriesRequest<TypeConfig>,
        previous: Option<EntryHash>,
    ) -> io::Result<Option<SharedEntry>> {
        let own_end = self.deps.log.bounds().end;
        let repeated = append.entries.partition_point(|entry| entry.log_id.index < own_end);
        for entry in append.entries[..repeated].iter().rev() {
            let of_leader = EntryHash::of(&to_log_entry(entry.clone()));
            if let Some(shared) = self.find(of_leader).await? {
                return Ok(Some(shared));
            }
        }
        self.find(previous).await
    }

    async fn find(&self, of_leader: Option<EntryHash>) -> io::Result<Option<SharedEntry>> {
        let Some(of_leader) = of_leader else { return Ok(None) };
        let position = of_leader.position;
        let own = EntryHash::read(&self.deps.log, position).await?;
        Ok(own.map(|own| SharedEntry { position, has_same_content: own == of_leader }))
    }

    /// Refuses a message of a leader, and fails this node, if the leader's log lacks a committed entry.
    ///
    /// `leader` is the leader's vote, which has its id and its term. `log_ids` are the entries that the message
    /// mentions. This function is not `async`, so that the future need not keep that iterator.
    pub(super) fn check(
        &self,
        leader: Vote,
        mut log_ids: impl Iterator<Item = LogId>,
    ) -> impl Future<Output = Result<(), Refused>> {
        let PeerServiceDeps { log, state, .. } = &*self.deps;
        let committed = log.committed().max(state.applied());
        let has_other_log = committed.is_some_and(|committed| {
            log_ids.any(|log_id| !fit_in_one_log(to_position(log_id), committed))
        });
        self.judge(leader, committed, has_other_log)
    }

    /// Refuses the message if it shows that committed entries are lost, or if an earlier message did. The first such
    /// message also stops this node. `has_other_log` says that the leader's log cannot contain the `committed` entry.
    async fn judge(
        &self,
        leader: Vote,
        committed: Option<LogPosition>,
        has_other_log: bool,
    ) -> Result<(), Refused> {
        if self.has_found_loss.load(Ordering::Relaxed) {
            return Err(refused(REFUSAL));
        }
        // A node that knows of no committed entry cannot find a loss.
        let Some(committed) = committed else { return Ok(()) };
        let shows_loss = |own_vote: Vote| {
            (is_current(leader, own_vote) && has_other_log)
                || is_second_leader(leader, own_vote, committed)
        };
        // Check the vote on disk first, which is quick to read. It may be out of date, so confirm a loss with openraft.
        let saved = self.deps.log.vote().map(to_raft_vote);
        if !saved.is_some_and(shows_loss) {
            return Ok(());
        }
        if !shows_loss(self.deps.consensus.vote().await.map_err(refused)?) {
            return Ok(());
        }
        Err(self.stop_node(format!(
            "node {} leads in term {}, but lacks entry {} of term {}",
            leader.leader_id.voted_for, leader.leader_id.term, committed.index, committed.term
        )))
    }

    /// Writes the marker, and then fails the node, unless an earlier call has. This continues if the connection of the
    /// leader breaks. Returns the answer for the leader.
    fn stop_node(&self, evidence: String) -> Refused {
        if self.has_found_loss.swap(true, Ordering::Relaxed) {
            return refused(REFUSAL);
        }
        let deps = Arc::clone(&self.deps);
        let _detached = self.deps.driver.task(async move {
            let fault = fault(&evidence);
            let disk = Arc::clone(&deps.disk);
            let mark = move || marker_file::write(&*disk, MARKER_FILE, &evidence);
            if let Err(error) = deps.driver.blocking(mark).await {
                tracing::error!(%error, "cannot mark the data directory");
            }
            deps.consensus.fail(fault);
        });
        refused(REFUSAL)
    }
}

/// A leader of an earlier term must not stop this node, whatever its log has. openraft refuses that leader.
fn is_current(leader: Vote, own: Vote) -> bool {
    leader.leader_id.term >= own.leader_id.term
}

/// Returns true if one log can have both entries: it has one entry at each index, and its terms never fall.
fn fit_in_one_log(entry: LogPosition, other: LogPosition) -> bool {
    match entry.index.cmp(&other.index) {
        std::cmp::Ordering::Less => entry.term <= other.term,
        std::cmp::Ordering::Equal => entry.term == other.term,
        std::cmp::Ordering::Greater => entry.term >= other.term,
    }
}

/// Returns true if the `committed` entry is from the term of `leader`, but this node follows a different node in that
/// term. A voter has then forgotten its vote, and the two leaders have given the same log ids to different entries.
fn is_second_leader(leader: Vote, own: Vote, committed: LogPosition) -> bool {
    let term = leader.leader_id.term;
    let is_same_term = committed.term == term && own.leader_id.term == term;
    is_same_term && own.leader_id.voted_for != leader.leader_id.voted_for
}
