//! Invariants that the simulation checks on all running nodes.
//!
//! [`Invariants::watch`] starts tasks on each node, which pass what they see to the checks in these files. A violation
//! goes into the trace, the list of events of the run. `id` is always the id of a node.
//!
//! | file | invariant | section of the Raft paper |
//! |---|---|---|
//! | `election_safety` | a term has at most one leader | 5.2 |
//! | `votes` | terms and votes never go back | 5.1 |
//! | `log_matching` | logs with the same entry are equal up to it | 5.3 |
//! | `leader_completeness` | a leader has all entries that were committed in earlier terms | 5.4 |
//! | `committed` | all nodes commit the same entry at an index | 5.4.2 |
//! | `state_safety` | all nodes have the same state at an index | 5.4.3 |
//! | | the records of each state fit together (`quorate_core::validate`) | |
//! | `log_positions` | a node purges, flushes, applies and commits each entry in the right order | |
//! | `memberships` | all nodes get the same membership from an entry | 6 |
//! | | an id is never used with two data directories | |
//! | | a node that has lost its disk never takes part under its old id | |
//! | | a removed node does not lead | 4.2 of the dissertation |
//! | `access` | all nodes admit the same keys at an index, and a confirmed revocation is never undone | |
//! | `replicated_time` | replicated time never goes back, and is not ahead of correct clocks | |
//! | `sessions` | a session does not expire while a leader answers its keep-alives | |
//!
//! A row without a file belongs to the file above it.
//!
//! The tasks also count how often situations such as an election occur (`trace.count`). These counts, the *coverage*,
//! show that the random runs really reach these situations.

pub mod access;
mod committed;
mod election_safety;
mod leader_completeness;
mod log_matching;
mod log_positions;
mod memberships;
mod records_test;
mod replicated_time;
mod sessions;
mod state_safety;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::protocol::SessionId;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_core::validation::{InvalidState, PacedValidation};
use quorate_node::RaftGroup;
use quorate_raft::RaftRole;
use quorate_raft::{Consensus, Leadership};
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::log::{LogEntry, LogStore, Vote};
use quorate_storage::state::StateStore;

use crate::simulation::trace::{Party, Trace};
use log_positions::LogPositions;

/// Checks the invariants. Clones share the state.
#[derive(Clone)]
pub struct Invariants {
    trace: Trace,
    seen: Arc<Mutex<Seen>>,
}

