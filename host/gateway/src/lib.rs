//! Serves clients: their commands go into the log, and the results go back to them.
//!
//! A single task owns everything here. It never waits for a disk write and never runs the module.
//! Only the leader serves sessions; other nodes redirect clients to the leader. Nothing here is
//! replicated: a new leader builds its state from the replicated data.
//!
//! [`Gateway`] routes events between its parts. Each part owns its state: `connections.rs`,
//! `batcher.rs`, `reads.rs`, `queries.rs`, and on the leader `leader_state.rs` and `sessions.rs`.
//!
//! This crate is internal: its API may change in any release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use quorate_core::entry::{Entry, Operation};
use quorate_core::query::DueTimer;
use quorate_protocol::Version;
use quorate_protocol::v2::{Member, Outcome, SessionCloseReason};
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::{Consensus, Leadership, Proposal, ProposeError};
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{Metrics, Stage};
use quorate_storage::BoxFuture;
use quorate_storage::reserve::Reserve;
use quorate_storage::state::StateStore;
use quorate_zmtp::RateLimit;
use tokio::sync::{mpsc, watch};

use crate::genesis::Genesis;
use crate::query_runner::Queries;

mod admin_requests;
mod batcher;
pub mod channels;
mod client_messages;
pub mod client_socket;
mod connections;
mod entry_results;
pub mod genesis;
mod handle;
mod keyed_commands;
mod leader_state;
mod queries;
pub mod query_runner;
mod reads;
mod replicated_clock;
mod replies;
mod sessions;
mod takeover;
mod topology;
mod wire;
pub mod zmtp_client_socket;

use batcher::{Batch, Batcher, INTERNAL_MAX, Requester};
use client_socket::{ClientSocket, ClientSocketEvent, ConnectionId};
use connections::Connections;
use entry_results::CompletedEntry;
use handle::send_reply;
pub use handle::{
    AdminRequests, CloseRefused, GatewayHandle, InFlight, ProposalRefused, Proposed, SessionStatus,
};
use leader_state::LeaderState;
use queries::QueryScheduler;
use reads::{PendingRead, ReadRound, Reads};
pub use takeover::MemberLevels;
use takeover::{Takeover, TakeoverError, take_over};
use topology::Topology;

/// Interval at which the gateway looks for deadlines and timers.
const TICK: Duration = Duration::from_millis(100);
/// Events of clients that are handled before anything else gets its turn.
const EVENTS_PER_TURN: usize = 256;
/// The time of one in so many messages is measured.
const MEASURED_INTERVAL: u64 = 16;
/// Requests per second for sessions that this leader does not know, or with a wrong secret. Further
/// clients are told to try again later.
const UNKNOWN_SESSIONS_PER_SECOND: u64 = 1000;

/// Settings of this node for its clients.
#[derive(Debug, Clone)]
pub struct Options {
    /// Serve clients of version 1 (zio-raft's), which have no secret.
    pub accepts_version_1: bool,
    /// The leader answers keep-alives only if a quorum acknowledged it within this time. Must not
    /// be longer than voters wait before they vote for another node.
    pub quorum_age_max: Duration,
    /// A request to a client is sent again if it is not acknowledged for this long.
    pub request_retry_interval: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            accepts_version_1: false,
            quorum_age_max: Duration::from_secs(1),
            request_retry_interval: Duration::from_secs(10),
        }
    }
}

/// The other parts of the node that the gateway uses. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GatewayDeps {
    pub driver: Driver,
    pub local_node: LocalNode,
    pub consensus: Consensus,
    pub state: StateStore,
    pub queries: Queries,
    pub client_socket: Arc<dyn ClientSocket>,
    pub genesis: Arc<Genesis>,
    pub member_levels: Arc<dyn MemberLevels>,
    pub reserve: Reserve,
    pub apply_status: Arc<ApplyStatus>,
    pub metrics: Arc<Metrics>,
    pub options: Options,
}

