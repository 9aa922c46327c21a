//! Serves clients: their commands go into the log, and the results go back to them.
//!
//! A single task owns everything here. It never waits for a disk write and never runs the module.
//! Only the leader serves sessions; other nodes redirect clients to the leader. Nothing here is
//! replicated: a new leader builds its state from the replicated data.
//!
//! [`Gateway`] routes events between its parts, which own their state: `clients.rs`, `batcher.rs`,
//! `reads.rs` and `query_scheduler.rs`. Code that only a leader runs belongs to `Leader` in `leader.rs`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use quorate_protocol::SessionId;
use quorate_raft::Consensus;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{Metrics, Stage};
use quorate_storage::reserve::Reserve;
use quorate_storage::state::StateStore;
use quorate_zmtp::RateLimit;
use tokio::sync::{mpsc, watch};

use crate::answer_budget::AnswerBudget;
use crate::genesis::Genesis;
use crate::module_queries::Queries;
use crate::monitor::CallMonitor;

pub mod acting_for;
mod admin_requests;
mod after_failure;
pub mod answer_budget;
mod background_pace;
mod batcher;
pub mod channels;
mod client_messages;
pub mod client_socket;
mod clients;
mod connections;
mod conversion_query;
pub mod converter;
mod deadline_query;
mod deadlines;
mod description;
mod entry_results;
pub mod genesis;
mod handle;
mod hold;
mod keyed_commands;
mod leader;
mod leader_state;
pub mod links;
pub mod live_queries;
pub mod local_connections;
pub mod local_queries;
pub mod module_queries;
pub mod monitor;
pub mod negotiation;
pub mod place;
mod proposals;
mod query_scheduler;
pub mod read_index;
mod reads;
mod replicated_clock;
pub mod reserved;
mod revoked_keys;
mod role_changes;
mod session_messages;
mod session_opening;
mod sessions;
mod source;
mod takeover;
mod thread_shares;
mod timers;
mod topology;
mod turns;
mod waiting_queries;
mod wire;
pub mod zmtp_client_socket;

use batcher::Batcher;
use channels::{ChannelSocket, Demultiplexer};
use client_socket::{ClientSocket, ClientSocketEvent, ConnectionId};
use clients::Clients;
use connections::Connections;
use deadlines::TICK;
use entry_results::CompletedEntry;
pub use handle::{
    AdminRequests, CloseRefused, GatewayHandle, GatewayProgress, InFlight, ProposalHold,
    ProposalRefused, Proposed, SessionStatus,
};
use hold::Holds;
use leader::Leader;
use leader_state::LeaderState;
use query_scheduler::{CompletedBatch, QueryScheduler};
use reads::Reads;
use revoked_keys::RevokedKeys;
pub use session_opening::key_of_client;
pub use takeover::MemberLevels;
use takeover::Takeover;
use topology::Topology;
use waiting_queries::WaitingQueries;

/// Maximum number of client events that are handled in a row, before other work can run.
const EVENTS_PER_TURN: usize = 256;
/// For the metrics, the gateway measures the time of one message out of this many.
const MEASURED_INTERVAL: u64 = 16;
/// Capacity of the queue from [`GatewayHandle`] to the gateway.
const ADMIN_REQUESTS_MAX: usize = 16;

