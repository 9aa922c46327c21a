//! A network in memory with latencies and faults from the seed.
//!
//! A cut link loses calls. A connection over a cut link stalls, and breaks if the cut is long. A
//! node serves calls in its own tasks, which end with the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_gateway::client_socket::{ClientSocketEvent, ConnectionId};
use quorate_http::SimulatedApi;
use quorate_raft::network::Service;
use quorate_runtime::drive::Driver;
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::simulation::client_socket::Clients;
use crate::simulation::randomness::generator;
use crate::simulation::trace::{Party, Trace};

/// Longest time that a connection stalls before it breaks.
const STALL_MAX: Duration = Duration::from_secs(6);
/// Time to send a lost packet on a connection again.
const RETRANSMISSION: Duration = Duration::from_millis(400);
/// Time between two attempts of a stalled connection.
const STALL_STEP: Duration = Duration::from_millis(20);

/// The network of one simulation. Clones share it.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

struct State {
    trace: Trace,
    random: ChaCha12Rng,
    cuts: BTreeSet<(Party, Party)>,
    nodes: BTreeMap<u64, NodeEnd>,
    /// Raft address of each node that has run, also while it does not run.
    addresses: BTreeMap<u64, String>,
    connections: Vec<(Party, Party, Arc<watch::Sender<bool>>)>,
    next_connection: u64,
    /// Time of the last answer to a keep-alive, for each client.
    last_keep_alives: BTreeMap<u64, Instant>,
    /// Commands and server requests that were sent in the current session of each client.
    sent: BTreeSet<(u64, &'static str, u64)>,
    link_faults: LinkFaults,
    /// Nodes that accept messages but never answer.
    hung: BTreeSet<u64>,
    /// Number of calls that transfer snapshots, and sender and receiver of the last one.
    snapshot_calls: watch::Sender<(u64, u64, u64)>,
    /// Last node that granted a vote.
    vote_granted: watch::Sender<u64>,
}

/// Faults of the links between nodes.
#[derive(Debug, Clone, Copy, Default)]
pub struct LinkFaults {
    /// Share of the messages that are lost. A connection sends a lost message again.
    pub loss_percent: u32,
    /// Range of the additional latency of each message.
    pub delay_ms: (u64, u64),
    /// Share of the calls that arrive twice.
    pub duplicate_percent: u32,
    /// Sender, receiver and bytes per second of a slow link.
    pub slow: Option<(u64, u64, u64)>,
}

/// Connection of the network to a running node.
#[derive(Clone)]
pub struct NodeEnd {
    pub driver: Driver,
    /// Serves calls from other nodes.
    pub service: Arc<dyn Service>,
    /// Events for the gateway.
    pub events: mpsc::Sender<ClientSocketEvent>,
    pub clients: Clients,
    pub http: SimulatedApi,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

impl Network {
    pub fn new(seed: u64, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(State {
            trace,
            random: generator(seed, 1),
            cuts: BTreeSet::new(),
            nodes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            connections: Vec::new(),
            next_connection: 1,
            last_keep_alives: BTreeMap::new(),
            sent: BTreeSet::new(),
            link_faults: LinkFaults::default(),
            hung: BTreeSet::new(),
            snapshot_calls: watch::Sender::new((0, 0, 0)),
            vote_granted: watch::Sender::new(0),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a running node, which listens at a raft address.
    pub fn attach(&self, node: u64, address: String, end: NodeEnd) {
        let mut state = self.state();
        state.addresses.insert(node, address);
        state.nodes.insert(node, end);
    }

    /// Removes a node and breaks its connections.
    pub fn detach(&self, node: u64) {
        self.state().nodes.remove(&node);
        self.break_connections(|a, b| a == Party::Node(node) || b == Party::Node(node));
    }

    pub fn node(&self, node: u64) -> Option<NodeEnd> {
        self.state().nodes.get(&node).cloned()
    }

    /// Returns the node with this raft address. It may not be running.
    pub fn node_at(&self, address: &str) -> Option<u64> {
        let state = self.state();
        let found = state.addresses.iter().find(|(_, known)| *known == address);
        found.map(|(node, _)| *node)
    }

    /// Returns the ids of all nodes that have ever run.
    pub fn known_nodes(&self) -> Vec<u64> {
        self.state().addresses.keys().copied().collect()
    }

    /// Cuts a link in one direction.
    pub fn cut(&self, from: Party, to: Party) {
        self.state().cuts.insert((from, to));
    }

    /// Restores a link in one direction.
    pub fn restore(&self, from: Party, to: Party) {
        self.state().cuts.remove(&(from, to));
    }

    /// Removes all faults.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cuts.clear();
        state.hung.clear();
        state.link_faults = LinkFaults::default();
    }

    pub fn set_link_faults(&self, faults: LinkFaults) {
        self.state().link_faults = faults;
    }

    /// Makes a node accept calls and connections without answering.
    pub fn hang(&self, node: u64) {
        self.state().hung.insert(node);
    }

    /// Counts a call that transfers a snapshot.
    pub fn count_snapshot_call(&self, from: u64, to: u64) {
        let calls = &self.state().snapshot_calls;
        calls.send_modify(|(count, last_from, last_to)| {
            *count += 1;
            (*last_from, *last_to) = (from, to);
        });
    }

    /// Tells the receivers of [`Self::votes_granted`] that a node grants a vote.
    pub fn vote_granted(&self, by: u64) {
        self.state().vote_granted.send_replace(by);
    }

    /// Returns the last node that granted a vote, with notifications.
    pub fn votes_granted(&self) -> watch::Receiver<u64> {
        self.state().vote_granted.subscribe()
    }

    /// Returns the number of calls that transfer snapshots, and sender and receiver of the last
    /// one, with notifications.
    pub fn snapshot_calls(&self) -> watch::Receiver<(u64, u64, u64)> {
        self.state().snapshot_calls.subscribe()
    }

    /// Breaks all connections for which `is_between` returns true.
    pub fn break_connections(&self, is_between: impl Fn(Party, Party) -> bool) {
        for (a, b, broken) in &self.state().connections {
            if is_between(*a, *b) {
                broken.send_replace(true);
            }
        }
    }

    /// Records the time at which a leader answers a keep-alive.
    pub fn keep_alive_answered(&self, client: u64) {
        self.state().last_keep_alives.insert(client, Instant::now());
    }

    /// Returns the time of the last answer to a keep-alive.
    pub fn last_keep_alive(&self, client: u64) -> Option<Instant> {
        self.state().last_keep_alives.get(&client).copied()
    }

    /// Forgets the messages of the previous session of a client.
    pub fn new_session(&self, client: u64) {
        self.state().sent.retain(|(of, ..)| *of != client);
    }

    /// Counts a command that was sent before in the session.
    pub fn count_command(&self, client: u64, request: u64) {
        self.count_repeated(client, "command sent again", request);
    }

    /// Counts a server request that was sent before in the session.
    pub fn count_server_request(&self, client: u64, request: u64) {
        self.count_repeated(client, "request to a client sent again", request);
    }

    fn count_repeated(&self, client: u64, event: &'static str, request: u64) {
        let mut state = self.state();
        if !state.sent.insert((client, event, request)) {
            state.trace.count(event);
        }
    }

    pub fn new_connection_id(&self) -> ConnectionId {
        let mut state = self.state();
        state.next_connection += 1;
        ConnectionId::Socket(state.next_connection)
    }

    /// Draws a latency: 1 to 5 ms, and 20 to 200 ms for one message in a hundred.
    fn latency(&self) -> Duration {
        let mut state = self.state();
        let draw = state.random.next_u32();
        let ms = if draw.is_multiple_of(100) { 20 + draw / 100 % 180 } else { 1 + draw / 100 % 5 };
        Duration::from_millis(u64::from(ms))
    }

    /// Returns the latency that [`LinkFaults`] add to a message.
    fn added_latency(&self, from: Party, to: Party, bytes: usize) -> Duration {
        let mut state = self.state();
        let (Party::Node(from), Party::Node(to)) = (from, to) else {
            return Duration::ZERO;
        };
        let (at_least, at_most) = state.link_faults.delay_ms;
        let mut ms = at_least;
        if at_most > at_least {
            ms += state.random.next_u64() % (at_most - at_least);
        }
        if let Some((_, _, bytes_per_second)) =
            state.link_faults.slow.filter(|slow| (slow.0, slow.1) == (from, to))
        {
            ms += bytes as u64 * 1000 / bytes_per_second;
        }
        Duration::from_millis(ms)
    }

    /// Returns true with this probability.
    fn draw(&self, percent: u32) -> bool {
        percent > 0 && self.state().random.next_u32() % 100 < percent
    }

    fn is_lost(&self, from: Party, to: Party) -> bool {
        let percent = self.state().link_faults.loss_percent;
        matches!((from, to), (Party::Node(_), Party::Node(_))) && self.draw(percent)
    }

    /// Returns true if a call arrives twice.
    pub fn is_duplicated(&self) -> bool {
        let percent = self.state().link_faults.duplicate_percent;
        self.draw(percent)
    }

    fn is_cut(&self, from: Party, to: Party) -> bool {
        let state = self.state();
        let hangs = matches!(to, Party::Node(node) if state.hung.contains(&node));
        hangs || state.cuts.contains(&(from, to))
    }

    /// Waits until a message of this many bytes is delivered. Never returns if the message is lost.
    pub async fn deliver(&self, from: Party, to: Party, bytes: usize) {
        let delay = self.latency() + self.added_latency(from, to, bytes);
        tokio::time::sleep(delay).await;
        if self.is_cut(from, to) || self.is_lost(from, to) {
            std::future::pending::<()>().await;
        }
    }

    /// Opens a connection, which delivers packets in order.
    pub fn connect(&self, from: Party, to: Party) -> Connection {
        let broken = Arc::new(watch::Sender::new(false));
        {
            let mut state = self.state();
            // The last reference means that both ends were dropped.
            state.connections.retain(|(_, _, broken)| Arc::strong_count(broken) > 1);
            state.connections.push((from, to, broken.clone()));
        }
        let (to_sender, to_receiver) = self.pipe(from, to, &broken);
        let (from_sender, from_receiver) = self.pipe(to, from, &broken);
        Connection {
            near: (to_sender, from_receiver),
            far: (from_sender, to_receiver),
            broken: BreakSignal(broken),
        }
    }

    fn pipe(
        &self,
        from: Party,
        to: Party,
        broken: &Arc<watch::Sender<bool>>,
    ) -> (PipeSender, PipeReceiver) {
        let (queue, packets) = mpsc::unbounded_channel();
        let sender = PipeSender { network: self.clone(), from, to, queue, last: Instant::now() };
        let receiver =
            PipeReceiver { network: self.clone(), from, to, packets, broken: broken.clone() };
        (sender, receiver)
    }
}

/// Both ends of a connection.
pub struct Connection {
    pub near: (PipeSender, PipeReceiver),
    pub far: (PipeSender, PipeReceiver),
    pub broken: BreakSignal,
}

/// Breaks a connection. Clones share the signal.
#[derive(Clone)]
pub struct BreakSignal(Arc<watch::Sender<bool>>);

impl BreakSignal {
    /// Waits until the connection is broken.
    pub async fn wait(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|broken| *broken).await;
    }

    pub fn set(&self) {
        self.0.send_replace(true);
    }
}

#[derive(Debug)]
pub enum Packet {
    Frame(Bytes),
    /// The other end ended the connection for this reason.
    Refused(String),
    /// The other end has sent everything.
    End,
}

pub struct PipeSender {
    network: Network,
    from: Party,
    to: Party,
    queue: mpsc::UnboundedSender<(Instant, Packet)>,
    last: Instant,
}

impl PipeSender {
    pub fn send(&mut self, packet: Packet) {
        let bytes = match &packet {
            Packet::Frame(frame) => frame.len(),
            Packet::Refused(_) | Packet::End => 0,
        };
        let mut delay =
            self.network.latency() + self.network.added_latency(self.from, self.to, bytes);
        if self.network.is_lost(self.from, self.to) {
            delay += RETRANSMISSION;
        }
        self.last = self.last.max(Instant::now() + delay);
        // The other end may have been dropped.
        let _ = self.queue.send((self.last, packet));
    }
}

pub struct PipeReceiver {
    network: Network,
    from: Party,
    to: Party,
    packets: mpsc::UnboundedReceiver<(Instant, Packet)>,
    broken: Arc<watch::Sender<bool>>,
}

impl PipeReceiver {
    /// Returns the next packet, or `None` if the connection is broken.
    pub async fn receive(&mut self) -> Option<Packet> {
        let mut broken = self.broken.subscribe();
        tokio::select! {
            biased;
            _ = broken.wait_for(|broken| *broken) => None,
            packet = self.next_packet() => packet,
        }
    }

    async fn next_packet(&mut self) -> Option<Packet> {
        let (at, packet) = self.packets.recv().await?;
        tokio::time::sleep_until(at).await;
        let stalled = Instant::now();
        while self.network.is_cut(self.from, self.to) {
            if stalled.elapsed() > STALL_MAX {
                self.broken.send_replace(true);
                return None;
            }
            tokio::time::sleep(STALL_STEP).await;
        }
        Some(packet)
    }
}
