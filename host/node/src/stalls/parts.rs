//! The parts of a node at which work can wait, and the counters that show whether they move.

use std::fmt;
use std::sync::atomic::Ordering;

use quorate_gateway::GatewayProgress;
use quorate_raft::RaftRole;
use quorate_raft::machine::ApplyStatus;

use crate::context::NodeContext;
use crate::data_dir::{LOG_FILE, STATE_FILE};

/// A part can wait for those before it, but never for a later one. So the first stalled part is the cause of a stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// The log thread, with `raft.redb` and `raft.end`.
    Log,
    /// The flush thread, with `state.redb`.
    Flush,
    /// A compilation that log entries wait for. Stands for `Apply`, `Snapshot` and `CatchUp` while it runs.
    Compilation,
    /// The apply thread.
    Apply,
    /// The gateway's task.
    Gateway,
    /// The threads that run the gateway's queries.
    Queries,
    /// The way from an applied entry to its responses.
    Responses,
    /// The leader's heartbeats, and their answers.
    Heartbeats,
    /// Large commands on their way to the leader.
    Arrival,
    /// The leader's entries on their way to a majority.
    Replication,
    /// A snapshot on its way to this follower, and into its new state file. Stands for `CatchUp` meanwhile.
    Snapshot,
    /// The entries on their way to this follower.
    CatchUp,
}

impl Part {
    /// Returns true for the part of an [`Activity`].
    pub(super) fn is_activity(self) -> bool {
        matches!(self, Self::Compilation | Self::Snapshot)
    }

    /// Returns true if a follower depends on its leader to move here.
    pub(super) fn waits_for_leader(self) -> bool {
        matches!(self, Self::Snapshot | Self::CatchUp)
    }
}

/// Long work during which a node applies no entry, although nothing is wrong with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Compiling,
    ReceivingSnapshot,
}

impl Activity {
    pub(super) fn of(apply_status: &ApplyStatus) -> Option<Self> {
        let activities = apply_status.activities();
        if activities.is_compiling() {
            return Some(Self::Compiling);
        }
        let is_receiving = activities.snapshot_steps().is_some() && lacks_entries(apply_status);
        if is_receiving { Some(Self::ReceivingSnapshot) } else { None }
    }

    pub(super) fn part(self) -> Part {
        match self {
            Self::Compiling => Part::Compilation,
            Self::ReceivingSnapshot => Part::Snapshot,
        }
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Compiling => "the node is compiling a module",
            Self::ReceivingSnapshot => "the node is receiving a snapshot",
        })
    }
}

/// Returns true if a leader has committed entries that this node has not applied.
fn lacks_entries(apply_status: &ApplyStatus) -> bool {
    let applied = *apply_status.applied().borrow();
    apply_status.leader_commit().is_some_and(|leader_commit| applied < leader_commit)
}

/// A part at which work waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waiting {
    pub(super) part: Part,
    /// Changes whenever the part moves.
    pub(super) counter: u64,
    /// Clients wait for this work. Otherwise the node can do without the part for some time.
    pub(super) holds_up_commands: bool,
}

/// Returns the parts at which work waits now.
pub(super) fn waiting_parts(node: &NodeContext, gateway: GatewayProgress) -> Vec<Waiting> {
    let mut parts = Vec::new();
    let mut add = |part, counter: Option<u64>, holds_up_commands| {
        parts.extend(counter.map(|counter| Waiting { part, counter, holds_up_commands }));
    };
    let raft = node.consensus.status();
    let applied = *node.apply_status.applied().borrow();
    let committed = raft.committed_index.unwrap_or(0);
    let last = raft.last_log_index.unwrap_or(0);
    let activity = Activity::of(&node.apply_status);

    // The followers can commit without the leader's log. If commands do wait for it, a later part shows that.
    add(Part::Log, node.log.waits_after(), false);
    let flush_steps = node.state.flush_waits_after();
    let needs_flush = node.state.is_at_capacity();
    add(Part::Flush, flush_steps, needs_flush);
    if activity == Some(Activity::Compiling) {
        add(Part::Compilation, Some(applied), true);
    } else if applied < committed {
        // The apply thread may be waiting for a long flush, which moves.
        let awaited_steps = if needs_flush { flush_steps.unwrap_or(0) } else { 0 };
        add(Part::Apply, Some(applied + awaited_steps), true);
    }
    add(Part::Gateway, Some(gateway.ticks), true);
    add(Part::Queries, gateway.queries_wait_after, gateway.has_queued_queries);
    if applied >= last {
        add(Part::Responses, gateway.entries_wait_after, true);
    }

    if raft.role != RaftRole::Leader {
        if activity == Some(Activity::ReceivingSnapshot) {
            add(Part::Snapshot, node.apply_status.activities().snapshot_steps(), true);
        } else if activity.is_none() && lacks_entries(&node.apply_status) {
            add(Part::CatchUp, Some(applied), true);
        }
        return parts;
    }
    // Without recent answers from a majority, a leader refuses all commands.
    if !node.consensus.is_quorum_fresh(node.settings.timing.lease()) {
        add(Part::Heartbeats, Some(raft.term), true);
        // The waits below begin only once a majority answers, so they never include a pause of the followers.
        return parts;
    }
    if node.stalls.misses_large_packets.load(Ordering::Relaxed) {
        add(Part::Arrival, Some(raft.term), true);
    }
    if committed < last {
        // A voter that catches up moves too, although it commits nothing yet.
        let voters = raft.replicated.iter().filter(|(node, _)| raft.voters.contains(**node));
        let others = voters.filter(|(voter, _)| **voter != node.id());
        let replicated: u64 = others.filter_map(|(_, matched)| *matched).sum();
        add(Part::Replication, Some(committed + replicated), true);
    }
    parts
}

/// Says what has not happened. The duration follows.
impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => write!(f, "no write to {LOG_FILE} has ended"),
            Self::Flush => write!(f, "the flush to {STATE_FILE} has not moved"),
            Self::Compilation => f.write_str("the compilation of a module has not ended"),
            Self::Apply => f.write_str("the node has committed entries, and has applied none"),
            Self::Gateway => f.write_str("the task that serves clients has not run"),
            Self::Queries => f.write_str("no running query has ended"),
            Self::Responses => f.write_str("applied commands have not been answered"),
            Self::Heartbeats => f.write_str("no majority has answered the heartbeats"),
            Self::Arrival => f.write_str("large packets of the other nodes have not arrived"),
            Self::Replication => {
                f.write_str("commands wait, but no majority has acknowledged a new entry")
            }
            Self::Snapshot => f.write_str("the transfer of a snapshot has not moved"),
            Self::CatchUp => f.write_str("the node lacks committed entries, and has applied none"),
        }
    }
}