/// Settings of this node for its clients.
#[derive(Debug, Clone)]
pub struct Options {
    /// Serve clients of version 1 of the protocol, which is that of the Scala library zio-raft. Their sessions have no
    /// secret.
    pub accepts_version_1: bool,
    /// Let a connection without a key speak for a user. Normally only a node may, and proves this with its key. The
    /// nodes of `quorate dev` have no keys.
    pub accepts_test_users: bool,
    /// Ignore the revoked keys in the replicated list of clients. This is the setting `security.file-only`.
    pub ignores_revocations: bool,
    /// The seats that this node opens after a restore or repair has made it the only member of a new cluster. A *seat*
    /// is a stable position in the cluster, and a node without data may take an open one.
    pub seats_to_open: Vec<u64>,
    /// The leader answers keep-alives only if a quorum acknowledged it within this time. Must not
    /// be longer than voters wait before they vote for another node.
    pub quorum_age_max: Duration,
    /// A request to a client is sent again if it is not acknowledged for this long.
    pub request_retry_interval: Duration,
    /// Limit for the payloads of all pending commands. The pending queries may have half as much.
    pub pending_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            accepts_version_1: false,
            accepts_test_users: false,
            ignores_revocations: false,
            seats_to_open: Vec::new(),
            quorum_age_max: Duration::from_secs(1),
            request_retry_interval: Duration::from_secs(10),
            pending_bytes_max: 128 << 20,
        }
    }
}

/// The other parts of the node that the gateway uses. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GatewayDeps {
    pub driver: Driver,
    pub local_node: LocalNode,
    /// The node's Raft: it takes proposals, and knows the leader and the members.
    pub consensus: Consensus,
    pub state: StateStore,
    pub queries: Queries,
    pub monitor: CallMonitor,
    pub client_socket: Arc<dyn ClientSocket>,
    pub answer_budget: AnswerBudget,
    /// The limits and the first module of a new cluster.
    pub genesis: Arc<Genesis>,
    /// Asks the members which feature levels they support.
    pub member_levels: Arc<dyn MemberLevels>,
    /// Knows how full the disk is.
    pub reserve: Reserve,
    /// The progress of the apply thread.
    pub apply_status: Arc<ApplyStatus>,
    pub metrics: Arc<Metrics>,
    pub options: Options,
}

impl GatewayDeps {
    /// Lets the leader's clock follow the wall clocks of a quorum, and publishes its time for the rest of the node.
    fn adjust_clock(&self, clock: &mut replicated_clock::ReplicatedClock, now: Instant) {
        clock.adjust(now, self.consensus.quorum_clocks_us(self.driver.wall_us()));
        self.apply_status.time().set(clock.now_us(now), now);
    }
}

/// The state of the gateway's task, which [`Gateway::run`] drives.
pub struct Gateway {
    deps: GatewayDeps,
    role: Role,
    /// The last known leader, to count changes.
    last_leader: Option<u64>,
    /// The leader and the members, as clients were last told.
    announced: Topology,
    demultiplexer: Demultiplexer,
    clients: Clients,
    batcher: Batcher,
    /// Lets a deployment stop all proposals for a moment.
    holds: Holds,
    /// Proposed entries. They complete in the order of the log, so each client gets its responses
    /// in order.
    entries: FuturesOrdered<BoxFuture<'static, CompletedEntry>>,
    /// Requests that wait for a ReadIndex.
    reads: Reads,
    queries: QueryScheduler,
    /// Long polls: queries that are answered as soon as another entry is applied.
    waiting_queries: WaitingQueries,
    /// A *takeover* prepares a new leader to serve clients. At most one runs. If the term has changed by the time it
    /// ends, it is repeated.
    takeover: FuturesUnordered<BoxFuture<'static, Takeover>>,
    /// True while the disk of this node, or the disks of a majority, are nearly full. The data must not grow then.
    lacks_space: bool,
    /// The time of the next *tick*, which does all work that depends on time, such as timers and expiring sessions.
    next_tick: Instant,
    messages_received: u64,
    /// Limits the warnings about refused messages.
    log_limit: RateLimit,
    is_serving: watch::Sender<bool>,
    entries_completed: u64,
    progress: watch::Sender<GatewayProgress>,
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
    /// Returns the gateway, a handle for the rest of the node, and the queue that [`Gateway::run`] reads for it.
    pub fn new(mut deps: GatewayDeps) -> (Self, GatewayHandle, AdminRequests) {
        deps.client_socket = Arc::new(ChannelSocket(deps.client_socket));
        let (serving, is_serving) = watch::channel(false);
        let (stop, stopped) = watch::channel(false);
        let (progress_sender, progress) = watch::channel(GatewayProgress::default());
        let (sender, requests) = mpsc::channel(ADMIN_REQUESTS_MAX);
        let (query_sender, local_queries) = mpsc::unbounded_channel();
        let now = deps.driver.now();
        let gateway = Self {
            role: Role::Follower,
            last_leader: None,
            announced: Topology::default(),
            demultiplexer: Demultiplexer::default(),
            clients: Clients {
                deps: deps.clone(),
                connections: Connections::new(deps.options.pending_bytes_max, now),
                leadership: deps.consensus.leadership(),
                revoked: RevokedKeys::default(),
            },
            batcher: Batcher::default(),
            holds: Holds::default(),
            entries: FuturesOrdered::new(),
            reads: Reads::default(),
            queries: QueryScheduler::default(),
            waiting_queries: WaitingQueries::default(),
            takeover: FuturesUnordered::new(),
            lacks_space: false,
            next_tick: now + TICK,
            messages_received: 0,
            log_limit: RateLimit::for_log(now),
            is_serving: serving,
            entries_completed: 0,
            progress: progress_sender,
            deps,
        };
        let handle = GatewayHandle {
            stop,
            is_serving,
            progress,
            requests: sender,
            local_queries: query_sender,
        };
        (gateway, handle, AdminRequests { stopped, requests, local_queries })
    }