pub struct Gateway {
    deps: GatewayDeps,
    role: Role,
    leadership: Leadership,
    /// The last known leader, to count changes.
    last_leader: Option<u64>,
    /// The topology that clients were told last.
    announced: Topology,
    connections: Connections,
    batcher: Batcher,
    /// Proposed entries. They complete in the order of the log, so each client gets its responses
    /// in order.
    entries: FuturesOrdered<BoxFuture<'static, CompletedEntry>>,
    reads: Reads,
    queries: QueryScheduler,
    /// At most one takeover runs. One of an earlier term is repeated when it has ended.
    takeover: FuturesUnordered<BoxFuture<'static, Takeover>>,
    /// The disk of this node, or the disks of a majority, are nearly full: the data must not grow.
    lacks_space: bool,
    next_tick: Instant,
    messages_received: u64,
    log_limit: RateLimit,
    unknown_session_limit: RateLimit,
    is_serving: watch::Sender<bool>,
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("role", &self.role).finish_non_exhaustive()
    }
}

#[derive(Debug)]
enum Role {
    Follower,
    /// The node leads, and prepares to serve clients.
    TakingOver,
    Leader(Box<LeaderState>),
}

impl Gateway {
    pub fn new(deps: GatewayDeps) -> (Self, GatewayHandle, AdminRequests) {
        let (serving, is_serving) = watch::channel(false);
        let (stop, stopped) = watch::channel(false);
        let (sender, requests) = mpsc::channel(16);
        let now = deps.driver.now();
        let gateway = Self {
            role: Role::Follower,
            leadership: deps.consensus.leadership(),
            last_leader: None,
            announced: Topology::default(),
            connections: Connections::new(now),
            batcher: Batcher::default(),
            entries: FuturesOrdered::new(),
            reads: Reads::default(),
            queries: QueryScheduler::default(),
            takeover: FuturesUnordered::new(),
            lacks_space: false,
            next_tick: now + TICK,
            messages_received: 0,
            log_limit: RateLimit::for_log(now),
            unknown_session_limit: RateLimit::new(UNKNOWN_SESSIONS_PER_SECOND, now),
            is_serving: serving,
            deps,
        };
        let handle = GatewayHandle { stop, is_serving, requests: sender };
        (gateway, handle, AdminRequests { stopped, requests })
    }

    /// Serves clients until [`GatewayHandle::stop`], or until the client socket or consensus ends.
    pub async fn run(
        mut self,
        mut events: mpsc::Receiver<ClientSocketEvent>,
        admin_requests: AdminRequests,
    ) {
        let AdminRequests { mut stopped, mut requests } = admin_requests;
        let mut leadership = self.deps.consensus.watch_leadership();
        let mut consistency = self.deps.apply_status.consistency_checks().status();
        self.leadership_changed();
        loop {
            let next_tick = self.next_tick;
            let waits_for_flush = self.batcher.is_ready() && self.deps.state.is_at_capacity();
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => break,
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.leadership_changed();
                }
                Ok(()) = consistency.changed() => self.leadership_changed(),
                Some(entry) = self.entries.next() => self.entry_completed(entry),
                Some(takeover) = self.takeover.next() => self.takeover_completed(takeover),
                Some(round) = self.reads.next() => {
                    // Handle messages first: a keep-alive that has arrived must prevent an expiry.
                    self.handle_events(&mut events);
                    // If this process was paused, the tick first postpones the deadlines of sessions.
                    if self.deps.driver.now() >= self.next_tick {
                        self.tick();
                    }
                    self.reads_completed(round);
                }
                Some(batch) = self.queries.next() => {
                    for (id, bytes) in self.queries.completed(batch) {
                        self.connections.query_done(id, bytes);
                    }
                }
                // An administrator may want to close the sessions of clients that flood this node.
                Some(request) = requests.recv() => self.handle_admin_request(request),
                event = events.recv() => {
                    let Some(event) = event else { break };
                    self.handle_event(event);
                    self.handle_events(&mut events);
                }
                // Fails if the store has failed. The node then stops elsewhere.
                Ok(()) = self.deps.state.wait_for_capacity(), if waits_for_flush => {}
                () = tokio::time::sleep_until(next_tick) => {}
            }
            // Check the time after every event: a busy node may never reach the last branch.
            if self.deps.driver.now() >= self.next_tick {
                self.handle_events(&mut events);
                self.tick();
            }
            self.start_reads();
            self.propose().await;
        }
        self.is_serving.send_replace(false);
        self.redirect_all(self.other_leader());
    }

    /// Handles events that have arrived, up to a limit.
    fn handle_events(&mut self, events: &mut mpsc::Receiver<ClientSocketEvent>) {
        for _ in 0..EVENTS_PER_TURN {
            let Ok(event) = events.try_recv() else {
                break;
            };
            self.handle_event(event);
        }
    }

    fn handle_event(&mut self, event: ClientSocketEvent) {
        match event {
            ClientSocketEvent::Connected { id, remote, caller } => {
                self.connections.insert(id, remote, caller, self.deps.driver.now());
            }
            ClientSocketEvent::Message { id, frame } => self.handle_and_measure(id, &frame),
            ClientSocketEvent::Disconnected { id } => self.disconnected(id),
        }
    }

    fn handle_and_measure(&mut self, id: ConnectionId, frame: &Bytes) {
        self.messages_received += 1;
        if !self.messages_received.is_multiple_of(MEASURED_INTERVAL) {
            return self.handle_message(id, frame);
        }
        let began = self.deps.driver.now();
        self.handle_message(id, frame);
        let took = self.deps.driver.now().saturating_duration_since(began);
        self.deps.metrics.stage(Stage::Ingress, took);
    }
}