/// The observations of all nodes so far.
#[derive(Default)]
struct Seen {
    access: access::Access,
    election_safety: election_safety::ElectionSafety,
    votes: votes::Votes,
    log_matching: log_matching::LogMatching,
    leader_completeness: leader_completeness::LeaderCompleteness,
    committed: committed::Committed,
    state_safety: state_safety::StateSafety,
    memberships: memberships::Memberships,
    replicated_time: replicated_time::ReplicatedTime,
    sessions: sessions::Sessions,
    /// Nodes that may fail, each with the event under which [`crate::simulation::coverage`] counts the failure.
    expected_failures: BTreeMap<u64, &'static str>,
    /// Nodes that an operator removes or replaces.
    leaving: BTreeSet<u64>,
    /// The installed snapshots and the purges of the log that were already counted, as `(node, event, log index)`.
    counted: BTreeSet<(u64, &'static str, u64)>,
}

/// Result of a check. An error describes the violation.
type CheckResult = Result<(), String>;

/// Time between two checks of a log.
const LOG_INTERVAL: Duration = Duration::from_millis(50);

impl Invariants {
    pub fn new(trace: Trace) -> Self {
        Self { trace, seen: Arc::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&self, result: CheckResult) {
        if let Err(violation) = result {
            self.trace.violation(violation);
        }
    }

    /// Checks a node that has just started, and starts tasks on it that keep checking until it ends.
    pub fn watch(&self, id: u64, driver: &Driver, group: &RaftGroup) {
        self.check_disk(id);
        let vote_check = self.seen().votes.node_started(id, group.log().vote().as_ref());
        self.report(vote_check);
        // The incarnation is the random id of the node's data directory.
        let incarnation = group.local_node().name().incarnation;
        let identity_check = self.seen().memberships.node_seen(id, incarnation);
        self.report(identity_check);

        let consensus = group.consensus().clone();
        driver.task(self.clone().watch_leadership(id, consensus.clone()));
        driver.task(self.clone().watch_applied(id, group));
        self.watch_access(driver, group);
        let (log, state) = (group.log().clone(), group.state().clone());
        driver.task(self.clone().watch_log(id, driver.clone(), consensus, log, state));
        let this = self.clone();
        let failure = group.failure().clone();
        driver.task(async move { this.check_failure(id, &failure.wait().await) });
    }

    /// Reports the failure of a node as a violation, unless `expect_failure` has allowed it or the node was removed.
    fn check_failure(&self, id: u64, fault: &Fault) {
        let name = Party::Node(id);
        self.trace.event(name, format_args!("failed: {fault}"));
        let expected = self.seen().expected_failures.get(&id).copied();
        match expected {
            Some(event) => self.trace.count(event),
            None if fault.message.contains("was removed") => self.node_removed(id),
            None => self.trace.violation(format_args!("{name} failed: {fault}")),
        }
    }

    /// Records that a node has lost its disk, so its id must never take part again.
    pub fn disk_lost(&self, id: u64) {
        self.seen().memberships.disk_lost(id);
    }

    /// Checks that a node which takes part in the cluster has not lost its disk.
    pub fn check_disk(&self, id: u64) {
        let result = self.seen().memberships.check_disk(id);
        self.report(result);
    }

    /// Forgets the observations that a crash may undo, so that a restart with an older state is not a violation. An
    /// earlier call of `expect_failure` no longer applies to the node.
    pub fn node_ended(&self, id: u64) {
        let mut seen = self.seen();
        seen.votes.node_ended(id);
        seen.replicated_time.node_ended(id);
        seen.log_matching.node_ended(id);
        seen.committed.node_ended(id);
        seen.sessions.node_ended(id);
        seen.expected_failures.remove(&id);
    }

    /// Records the session of a client, so that its expiry is checked.
    pub fn session_opened(&self, client: u64, session: SessionId) {
        self.seen().sessions.opened(client, session);
    }

    /// Checks a vote that the network has seen in a node's answer.
    pub fn vote_granted(&self, id: u64, vote: &Vote) {
        let result = self.seen().votes.granted(id, vote);
        self.report(result);
    }

    /// Records that a node is paused. While a leader is paused, the time does not count as silence of its clients.
    pub fn node_paused(&self, id: u64) {
        self.seen().sessions.node_paused(id);
    }

    pub fn node_resumed(&self, id: u64) {
        self.seen().sessions.node_resumed(id);
    }

    /// Checks that a session has really expired when its client is told so.
    pub fn expiry_received(&self, client: u64, session: SessionId) {
        if self.seen().sessions.open().contains_key(&session) {
            self.trace.violation(format_args!(
                "sessions: client {client} lost {session}, which has not expired"
            ));
        }
    }

    /// Allows a node to fail until it ends. The failure counts as `event`.
    pub fn expect_failure(&self, id: u64, event: &'static str) {
        self.seen().expected_failures.insert(id, event);
    }

    /// Allows a node to stop because it was removed.
    pub fn expect_removal(&self, id: u64) {
        self.seen().leaving.insert(id);
    }

    /// Checks a node that stops because it was removed.
    pub fn node_removed(&self, id: u64) {
        if self.seen().leaving.contains(&id) {
            self.trace.count("removed node stopped");
        } else {
            self.trace.violation(format_args!("membership: nobody has removed node {id}"));
        }
    }

    /// Sets the upper limit of replicated time: the fastest correct wall clock.
    pub fn set_good_clock(&self, wall_us: Arc<dyn Fn() -> u64 + Send + Sync>) {
        self.seen().replicated_time.set_good_clock(wall_us);
    }

    /// Returns the highest commit index of all nodes.
    pub fn committed_index(&self) -> u64 {
        self.seen().committed.last_index()
    }

    async fn watch_leadership(self, id: u64, consensus: Consensus) {
        let mut leadership = consensus.watch_leadership();
        loop {
            let now = *leadership.borrow_and_update();
            self.check_leadership(id, now, &consensus);
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Checks that the term of a node has not gone back, and that the leader it knows is the only one of its term.
    fn check_leadership(&self, id: u64, now: Leadership, consensus: &Consensus) {
        let Leadership { term, is_leader, leader } = now;
        self.trace.event(
            Party::Node(id),
            format_args!("has term {term}, is leader: {is_leader}, leader: {leader:?}"),
        );
        // A follower may know a leader before it has stored that leader's term, so `now` may pair
        // the leader with an older term. For a follower, take the leader and the term from one
        // status instead.
        let status = consensus.status();
        if is_leader {
            self.check_election(id, term, id);
        } else if let Some(known_leader) = status.leader {
            self.check_election(id, status.term, known_leader);
        }
        let term_check = self.seen().votes.term(id, term);
        self.report(term_check);
    }

    /// Checks that `leader`, which node `id` knows as the leader of `term`, is the only one of this term.
    fn check_election(&self, id: u64, term: u64, leader: u64) {
        let observed = self.seen().election_safety.observe(term, leader, id);
        match observed {
            Ok(is_new_leader) => {
                if is_new_leader {
                    self.trace.count("leader elected");
                }
            }
            Err(violation) => self.trace.violation(violation),
        }
    }

    /// Returns a task that checks the hash of each applied entry, and the state after each change.
    fn watch_applied(
        self,
        id: u64,
        group: &RaftGroup,
    ) -> impl Future<Output = ()> + Send + 'static {
        let apply_status = group.apply_status().clone();
        let log = group.log().clone();
        let state = group.state().clone();
        async move {
            let mut validation = PacedValidation::default();
            let mut applied = apply_status.applied();
            let mut last_checked = 0;
            loop {
                // Mark the current value as seen, so that `changed` below waits for a later one.
                applied.borrow_and_update();
                // `hashes` returns the state hashes of the recent entries, including some that were already checked.
                for (index, hash) in apply_status.hashes() {
                    if index > last_checked {
                        self.check_hash(id, index, hash);
                        last_checked = index;
                    }
                }
                self.check_state(id, &state);
                self.check_records(id, &state, &mut validation);
                self.report(LogPositions::of(&log, &state).check(id));
                if applied.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    fn check_hash(&self, id: u64, index: u64, hash: [u8; 32]) {
        let [a, b, c, d, ..] = hash;
        let short = u32::from_be_bytes([a, b, c, d]);
        self.trace.event(Party::Node(id), format_args!("applied {index} {short:08x}"));
        let result = self.seen().state_safety.observe(id, index, hash);
        self.report(result);
    }

    /// Checks the replicated time, the membership and the sessions in a node's state.
    fn check_state(&self, id: u64, state: &StateStore) {
        let view = state.view();
        let meta = query::meta(&*view).expect("the state can be read");
        let time_check = self.seen().replicated_time.observe(id, meta.time_us, meta.hash);
        self.report(time_check);
        if let Some(membership) = state.membership() {
            let observed = self.seen().memberships.observe(id, &membership);
            match observed {
                Ok(Some(event)) => self.trace.count(event),
                Ok(None) => {}
                Err(violation) => self.trace.violation(violation),
            }
        }
        let open = self.seen().sessions.open();
        for (session, client) in open {
            let known = query::session(&*view, session).expect("the state can be read");
            let has_just_ended = self.seen().sessions.observe(id, session, known.is_some());
            if has_just_ended {
                let term = state.applied().map_or(0, |position| position.term);
                self.check_expiry(id, client, session, term);
            }
        }
    }

    /// Checks that the records of a node fit together, if `validation` says that this is due.
    pub fn check_records(&self, id: u64, state: &StateStore, validation: &mut PacedValidation) {
        let view = state.view();
        let index = view.applied_index();
        match validation.after_entry(&*view, index) {
            // A read fails on a disk that a fault has broken. `check_failure` judges that.
            Ok(()) | Err(InvalidState::Unreadable(_)) => {}
            Err(broken) => {
                self.trace.violation(format_args!("records: node {id} at entry {index}: {broken}"));
            }
        }
    }

    /// Checks that a session, which the leader of `term` has ended, was silent for its whole timeout.
    fn check_expiry(&self, id: u64, client: u64, session: SessionId, term: u64) {
        let last_keep_alive = self.trace.last_keep_alive(client);
        let leader = self.seen().election_safety.leader(term);
        let silence = last_keep_alive.map(|last| self.seen().sessions.silence(last, leader));
        self.trace.count("session expired");
        self.trace.event(
            Party::Client(client),
            format_args!(
                "session {session} expired on node-{id}, {silence:?} after the last keep-alive"
            ),
        );
        self.report(sessions::check_expiry(client, silence));
    }

    /// Checks the log, the stored vote and a leader's completeness at intervals, and counts events for the coverage.
    ///
    /// Each round reads only from the commit index of the last round on, because committed entries never change.
    async fn watch_log(
        self,
        id: u64,
        driver: Driver,
        consensus: Consensus,
        log: LogStore,
        state: StateStore,
    ) {
        let mut from = 0;
        loop {
            let vote = log.vote();
            let (bounds, committed) = (log.bounds(), log.committed());
            let purged = bounds.purged.map(|position| position.index);
            self.count_snapshots_and_purges(id, &consensus, &state, purged);
            // An error means that the log has failed or was closed, so the node is ending.
            let Ok(entries) = log.read(from..bounds.end).await else {
                return;
            };
            self.check_log(id, &entries, bounds.first, committed);
            self.report(LogPositions::of(&log, &state).check(id));
            if let Some(committed) = committed {
                from = committed.index.min(bounds.end);
            }
            if let Some(vote) = vote {
                let vote_check = self.seen().votes.durable(id, &vote);
                self.report(vote_check);
            }
            let leadership = consensus.leadership();
            if leadership.is_leader {
                self.check_leader(id, leadership.term);
            }
            self.count_backpressure(&consensus, &state);
            driver.sleep(LOG_INTERVAL).await;
        }
    }

    /// Compares the last `entries` of a node's log with those of the other nodes. The log starts at the index `first`.
    fn check_log(&self, id: u64, entries: &[LogEntry], first: u64, committed: Option<LogPosition>) {
        let mut seen = self.seen();
        let seen = &mut *seen;
        let matching_check = seen.log_matching.observe(id, entries, first);
        let log = seen.log_matching.log(id);
        let commit_check = committed.map(|committed| seen.committed.observe(id, committed, log));
        self.report(matching_check);
        self.report(commit_check.unwrap_or(Ok(())));
    }

    /// Checks that a leader has all committed entries, and was not removed.
    fn check_leader(&self, id: u64, term: u64) {
        let mut seen = self.seen();
        let seen = &mut *seen;
        let log = seen.log_matching.log(id);
        let completeness = &mut seen.leader_completeness;
        self.report(completeness.observe(id, term, log, &seen.committed));
        self.report(seen.memberships.check_leader(id, term));
    }

    /// Counts each installed snapshot and each purge of a node once.
    fn count_snapshots_and_purges(
        &self,
        id: u64,
        consensus: &Consensus,
        state: &StateStore,
        purged: Option<u64>,
    ) {
        if let Some(installed) = state.installed() {
            let is_new = self.count_once(id, "snapshot installed", installed.index);
            if is_new && consensus.status().role == RaftRole::Learner {
                self.trace.count("snapshot installed by a learner");
            }
        }
        if let Some(purged) = purged {
            self.count_once(id, "log purged", purged);
        }
    }

    /// Counts an event of a node at a log index. Returns false instead if it was counted before.
    fn count_once(&self, id: u64, event: &'static str, index: u64) -> bool {
        let is_new = self.seen().counted.insert((id, event, index));
        if is_new {
            self.trace.event(Party::Node(id), format_args!("{event} up to {index}"));
            self.trace.count(event);
        }
        is_new
    }

    /// Counts for the coverage that a follower applies too slowly, or that the memtables are full.
    fn count_backpressure(&self, consensus: &Consensus, state: &StateStore) {
        let status = consensus.status();
        let committed = status.committed_index.unwrap_or(0);
        let lag = committed.saturating_sub(status.applied_index.unwrap_or(0));
        if status.role == RaftRole::Follower && lag > crate::simulation::cluster::APPLY_LAG_MAX {
            self.trace.count("follower refuses entries: apply is behind");
        }
        if state.is_at_capacity() {
            self.trace.count("memtables at their limit");
        }
    }
}
