//! The interface of consensus for the rest of the node. It has no types of openraft.
//!
//! [`Consensus`] proposes entries, confirms reads, and reports on the leader and the members. This file also has
//! [`NodeFailure`], which records why a node must stop, and [`PeerReports`], with the clocks and disks of the others.
//!
//! Most entries come from the gateway. It gives each entry its time, and reads from the result which timers the module
//! has set, and which requests it sends to clients. Changes of the limits, the feature levels and the membership plan
//! run no module and need no time. So they bypass the gateway with [`Consensus::propose_operation`], which also works
//! while the gateway does not serve.
//!
//! openraft calls its current state, such as the role and the members, its *metrics*. Many methods here read them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ReadPolicy;
use parking_lot::Mutex;
use quorate_core::apply::EntryResult;
use quorate_core::entry::{Entry, Operation};
use quorate_core::state::Fault;
use quorate_core::{levels, query};
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::state::StateStore;
use tokio::sync::{oneshot, watch};

use super::machine::StateMachineAdapter;
use super::membership::{MembershipError, Voters};
use super::timing::Timing;
use super::types::{AppliedEntry, EntryBytes, Member, NodeId, TypeConfig, Vote};

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachineAdapter>;

/// A handle of this node's consensus. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    raft: Raft,
    driver: Driver,
    timing: Timing,
    state: StateStore,
    leadership: watch::Receiver<Leadership>,
    failure: Arc<NodeFailure>,
    reports: PeerReports,
    last_appends: LastAppends,
    /// The addresses of this node. [`Self::members`] shows them while Raft's membership lacks them, as it does at the
    /// start of a restored cluster.
    own_addresses: Arc<Member>,
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus")
            .field("leadership", &*self.leadership.borrow())
            .finish_non_exhaustive()
    }
}

/// The leader that this node has heard of last. It may be gone: see [`Consensus::recent_leader`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term of the newest vote on disk. On a follower, `leader` may already be from a later term.
    pub term: u64,
    pub is_leader: bool,
    pub leader: Option<NodeId>,
}

/// An encoded entry for the log.
#[derive(Debug)]
pub struct Proposal {
    bytes: Bytes,
    /// The feature level of `core` that the entry needs. The cluster reaches a level once all members support it.
    level: u32,
}

impl Proposal {
    pub fn new(entry: &Entry) -> Self {
        Self { bytes: entry.encode().into(), level: entry.level() }
    }
}

/// The reason why an entry was not applied here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The entry was never in the log. This node does not lead, or is not sure of it.
    #[error("this node does not lead")]
    NotLeader,
    /// The entry was not applied here. It may still take effect, because another node may have it in its
    /// log.
    #[error("the entry was discarded, or its outcome is unknown")]
    Discarded,
    /// The entry was never in the log, because a member may not know one of its operations.
    #[error(
        "this needs core level {needed}, but the cluster is at level {current}: upgrade all nodes"
    )]
    Level { needed: u32, current: u32 },
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// This node does not lead, or does not serve as the leader yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotLeader {
    /// The other node that leads, if it is known.
    pub leader: Option<NodeId>,
    /// The admin address of that node.
    pub admin: Option<String>,
}

impl std::error::Error for NotLeader {}

impl fmt::Display for NotLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.leader {
            Some(leader) => write!(f, "this node is not the leader; node {leader} is"),
            None => f.write_str(
                "no majority confirms that this node leads, and it knows no other leader",
            ),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("consensus has stopped on this node")]
pub struct Stopped;

/// The node does not lead, or no majority answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node cannot confirm that it leads")]
pub struct NotConfirmed;

/// The first failure of this node. After a failure, a node neither applies entries nor serves
/// clients.
#[derive(Debug, Default)]
pub struct NodeFailure {
    first: watch::Sender<Option<Fault>>,
    /// True once the failed node has tried to transfer leadership.
    is_ready_to_exit: watch::Sender<bool>,
}