/// Leadership.
impl Gateway {
    fn leadership_changed(&mut self) {
        let mut leadership = self.deps.consensus.leadership();
        if self.deps.apply_status.consistency_checks().forbids_serving() {
            leadership.is_leader = false;
            leadership.leader = None;
        }
        let is_lost = !leadership.is_leader || leadership.term != self.leadership.term;
        if leadership.leader.is_some() && leadership.leader != self.last_leader {
            self.last_leader = leadership.leader;
            self.deps.metrics.leader_changes_seen.inc();
        }
        self.leadership = leadership;
        if is_lost && !matches!(self.role, Role::Follower) {
            self.step_down();
        }
        self.announce_topology();
        if self.leadership.is_leader && matches!(self.role, Role::Follower) {
            self.role = Role::TakingOver;
            if self.takeover.is_empty() {
                self.start_takeover();
            }
        }
    }

    fn start_takeover(&mut self) {
        let takeover = take_over(self.deps.clone(), self.leadership.term);
        self.takeover.push(Box::pin(takeover));
    }

    fn takeover_completed(&mut self, takeover: Takeover) {
        if !matches!(self.role, Role::TakingOver) {
            return;
        }
        if takeover.term != self.leadership.term {
            return self.start_takeover();
        }
        let loaded = match takeover.result {
            Ok(loaded) => loaded,
            Err(TakeoverError::NotConfirmed) => return self.start_takeover(),
            // Another attempt would fail, too, and put the whole module into the log again. A
            // leader with another configuration may succeed.
            Err(TakeoverError::Genesis) => return,
            Err(TakeoverError::Fault(fault)) => return self.deps.consensus.fail(fault),
        };
        let now = self.deps.driver.now();
        let mut leader = LeaderState::new(takeover.term, loaded, now);
        // Adjust the clock before the first query. Otherwise queries could see time go back.
        leader.clock.adjust(now, self.quorum_clocks_us());
        tracing::info!(
            term = leader.term,
            sessions = leader.sessions.len(),
            "serves as the leader"
        );
        self.role = Role::Leader(Box::new(leader));
        self.is_serving.send_replace(true);
    }

    /// Answers everything that waits, and redirects all clients.
    fn step_down(&mut self) {
        let Leadership { term, leader, .. } = self.leadership;
        tracing::info!(term, leader, "no longer serves as the leader");
        self.role = Role::Follower;
        self.is_serving.send_replace(false);
        for requester in self.batcher.clear() {
            self.refuse(requester, &ProposeError::NotLeader);
        }
        for read in self.reads.clear() {
            self.refuse_read(read);
        }
        self.redirect_all(self.leader());
    }

