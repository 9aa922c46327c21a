//! The network between nodes and clients in memory, with the faults that tests can inject.
//!
//! The network has two modes. The default one is *instant*: messages take no time, and only the faults that a test sets
//! disturb them. The *random* one, [`Network::random`], draws latencies and losses from a seed.
//!
//! This file holds the state, and decides what happens to each message. A message belongs to a *call*, which is one
//! request between nodes and its response (`transport.rs`), or to a lasting connection (`connection.rs`). An *append*
//! is the call in which a leader sends log entries or a heartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_http::SimulatedApi;
use quorate_raft::network::Service;
use quorate_raft::rpc::Kind;
use quorate_runtime::drive::Driver;
use quorate_storage::log::Vote;
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use tokio::sync::watch;

use super::client_socket::ClientPort;
use super::connection::BreakSignal;

/// Time until a node learns that no node has ever run at an address.
const REFUSAL_TIME: Duration = Duration::from_millis(1);

/// A node or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    Node(u64),
    Client(u64),
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Client(id) => write!(f, "client-{id}"),
        }
    }
}

/// A handle to the network. Clones share its state.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<State>>);

/// Sees each granted vote, with the id of the voter.
type VoteCheck = Box<dyn Fn(u64, &Vote) + Send>;

#[derive(Default)]
struct State {
    /// `None` in an instant network.
    random: Option<ChaCha12Rng>,
    /// Running nodes by raft address.
    listeners: BTreeMap<String, Listener>,
    /// Raft address of each node that has run, also while it does not run.
    addresses: BTreeMap<u64, String>,
    /// The two parties of each open connection, and the signal that breaks it.
    connections: Vec<(Party, Party, BreakSignal)>,

    /// Links from the first party to the second, each with the size from which on its messages are lost.
    cuts: BTreeMap<(Party, Party), usize>,
    link_faults: LinkFaults,
    /// Nodes that accept messages but never answer.
    hung: BTreeSet<u64>,
    /// Nodes whose calls, in both directions, time out at once.
    isolated: BTreeSet<u64>,
    /// Connections from the first of these nodes to the second are refused.
    refused: BTreeSet<(u64, u64)>,
    /// Nodes whose appends are lost.
    without_appends: BTreeSet<u64>,
    /// Pairs of a follower and a leader. The follower's answers to the leader's appends are held back.
    delayed_answers: watch::Sender<BTreeSet<(u64, u64)>>,
    /// Number of calls of [`Network::stall_streams`], by node.
    stall_counts: BTreeMap<u64, u32>,
    /// All calls of this kind are lost.
    lost_calls: Option<Kind>,
    /// All calls of this kind are refused.
    unknown_calls: Option<Kind>,
    /// The core levels that nodes claim to support instead of their own.
    claimed_levels: BTreeMap<u64, u32>,
    /// The next response to a call of this kind is lost.
    lost_response: Option<Kind>,
    /// The next call of this kind arrives twice.
    repeated_call: Option<Kind>,

    /// Number of calls that have arrived, by `Kind as u8`.
    calls: BTreeMap<u8, u32>,
    snapshot_calls: watch::Sender<SnapshotCalls>,
    /// Last node that granted a vote, or 0 before the first vote.
    last_voter: watch::Sender<u64>,
    check_vote: Option<VoteCheck>,
}

/// The calls that have transferred parts of snapshots.
#[derive(Debug, Clone, Copy, Default)]
pub struct SnapshotCalls {
    pub count: u64,
    pub last_sender: u64,
    pub last_receiver: u64,
}

/// Faults of the links between nodes, in a random network.
#[derive(Debug, Clone, Copy, Default)]
pub struct LinkFaults {
    /// Share of the messages that are lost. A connection sends a lost message again.
    pub loss_percent: u32,
    /// Lower and upper bound of the additional latency of each message.
    pub delay_ms: (u64, u64),
    /// Share of the calls that arrive twice.
    pub duplicate_percent: u32,
    /// Sender, receiver and bytes per second of a slow link.
    pub slow: Option<(u64, u64, u64)>,
}