impl NodeFailure {
    /// Logs a failure, and keeps it if it is the first one.
    pub fn set(&self, fault: Fault) {
        tracing::error!(%fault, "this node has failed");
        self.first.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(fault);
            is_first
        });
    }

    /// Releases the callers of `ready_to_exit`. The node's maintenance task calls this after it has tried to transfer
    /// leadership, whether or not another node took over.
    pub fn set_ready_to_exit(&self) {
        self.is_ready_to_exit.send_replace(true);
    }

    /// Waits until this node has failed, and has tried to transfer leadership. Cancel-safe.
    pub async fn ready_to_exit(&self) -> Fault {
        let fault = self.wait().await;
        // The sender cannot be gone: `self` owns it.
        let _ = self.is_ready_to_exit.subscribe().wait_for(|is_ready| *is_ready).await;
        fault
    }

    pub fn get(&self) -> Option<Fault> {
        self.first.borrow().clone()
    }

    /// Waits for the first failure. Cancel-safe.
    pub async fn wait(&self) -> Fault {
        let mut first = self.first.subscribe();
        loop {
            if let Some(fault) = first.borrow_and_update().clone() {
                return fault;
            }
            // This never happens, because `self` owns the sender.
            if first.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Information that a member sends with its answer to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerReport {
    /// Wall clock in microseconds since the Unix epoch.
    pub wall_us: u64,
    /// The disk has room for more data.
    pub has_room: bool,
    /// The node should not lead, because an operator has said so, or because it is [ill](crate::network::giving_way).
    pub is_drained: bool,
}

/// The last report of each member. Clones share the reports.
#[derive(Debug, Clone, Default)]
pub struct PeerReports(Arc<Mutex<BTreeMap<NodeId, (PeerReport, Instant)>>>);

/// A report is ignored once it is this many times as old as [`Timing::silence_max`].
const REPORT_SILENCES_MAX: u32 = 5;

impl PeerReports {
    /// Stores a report that arrived at `at`.
    pub fn heard(&self, node: NodeId, report: PeerReport, at: Instant) {
        let mut reports = self.0.lock();
        reports.insert(node, (report, at));
    }

    /// Returns the last report, with its `wall_us` advanced to `now`. Returns `None` if the report is too old.
    fn recent(&self, node: NodeId, now: Instant, timing: &Timing) -> Option<PeerReport> {
        let reports = self.0.lock();
        let (report, at) = *reports.get(&node)?;
        let age = now.saturating_duration_since(at);
        let wall_us = report.wall_us + age.as_micros() as u64;
        (age <= timing.silence_max() * REPORT_SILENCES_MAX)
            .then_some(PeerReport { wall_us, ..report })
    }
}

/// The last append or heartbeat from each node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastAppends(Arc<Mutex<BTreeMap<NodeId, LastAppend>>>);

#[derive(Debug, Clone, Copy)]
struct LastAppend {
    term: u64,
    at: Instant,
}

impl LastAppends {
    pub(crate) fn arrived(&self, from: NodeId, term: u64, at: Instant) {
        self.0.lock().insert(from, LastAppend { term, at });
    }

    fn last_from(&self, node: NodeId) -> Option<Instant> {
        self.0.lock().get(&node).map(|append| append.at)
    }

    fn has_term_after(&self, term: u64) -> bool {
        self.0.lock().values().any(|append| append.term > term)
    }
}

impl Consensus {
    pub(crate) fn new(
        raft: Raft,
        driver: Driver,
        timing: Timing,
        state: StateStore,
        failure: Arc<NodeFailure>,
        reports: PeerReports,
        own_addresses: Arc<Member>,
    ) -> Self {
        // A task copies each change of the leadership from openraft to `leadership`. It watches only `server_metrics`,
        // because the full metrics change with each entry, and would wake it each time.
        let mut metrics = raft.server_metrics();
        let (sender, leadership) = watch::channel(leadership_of(&metrics));
        driver.task(async move {
            while metrics.changed().await.is_ok() {
                let current = leadership_of(&metrics);
                sender.send_if_modified(|known| {
                    let previous = std::mem::replace(known, current);
                    previous != current
                });
            }
        });
        let last_appends = LastAppends::default();
        Self {
            raft,
            driver,
            timing,
            state,
            leadership,
            failure,
            reports,
            last_appends,
            own_addresses,
        }
    }

    /// Appends an entry to the log. The order of the calls is the order in the log. The returned
    /// future completes when the entry is applied here, or when this node cannot learn its outcome.
    ///
    /// # Errors
    /// If consensus is not running, or the entry needs a higher level. The entry is in no log then.
    pub async fn submit(
        &self,
        proposal: Proposal,
    ) -> Result<BoxFuture<'static, Result<AppliedEntry, ProposeError>>, ProposeError> {
        self.check_level(proposal.level)?;
        let (responder, completed) = ProgressResponder::complete_only();
        let entry = EntryBytes(proposal.bytes);
        // `ff` is "fire and forget": the call only queues the entry, and its result arrives at `completed`.
        self.raft.client_write_ff(entry, Some(responder)).await.map_err(|_| Stopped)?;
        Ok(Box::pin(async move {
            match completed.await {
                Ok(Ok(response)) => response.data.0.ok_or(ProposeError::Discarded),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
                Ok(Err(_)) | Err(_) => Err(ProposeError::Discarded),
            }
        }))
    }

    /// Checks the level of the applied state. Levels never fall, so the result holds for a new entry, too.
    fn check_level(&self, needed: u32) -> Result<(), ProposeError> {
        // Every cluster has the first level, so the state need not be read.
        if needed == levels::FIRST {
            return Ok(());
        }
        match query::levels(&*self.state.view()) {
            Ok(current) if current.core >= needed => Ok(()),
            Ok(current) => Err(ProposeError::Level { needed, current: current.core }),
            Err(fault) => {
                self.fail(fault);
                Err(Stopped.into())
            }
        }
    }

    /// Proposes an operation that the node itself needs, and waits until it is applied here.
    ///
    /// The entry has the time 0, so it does not set the *replicated clock*, the time that `core` and the module see.
    /// That is left to the gateway, which knows the clocks of a majority.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_operation(
        &self,
        operation: Operation,
    ) -> Result<Arc<EntryResult>, ProposeError> {
        self.propose_operations(0, vec![operation]).await
    }

    /// Proposes an entry with several operations, as [`Self::propose_operation`] does.
    ///
    /// `time_us` sets the replicated clock. Only the first entries of a cluster may do that, because no session exists
    /// yet that a wrong time could expire. Other callers pass 0, or the time of an earlier entry.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_operations(
        &self,
        time_us: u64,
        operations: Vec<Operation>,
    ) -> Result<Arc<EntryResult>, ProposeError> {
        let entry = Entry { time_us, seed: self.driver.random(), operations };
        self.submit(Proposal::new(&entry)).await?.await.map(|entry| entry.applied)
    }

    /// Confirms that this node may answer a query (ReadIndex; Raft dissertation, section 6.4).
    /// Returns when a majority has confirmed that this node still led after the call, and when this
    /// node has applied everything that was committed before the call. Cancel-safe.
    ///
    /// # Errors
    /// [`NotConfirmed`], also if this node loses its leadership meanwhile.
    pub async fn read_index(&self) -> Result<(), NotConfirmed> {
        let mut leadership = self.leadership.clone();
        let term = leadership.borrow_and_update().term;
        let deposed = leadership.wait_for(|current| !current.is_leader || current.term != term);
        tokio::select! {
            read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex) => match read {
                Ok(confirmed) => {
                    debug_assert!(
                        self.state.applied().is_some_and(|applied| {
                            applied.index >= confirmed.index() && applied.term >= term
                        }),
                        "a confirmed leader has applied all entries that were committed before"
                    );
                    Ok(())
                }
                Err(RaftError::APIError(_) | RaftError::Fatal(_)) => Err(NotConfirmed),
            },
            _ = deposed => Err(NotConfirmed),
        }
    }

    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// Returns true if this node leads in `term`, and has heard of no later leader. [`Self::leadership`] alone does not
    /// tell, because it stays the same for as long as openraft waits for the disk.
    pub fn still_leads(&self, term: u64) -> bool {
        let leadership = self.leadership();
        leadership.is_leader && leadership.term == term && !self.last_appends.has_term_after(term)
    }

    /// The error for a request that only the leader can serve.
    pub fn not_leader(&self) -> NotLeader {
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|_| !leadership.is_leader);
        let members = self.members();
        let member = leader.and_then(|leader| members.get(&leader));
        NotLeader { leader, admin: member.map(|member| member.admin.clone()) }
    }

    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns all members, voters and learners.
    pub fn members(&self) -> BTreeMap<NodeId, Member> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let with_addresses = |(id, member): (&NodeId, &Member)| {
            // The first node of a restored cluster stores its addresses only after it has begun to lead.
            let lacks_addresses = *id == metrics.id && member.raft.is_empty();
            let known = if lacks_addresses { &self.own_addresses } else { member };
            (*id, Member { incarnation: member.incarnation, ..known.clone() })
        };
        metrics.membership_config.nodes().map(with_addresses).collect()
    }

    /// Like [`Self::members`], but always with the present addresses of this node. After a move, the membership has the
    /// old ones for a while, and another cluster may answer there.
    pub fn members_for_clients(&self) -> BTreeMap<NodeId, Member> {
        let own_id = self.raft.metrics().borrow_watched().id;
        let mut members = self.members();
        if let Some(own) = members.get_mut(&own_id) {
            *own = Member { incarnation: own.incarnation, ..Member::clone(&self.own_addresses) };
        }
        members
    }

    /// Returns the address at which a member serves clients.
    pub fn client_address(&self, node: NodeId) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Some(metrics.membership_config.get_node(&node)?.client.clone())
    }

    /// Returns true if this node leads, and a majority has acknowledged that less than `age_max`
    /// ago.
    pub fn is_quorum_fresh(&self, age_max: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            return false;
        }
        // If this node is the only voter, it is its own majority. Compare the id, and not just the number of voters: a
        // leader may have lost its vote, and then the only voter is a different node.
        if metrics.membership_config.voter_ids().eq([metrics.id]) {
            return true;
        }
        metrics.last_quorum_acked.is_some_and(|acked| openraft::Instant::elapsed(&*acked) < age_max)
    }

    /// Returns the leader, if there was a sign of it less than `age_max` ago.
    ///
    /// On the leader itself, the sign is an acknowledgement by a majority. On other nodes, it is an append or a
    /// heartbeat from the leader.
    pub fn recent_leader(&self, age_max: Duration) -> Option<NodeId> {
        let Leadership { is_leader, leader, .. } = self.leadership();
        if is_leader {
            return leader.filter(|_| self.is_quorum_fresh(age_max));
        }
        let heard_at = self.last_appends.last_from(leader?)?;
        leader.filter(|_| self.driver.now().saturating_duration_since(heard_at) < age_max)
    }

    /// Returns the newest vote of this node. The log and the metrics may still have an older one.
    pub(crate) async fn vote(&self) -> Result<Vote, Stopped> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(|_| Stopped)
    }

    pub(crate) fn last_appends(&self) -> &LastAppends {
        &self.last_appends
    }

    /// On the leader: sends heartbeats now, ahead of their interval.
    pub async fn send_heartbeats(&self) -> Result<(), Stopped> {
        self.raft.trigger().heartbeat().await.map_err(|_| Stopped)
    }

    /// On the leader: returns the members that have answered a call that was sent less than `age_max` ago.
    pub fn answering(&self, age_max: Duration) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let recent = metrics.heartbeat.iter().flatten().filter(|(_, at)| {
            at.as_ref().is_some_and(|at| openraft::Instant::elapsed(&**at) < age_max)
        });
        recent.map(|(node, _)| *node).collect()
    }

    /// Returns the known wall clocks of the voters, or `None` if these are not a majority. `own_us` is the clock of
    /// this node. The others come from recent [`PeerReport`]s.
    pub fn quorum_clocks_us(&self, own_us: u64) -> Option<Vec<u64>> {
        let now = self.driver.now();
        let (own, voters) = self.own_id_and_voters();
        let clock = |node: &NodeId| {
            if *node == own {
                Some(own_us)
            } else {
                self.reports.recent(*node, now, &self.timing).map(|report| report.wall_us)
            }
        };
        let knows_majority = voters.is_quorum(|node| clock(node).is_some());
        // During a change of the voters, a majority of both the old and the new ones must be known, but only the clocks
        // of the new ones are returned.
        knows_majority.then(|| voters.newest().iter().filter_map(clock).collect())
    }

    /// Returns the last reports of the other voters. Those without a recent report are missing.
    pub fn voter_reports(&self) -> BTreeMap<NodeId, PeerReport> {
        let now = self.driver.now();
        let (own, voters) = self.own_id_and_voters();
        let others = voters.all().into_iter().filter(|node| *node != own);
        others
            .filter_map(|node| Some((node, self.reports.recent(node, now, &self.timing)?)))
            .collect()
    }

    /// Returns true if the voters with room on their disks are not a quorum. This node, and any voter without a recent
    /// report, counts as having room.
    pub fn lacks_quorum_with_room(&self) -> bool {
        let reports = self.voter_reports();
        let lacks_room = |node: &NodeId| reports.get(node).is_some_and(|report| !report.has_room);
        if reports.is_empty() {
            return false;
        }
        let (_, voters) = self.own_id_and_voters();
        !voters.is_quorum(|node| !lacks_room(node))
    }

    fn own_id_and_voters(&self) -> (NodeId, Voters) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.id, Voters::new(metrics.membership_config.get_joint_config().clone()))
    }

    /// Returns the error after which openraft has stopped by itself.
    pub fn fatal(&self) -> Option<Fault> {
        // After a panic, openraft only drops its channels. In every other case, it first publishes why it has ended.
        let has_ended = self.leadership.has_changed().is_err();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match &metrics.running_state {
            Ok(()) if has_ended => Some(Fault::new("consensus has panicked")),
            Err(openraft::errors::Fatal::Stopped) | Ok(()) => None,
            Err(fatal) => Some(Fault::new(format!("consensus has ended: {fatal}"))),
        }
    }

    /// Returns the index of the last entry in openraft's newest snapshot. The log may be purged up
    /// to there.
    pub fn snapshot_index(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.snapshot.as_ref().map(|id| id.index)
    }

    /// Requests a snapshot of the flushed state. [`Self::snapshot_index`] shows when it exists.
    pub async fn build_snapshot(&self) -> Result<(), Stopped> {
        self.raft.trigger().snapshot().await.map_err(|_| Stopped)
    }

    /// Requests a purge of the log, including the entry `up_to`, which must be in a snapshot.
    pub async fn purge_log(&self, up_to: u64) -> Result<(), Stopped> {
        self.raft.trigger().purge_log(up_to).await.map_err(|_| Stopped)
    }

    /// Begins to transfer leadership, and does not wait for the result. If `to` has not taken over after an
    /// election timeout, this node starts an election.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), Stopped> {
        self.raft.trigger().transfer_leader(to).await.map_err(|_| Stopped)
    }

    /// Allows this node to start elections when it misses a leader, or keeps it from that. It votes in either case.
    pub fn set_campaigning(&self, is_allowed: bool) {
        let config = self.raft.runtime_config();
        // Each call of `elect` wakes openraft.
        if config.is_elect_enabled() != is_allowed {
            config.elect(is_allowed);
        }
    }

    /// Forms a new cluster, in which all `members` vote.
    pub async fn initialize(
        &self,
        members: BTreeMap<NodeId, Member>,
    ) -> Result<(), MembershipError> {
        Ok(self.raft.initialize(members).await.map_err(Box::new)?)
    }

    /// Returns true if this node runs, and has a log or a vote.
    pub async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(false)
    }

    /// Reports that this node cannot read or write its files. It stops serving clients.
    pub fn fail(&self, fault: Fault) {
        self.failure.set(fault);
    }

    pub fn status(&self) -> Status {
        let answering = self.answering(self.timing.silence_max());
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Status {
            term: metrics.current_term,
            role: match metrics.state {
                openraft::ServerState::Leader => RaftRole::Leader,
                openraft::ServerState::Candidate => RaftRole::Candidate,
                openraft::ServerState::Learner => RaftRole::Learner,
                openraft::ServerState::Follower => RaftRole::Follower,
                openraft::ServerState::Shutdown => RaftRole::Stopped,
            },
            leader: metrics.current_leader,
            last_log_index: metrics.last_log_index,
            committed_index: metrics.local_committed.map(|id| id.index),
            applied_index: metrics.last_applied.map(|id| id.index),
            has_committed: metrics.state.is_leader()
                && metrics
                    .local_committed
                    .is_some_and(|id| id.leader_id.term == metrics.current_term),
            voters: Voters::new(metrics.membership_config.get_joint_config().clone()),
            answering,
            replicated: metrics.replication.as_ref().map_or_else(BTreeMap::new, |replication| {
                replication
                    .iter()
                    .map(|(node, matched)| (*node, matched.as_ref().map(|id| id.index)))
                    .collect()
            }),
        }
    }

    /// Stops consensus, and waits for that. Cancel-safe: consensus stops anyway.
    ///
    /// # Errors
    /// If it did not stop cleanly.
    pub async fn stop(&self) -> Result<(), Fault> {
        let raft = self.raft.clone();
        let (done, ended) = oneshot::channel();
        // Run the shutdown in its own task, so that the caller cannot cancel it. openraft would consider a cancelled
        // shutdown complete.
        let _detached = self.driver.task(async move {
            // The caller may have stopped waiting.
            let _ = done.send(raft.shutdown().await);
        });
        match ended.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(Fault::new(format!("stop consensus: {error}"))),
            Err(_) => Err(Fault::new("consensus did not stop cleanly")),
        }
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    Follower,
    Candidate,
    /// Has no vote, or is not part of a cluster yet.
    Learner,
    Stopped,
}