    /// Closes the connections of all clients that have a session or wait for one.
    fn redirect_all(&mut self, leader: Option<Member>) {
        let connections = self.connections.iter();
        let clients = connections.filter(|(_, it)| it.binding.is_some() || it.opening.is_some());
        for id in clients.map(|(id, _)| id).collect::<Vec<_>>() {
            self.close_session(id, SessionCloseReason::NotLeaderAnymore, leader.clone());
        }
    }

    fn leads_in(&self, term: u64) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.term == term)
    }

    /// Returns false if this leader may have been replaced without knowing it.
    fn hears_quorum(&self) -> bool {
        self.deps.consensus.is_quorum_fresh(self.deps.options.quorum_age_max)
    }

    fn quorum_clocks_us(&self) -> Option<Vec<u64>> {
        self.deps.consensus.quorum_clocks_us(self.deps.driver.wall_us())
    }

    fn topology(&self) -> Topology {
        Topology::new(&self.deps.consensus, self.leadership.leader)
    }

    fn leader(&self) -> Option<Member> {
        self.topology().into_leader()
    }

    /// Returns the leader, unless this node itself leads.
    fn other_leader(&self) -> Option<Member> {
        if self.leadership.is_leader { None } else { self.leader() }
    }

    /// Tells all clients the topology, if it has changed. Version 1 has no message for it.
    fn announce_topology(&mut self) {
        let topology = self.topology();
        if topology == self.announced {
            return;
        }
        self.announced = topology;
        for (id, connection) in self.connections.iter() {
            if connection.version == Some(Version::V2) {
                self.send_topology(id);
            }
        }
    }
}

/// Deadlines and timers.
impl Gateway {
    fn tick(&mut self) {
        let now = self.deps.driver.now();
        let late = now.saturating_duration_since(self.next_tick);
        self.next_tick = now + TICK;
        for id in self.connections.idle(now) {
            tracing::debug!(%id, "closed an idle connection without a session");
            self.deps.client_socket.close(id);
        }
        self.announce_topology();
        self.lacks_space = self.is_space_low();
        let (hears_quorum, clocks_us) = (self.hears_quorum(), self.quorum_clocks_us());
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // Time counts against sessions only while this node could hear their clients. Without a
        // quorum it takes no keep-alives.
        if !hears_quorum {
            leader.sessions.postpone(TICK + late);
        } else if late > TICK {
            leader.sessions.postpone(late);
        }
        leader.clock.adjust(now, clocks_us);
        if self.batcher.has_internal_room()
            && !leader.is_confirming_expiry
            && leader.sessions.has_overdue(now)
        {
            leader.is_confirming_expiry = true;
            self.reads.push(PendingRead::Expiry);
        }
        self.fire_timers();
        self.expire_keys(now);
        self.resend_requests();
    }

    /// Returns true if this node or so many others lack space that the rest is no majority.
    fn is_space_low(&self) -> bool {
        self.deps.reserve.is_low() || self.deps.consensus.lacks_quorum_with_room()
    }

    /// Proposes the expiry of overdue sessions, after a quorum has confirmed that this node leads.
    fn expire_sessions(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.is_confirming_expiry = false;
        for (session, generation) in
            leader.sessions.start_expiry(self.deps.driver.now(), INTERNAL_MAX)
        {
            let operation = Operation::ExpireSession { session, generation };
            self.batcher.push_internal(operation, Requester::Expiry { session });
        }
    }

    fn fire_timers(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let now_us = leader.clock.now_us(self.deps.driver.now());
        if !self.batcher.has_internal_room() || !leader.timers.are_due(now_us) {
            return;
        }
        let view = self.deps.state.view();
        let timers = match leader.timers.start_firing(&*view, now_us, INTERNAL_MAX) {
            Ok(timers) => timers,
            Err(fault) => return self.deps.consensus.fail(fault),
        };
        for DueTimer { due_us, name } in timers {
            let requester = Requester::Timer { due_us, name: name.clone() };
            self.batcher.push_internal(Operation::FireTimer { name, due_us }, requester);
        }
    }