/// A running node.
#[derive(Clone)]
pub struct Listener {
    pub node: u64,
    pub driver: Driver,
    /// Serves calls from other nodes.
    pub service: Arc<dyn Service>,
    pub clients: ClientPort,
    pub http: Option<SimulatedApi>,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

impl Network {
    /// Creates a network that draws its latencies and losses from `random`. `check_vote` sees each granted vote.
    pub fn random(random: ChaCha12Rng, check_vote: VoteCheck) -> Self {
        let state =
            State { random: Some(random), check_vote: Some(check_vote), ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns true if messages take no time.
    pub(super) fn is_instant(&self) -> bool {
        self.state().random.is_none()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a running node, which listens at a raft address: the address for calls from other nodes.
    pub fn attach(&self, address: &str, listener: Listener) {
        let mut state = self.state();
        // A node that has lost its disk returns with a new id at its old address.
        state.addresses.retain(|_, known| known != address);
        state.addresses.insert(listener.node, address.to_owned());
        state.listeners.insert(address.to_owned(), listener);
    }

    /// Removes the node at an address, and breaks its connections.
    pub fn remove(&self, address: &str) {
        let Some(listener) = self.state().listeners.remove(address) else { return };
        let node = Party::Node(listener.node);
        self.break_connections(|a, b| a == node || b == node);
    }

    /// Returns a node if it runs.
    pub fn node(&self, node: u64) -> Option<Listener> {
        let state = self.state();
        state.listeners.get(state.addresses.get(&node)?).cloned()
    }

    /// Returns the node at an address. Returns `None` if no node runs there, or if it refuses the node `from`.
    pub(super) fn listener(&self, from: u64, address: &str) -> Option<Listener> {
        let State { listeners, refused, .. } = &*self.state();
        listeners.get(address).filter(|to| !refused.contains(&(from, to.node))).cloned()
    }

    /// Returns true if the node `from` or the node at an address is isolated.
    pub(super) fn is_isolated(&self, from: u64, address: &str) -> bool {
        let State { listeners, isolated, .. } = &*self.state();
        isolated.contains(&from)
            || listeners.get(address).is_some_and(|to| isolated.contains(&to.node))
    }

    /// Returns the node with this raft address. It may not be running.
    pub(super) fn node_at(&self, address: &str) -> Option<u64> {
        let state = self.state();
        let found = state.addresses.iter().find(|(_, known)| *known == address);
        found.map(|(node, _)| *node)
    }

    /// Returns the ids of all nodes that have ever run, unless another one has taken their address.
    pub fn known_nodes(&self) -> Vec<u64> {
        self.state().addresses.keys().copied().collect()
    }

    /// Adds a connection. Returns the signal that breaks it.
    pub(super) fn add_connection(&self, from: Party, to: Party) -> BreakSignal {
        let broken = BreakSignal::default();
        let connections = &mut self.state().connections;
        // Forget the connections that have ended: only this list still has their signals.
        connections.retain(|(_, _, broken)| broken.is_shared());
        connections.push((from, to, broken.clone()));
        broken
    }
}

/// Faults.
impl Network {
    /// Breaks all connections for which `is_between` returns true.
    pub fn break_connections(&self, is_between: impl Fn(Party, Party) -> bool) {
        for (a, b, broken) in &self.state().connections {
            if is_between(*a, *b) {
                broken.set();
            }
        }
    }

    /// Cuts a link in one direction. Calls over it are lost. A connection stalls, and breaks if the cut is long.
    pub fn cut(&self, from: Party, to: Party) {
        self.cut_for_large(from, to, 0);
    }

    /// Like [`Self::cut`], but only for messages of at least `bytes_min`, as with a wrong MTU.
    pub fn cut_for_large(&self, from: Party, to: Party, bytes_min: usize) {
        self.state().cuts.insert((from, to), bytes_min);
    }

    /// Restores a link in one direction.
    pub fn restore(&self, from: Party, to: Party) {
        self.state().cuts.remove(&(from, to));
    }

    /// Removes the faults of links and nodes. Delayed answers, stalled streams, and the faults for a kind of call, such
    /// as [`Self::lose_calls`], stay.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cuts.clear();
        state.hung.clear();
        state.isolated.clear();
        state.refused.clear();
        state.without_appends.clear();
        state.link_faults = LinkFaults::default();
    }

    pub fn set_link_faults(&self, faults: LinkFaults) {
        self.state().link_faults = faults;
    }

    /// Makes a node accept calls and connections without answering.
    pub fn hang(&self, node: u64) {
        self.state().hung.insert(node);
    }

    /// Separates a node from all other nodes. Its clients still reach it.
    pub fn isolate(&self, node: u64) {
        self.state().isolated.insert(node);
    }

    /// Resets and refuses the connections from one node to another, as a firewall does.
    pub fn refuse(&self, from: u64, to: u64) {
        self.state().refused.insert((from, to));
        self.break_connections(|a, b| (a, b) == (Party::Node(from), Party::Node(to)));
    }

    /// Loses all appends and heartbeats from a node.
    pub fn lose_appends(&self, node: u64) {
        self.state().without_appends.insert(node);
    }

    /// Makes the open streams of appends to a node deliver nothing more, although their connections stay alive.
    /// This never heals, but new streams work.
    pub fn stall_streams(&self, to: u64) {
        *self.state().stall_counts.entry(to).or_default() += 1;
    }

    /// Delays the answers of the follower `from` to the appends of the leader `to`, until [`Self::deliver_answers`].
    /// This works only in an instant network.
    pub fn delay_answers(&self, from: u64, to: u64) {
        self.state().delayed_answers.send_if_modified(|delayed| delayed.insert((from, to)));
    }

    /// Delivers the delayed answers of a node, even if the leader is isolated by now.
    pub fn deliver_answers(&self, from: u64, to: u64) {
        self.state().delayed_answers.send_if_modified(|delayed| delayed.remove(&(from, to)));
    }

    /// Loses all calls of this kind from now on. `None` ends the fault.
    pub fn lose_calls(&self, kind: Option<Kind>) {
        self.state().lost_calls = kind;
    }

    /// Refuses all calls of this kind.
    pub fn refuse_calls(&self, kind: Kind) {
        self.state().unknown_calls = Some(kind);
    }

    /// Makes a node tell the others that it supports only this core level, as an older release does.
    pub fn claim_level(&self, node: u64, level: u32) {
        self.state().claimed_levels.insert(node, level);
    }

    pub(super) fn claimed_level(&self, node: u64) -> Option<u32> {
        self.state().claimed_levels.get(&node).copied()
    }

    /// Loses the next response to a call of this kind.
    pub fn lose_response(&self, kind: Kind) {
        self.state().lost_response = Some(kind);
    }

    /// Delivers the next call of this kind twice. With TCP, that happens if a connection breaks before the response,
    /// and the caller repeats the call.
    pub fn repeat_call(&self, kind: Kind) {
        self.state().repeated_call = Some(kind);
    }
}

/// Observations.
impl Network {
    /// Returns the number of calls of this kind that have arrived.
    pub fn calls(&self, kind: Kind) -> u32 {
        self.state().calls.get(&(kind as u8)).copied().unwrap_or(0)
    }

    /// Returns true once the response that [`Self::lose_response`] has asked for is lost, or if none was asked for.
    pub fn has_lost_response(&self) -> bool {
        self.state().lost_response.is_none()
    }

    pub(super) fn count_call(&self, kind: Kind) {
        *self.state().calls.entry(kind as u8).or_default() += 1;
    }

    /// Counts a call that transfers a snapshot.
    pub(super) fn count_snapshot_call(&self, from: u64, to: u64) {
        let calls = &self.state().snapshot_calls;
        calls.send_modify(|calls| {
            calls.count += 1;
            calls.last_sender = from;
            calls.last_receiver = to;
        });
    }

    /// Checks a granted vote, and tells the receivers of [`Self::votes_granted`].
    pub(super) fn vote_granted(&self, by: u64, vote: &Vote) {
        let state = self.state();
        if let Some(check) = &state.check_vote {
            check(by, vote);
        }
        state.last_voter.send_replace(by);
    }

    /// Lets a test wait for granted votes. The value is the node that has granted the last one.
    pub fn votes_granted(&self) -> watch::Receiver<u64> {
        self.state().last_voter.subscribe()
    }

    /// Lets a test wait for calls that transfer snapshots.
    pub fn snapshot_calls(&self) -> watch::Receiver<SnapshotCalls> {
        self.state().snapshot_calls.subscribe()
    }
}

/// Decisions about a message that is under way.
impl Network {
    /// Draws the latency of a message. Between nodes, [`LinkFaults`] add to it.
    pub(super) fn latency(&self, from: Party, to: Party, bytes: usize) -> Duration {
        let State { random: Some(random), link_faults, .. } = &mut *self.state() else {
            return Duration::ZERO;
        };
        let mut ms = base_latency_ms(random);
        if let (Party::Node(from), Party::Node(to)) = (from, to) {
            let (at_least, at_most) = link_faults.delay_ms;
            ms += at_least;
            if at_most > at_least {
                ms += random.next_u64() % (at_most - at_least);
            }
            if let Some((slow_from, slow_to, bytes_per_second)) = link_faults.slow
                && slow_from == from
                && slow_to == to
            {
                ms += bytes as u64 * 1000 / bytes_per_second;
            }
        }
        Duration::from_millis(ms)
    }

    /// Returns true with this probability. Always returns false in an instant network.
    fn happens(&self, percent: u32) -> bool {
        if percent == 0 {
            return false;
        }
        let Some(random) = &mut self.state().random else { return false };
        random.next_u32() % 100 < percent
    }

    /// Draws whether a message is lost. Only messages between nodes can be.
    pub(super) fn is_lost(&self, from: Party, to: Party) -> bool {
        let percent = self.state().link_faults.loss_percent;
        matches!((from, to), (Party::Node(_), Party::Node(_))) && self.happens(percent)
    }

    /// Draws whether a call is delivered twice, with both copies running at the same time.
    pub(super) fn is_duplicated(&self) -> bool {
        let percent = self.state().link_faults.duplicate_percent;
        self.happens(percent)
    }

    /// Returns true if the link is cut for a message of this many bytes, or if the receiver hangs.
    pub(super) fn is_cut(&self, from: Party, to: Party, bytes: usize) -> bool {
        let state = self.state();
        let hangs = matches!(to, Party::Node(node) if state.hung.contains(&node));
        hangs || state.cuts.get(&(from, to)).is_some_and(|bytes_min| bytes >= *bytes_min)
    }

    /// Returns true if [`Self::lose_calls`] or [`Self::lose_appends`] applies to a call.
    pub(super) fn loses_call(&self, from: u64, kind: Kind) -> bool {
        let state = self.state();
        let is_append = matches!(kind, Kind::Append | Kind::AppendStream);
        let is_lost_append = is_append && state.without_appends.contains(&from);
        state.lost_calls == Some(kind) || is_lost_append
    }

    pub(super) fn refuses_call(&self, kind: Kind) -> bool {
        self.state().unknown_calls == Some(kind)
    }

    /// Returns how often the streams to a node were stalled. A stream is stalled if this has grown since it was opened.
    pub(super) fn stalls(&self, to: u64) -> u32 {
        self.state().stall_counts.get(&to).copied().unwrap_or(0)
    }

    /// Returns true, but only once, after [`Self::repeat_call`] was called for this kind.
    pub(super) fn repeats_call(&self, kind: Kind) -> bool {
        self.state().repeated_call.take_if(|repeated| *repeated == kind).is_some()
    }

    /// Returns true, but only once, after [`Self::lose_response`] was called for this kind.
    pub(super) fn loses_response(&self, kind: Kind) -> bool {
        self.state().lost_response.take_if(|lost| *lost == kind).is_some()
    }

    /// Waits while the answers of a node to appends are delayed.
    pub(super) async fn wait_for_answers(&self, from: u64, to: u64) {
        let mut delayed = self.state().delayed_answers.subscribe();
        delayed.wait_for(|delayed| !delayed.contains(&(from, to))).await.unwrap();
    }

    /// Waits until a message of this many bytes is delivered. Never returns if the message is lost.
    pub async fn deliver(&self, from: Party, to: Party, bytes: usize) {
        if !self.arrives(from, to, bytes).await {
            std::future::pending::<()>().await;
        }
    }

    /// Waits while a message of this many bytes is under way. Returns false if it is lost.
    pub(super) async fn arrives(&self, from: Party, to: Party, bytes: usize) -> bool {
        self.wait(self.latency(from, to, bytes)).await;
        !self.is_cut(from, to, bytes) && !self.is_lost(from, to)
    }

    /// Like [`Self::arrives`], from a node to a raft address. Returns true for an address at which no node has ever
    /// run: the message is not lost, and the caller then finds no listener.
    pub(super) async fn arrives_at(&self, from: u64, address: &str, bytes: usize) -> bool {
        let Some(to) = self.node_at(address) else {
            self.wait(REFUSAL_TIME).await;
            return true;
        };
        self.arrives(Party::Node(from), Party::Node(to), bytes).await
    }

    /// Sleeps, unless the network is instant.
    async fn wait(&self, time: Duration) {
        if !self.is_instant() {
            tokio::time::sleep(time).await;
        }
    }
}

/// Draws 1 to 5 ms, or 20 to 200 ms for one message in a hundred.
fn base_latency_ms(random: &mut ChaCha12Rng) -> u64 {
    // The last two decimal digits decide whether the message is slow, and the other digits how long it takes.
    let number = u64::from(random.next_u32());
    let is_slow = number.is_multiple_of(100);
    let other_digits = number / 100;
    if is_slow { 20 + other_digits % 180 } else { 1 + other_digits % 5 }
}