    /// Serves clients until [`GatewayHandle::stop`], or until the client socket ends. Once consensus has ended, it
    /// only [names the members](after_failure).
    ///
    /// The future is boxed, so that it is compiled once, and not in each crate that awaits it.
    pub fn run(
        self,
        mut events: mpsc::Receiver<ClientSocketEvent>,
        admin_requests: AdminRequests,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut stopped = admin_requests.stopped.clone();
            let clients = self.serve_clients(&mut events, admin_requests).await;
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => {}
                () = after_failure::name_members(clients, events) => {}
            }
        })
    }

    /// Returns the connections that are left when consensus has ended, or the gateway is stopped.
    async fn serve_clients(
        mut self,
        events: &mut mpsc::Receiver<ClientSocketEvent>,
        admin_requests: AdminRequests,
    ) -> Clients {
        let AdminRequests { mut stopped, mut requests, mut local_queries } = admin_requests;
        let mut leadership = self.deps.consensus.watch_leadership();
        let mut consistency = self.deps.apply_status.consistency_checks().status();
        self.leadership_changed();
        loop {
            let wake_at = self.next_wake_time();
            // An entry is ready, but cannot be proposed until the store has flushed.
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
                // A node must not serve as the leader if its data differs from that of the majority.
                // `leadership_changed` checks this too.
                Ok(()) = consistency.changed() => self.leadership_changed(),
                Some(entry) = self.entries.next() => self.entry_completed(entry),
                Some(takeover) = self.takeover.next() => self.takeover_completed(takeover),
                Some(round) = self.reads.next() => {
                    // A ReadIndex has ended. Only a confirmed leader may expire sessions, so `reads_completed` may now
                    // expire the overdue ones. Before that, handle the keep-alives that have arrived.
                    self.handle_events(events);
                    // If this process was paused, its clients could not be heard. Run the overdue tick now, which
                    // postpones their deadlines by the length of the pause.
                    if self.deps.driver.now() >= self.next_tick {
                        self.tick();
                    }
                    self.reads_completed(round);
                }
                Some(batch) = self.queries.next() => self.queries_completed(batch),
                // This branch comes before the events of clients, so that an administrator can close sessions that
                // flood this node.
                Some(request) = requests.recv() => self.handle_admin_request(request),
                Some(query) = local_queries.recv() => {
                    self.local_query(query);
                    for _ in 0..EVENTS_PER_TURN {
                        let Ok(query) = local_queries.try_recv() else { break };
                        self.local_query(query);
                    }
                    // A flood of queries must not keep the next branch from its turn.
                    self.handle_events(events);
                }
                event = events.recv() => {
                    let Some(event) = event else { break };
                    self.handle_event(event);
                    self.handle_events(events);
                }
                // A reader has room again. Its calls start below.
                () = self.deps.answer_budget.released() => self.send_waiting_requests(),
                // This branch only wakes the loop, so that `propose` below can send the entry that waits. The wait
                // fails only if the store has failed, and then the node stops anyway.
                Ok(()) = self.deps.state.wait_for_capacity(), if waits_for_flush => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
            // Check the time after every event: a busy node may never reach the last branch.
            if self.deps.driver.now() >= self.next_tick {
                // Take the keep-alives that have arrived, before the tick looks for overdue sessions.
                self.handle_events(events);
                self.tick();
            }
            self.look_for_timers();
            self.confirm_or_expire_hold();
            self.answer_waiting_queries();
            self.start_reads();
            self.propose().await;
        }
        self.is_serving.send_replace(false);
        self.clients.redirect_all(self.clients.other_leader());
        self.clients
    }

    fn queries_completed(&mut self, batch: CompletedBatch) {
        // The query thread has sent the answers itself. Each connection has a limit for its unanswered queries, against
        // which these no longer count.
        for (id, bytes) in self.queries.completed(batch) {
            self.clients.connections.query_done(id, bytes);
        }
    }

    /// Sends the module's requests to the sessions that have had no room for them.
    fn send_waiting_requests(&mut self) {
        let Some(mut leader) = self.leader() else { return };
        let mut waiting = std::mem::take(&mut leader.state.sessions_without_room);
        if waiting.is_empty() {
            return;
        }
        // The room may not suffice for all, so begin at a random session.
        let first = waiting.split_off(&SessionId(leader.deps.driver.random()));
        for (session, bytes) in first.into_iter().chain(waiting) {
            leader.retry_requests(session, bytes);
        }
    }

    /// Returns the time of the next tick, or of the next look for timers if that is earlier.
    fn next_wake_time(&self) -> Instant {
        self.next_look_for_timers().map_or(self.next_tick, |time| time.min(self.next_tick))
    }

    /// Returns the parts that serve clients, if this node leads.
    fn leader(&mut self) -> Option<Leader<'_>> {
        let Self { role: Role::Leader(state), deps, clients, batcher, reads, .. } = self else {
            return None;
        };
        Some(Leader { deps, state, clients, batcher, reads, lacks_space: self.lacks_space })
    }

    /// Like [`Self::leader`], but only if this node leads in `term`.
    fn leader_in(&mut self, term: u64) -> Option<Leader<'_>> {
        self.leader().filter(|leader| leader.state.term == term)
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
        self.demultiplexer.push(event, &*self.deps.client_socket);
        while let Some(event) = self.demultiplexer.events.pop_front() {
            self.handle_connection_event(event);
        }
    }

    fn handle_connection_event(&mut self, event: ClientSocketEvent) {
        match event {
            ClientSocketEvent::Connected { id, remote, caller } => {
                self.clients.connections.insert(id, remote, caller, self.deps.driver.now());
            }
            ClientSocketEvent::Message { id, frame } => self.handle_and_measure(id, &frame),
            ClientSocketEvent::Disconnected { id } => {
                // A *worker* is a client that runs jobs for the module. One that disconnects has probably died, and its
                // jobs wait until its session has expired.
                if let Some(mut leader) = self.leader() {
                    leader.expire_worker_soon(id);
                }
                self.disconnected(id);
            }
            // The node that forwarded this connection has gone, but its client may be alive. So even the session of a
            // worker keeps its full timeout.
            ClientSocketEvent::CarrierLost { id } => self.disconnected(id),
        }
    }

    /// Handles a message, and measures the time of one in [`MEASURED_INTERVAL`].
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