    /// Sends requests again that clients have not acknowledged.
    fn resend_requests(&mut self) {
        let interval = self.deps.options.request_retry_interval;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let now = self.deps.driver.now();
        for session in leader.sessions.restart_requests(now, interval) {
            self.send_requests(session);
        }
    }
}

/// Proposals and reads.
impl Gateway {
    /// Proposes queued operations, unless enough entries are in flight or the memtable is full.
    async fn propose(&mut self) {
        while let Role::Leader(leader) = &self.role
            && !self.deps.state.is_at_capacity()
            && let Some(batch) = self.batcher.next_entry(self.lacks_space)
        {
            self.deps.metrics.proposals_pending.inc();
            let term = leader.term;
            let time_us = leader.clock.now_us(self.deps.driver.now());
            let Batch { operations, requesters, .. } = batch;
            let entry = Entry { time_us, seed: self.deps.driver.random(), operations };
            let proposal = self.encode(&entry, &requesters);
            let submitted_at = self.deps.driver.now();
            match self.deps.consensus.submit(proposal).await {
                Ok(applied) => self.entries.push_back(Box::pin(async move {
                    CompletedEntry { term, submitted_at, requesters, result: applied.await }
                })),
                Err(error) => {
                    let result = Err(error);
                    return self.entry_completed(CompletedEntry {
                        term,
                        submitted_at,
                        requesters,
                        result,
                    });
                }
            }
        }
    }

    fn encode(&self, entry: &Entry, requesters: &[Requester]) -> Proposal {
        let metrics = &self.deps.metrics;
        let began = self.deps.driver.now();
        let arrivals = requesters.iter().filter_map(|requester| match requester {
            Requester::Command { arrived_at, .. } => Some(*arrived_at),
            _ => None,
        });
        if let Some(first) = arrivals.min() {
            metrics.stage(Stage::BatchWait, began.saturating_duration_since(first));
        }
        let proposal = Proposal::new(entry);
        let took = self.deps.driver.now().saturating_duration_since(began);
        metrics.stage(Stage::Encode, took);
        proposal
    }

    fn start_reads(&mut self) {
        let time_us = match &self.role {
            Role::Leader(leader) => {
                self.reads.start(&self.deps.consensus, leader.term);
                // Without commands, the time of the replicated state stands still.
                leader.clock.now_us(self.deps.driver.now())
            }
            _ => 0,
        };
        self.queries.start(&self.deps, time_us);
    }

    fn reads_completed(&mut self, round: ReadRound) {
        if !round.is_confirmed {
            self.deps.metrics.read_indexes_failed.inc();
        }
        if !round.is_confirmed || !self.leads_in(round.term) {
            for read in round.reads {
                self.refuse_read(read);
            }
            return;
        }
        for read in round.reads {
            match read {
                PendingRead::Query(query) => self.queries.push(query),
                PendingRead::OpenSession { connection, nonce, message } => {
                    self.open_confirmed_session(connection, nonce, message);
                }
                PendingRead::CloseSession { session, reply } => {
                    self.close_for_admin(session, reply);
                }
                PendingRead::Expiry => self.expire_sessions(),
            }
        }
    }

    fn refuse_read(&mut self, read: PendingRead) {
        match read {
            PendingRead::Query(query) => {
                let id = query.connection;
                self.connections.query_done(id, query.payload.len());
                let outcome = Outcome::NotLeader { leader: self.other_leader() };
                self.deps.respond_to_query(id, query.correlation, 0, outcome);
            }
            PendingRead::OpenSession { connection, nonce, .. } => {
                let nonce = self.opening_ended(connection, nonce);
                self.redirect_client(connection, nonce);
            }
            PendingRead::CloseSession { reply, .. } => {
                send_reply(reply, Err(CloseRefused::NotLeader));
            }
            PendingRead::Expiry => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.is_confirming_expiry = false;
                }
            }
        }
    }
}