/// State of this node, as openraft reports it.
#[derive(Debug, Clone)]
pub struct Status {
    pub term: u64,
    pub role: RaftRole,
    /// The leader that this node has heard of last, however long ago.
    pub leader: Option<NodeId>,
    pub last_log_index: Option<u64>,
    pub committed_index: Option<u64>,
    pub applied_index: Option<u64>,
    /// This node leads, and has committed an entry in its term.
    pub has_committed: bool,
    pub voters: Voters,
    /// On the leader: the members that answered within [`Timing::silence_max`]. One of them may have died since.
    pub answering: BTreeSet<NodeId>,
    /// On the leader: the last entry that each member is known to have.
    pub replicated: BTreeMap<NodeId, Option<u64>>,
}

impl Status {
    /// Returns the number of entries that a member lacks, as far as this leader knows.
    pub fn missing_entries(&self, node: NodeId) -> u64 {
        let log_end = self.last_log_index.map_or(0, |last| last + 1);
        let matched = self.replicated.get(&node).copied().flatten();
        log_end.saturating_sub(matched.map_or(0, |matched| matched + 1))
    }
}

fn leadership_of(
    metrics: &impl WatchReceiver<MetricsWatch, openraft::metrics::RaftServerMetrics<TypeConfig>>,
) -> Leadership {
    let metrics = metrics.borrow_watched();
    Leadership {
        term: metrics.vote.leader_id.term,
        is_leader: metrics.state.is_leader(),
        leader: metrics.current_leader,
    }
}

/// The kind of channel through which openraft publishes its metrics.
type MetricsWatch = <super::runtime::Runtime as openraft::AsyncRuntime>::Watch;
