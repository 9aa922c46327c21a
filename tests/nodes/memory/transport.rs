//! The Raft transport between nodes in memory, which replaces TCP.
//!
//! A link carries single calls, and streams of appends. It asks the [`Network`] what happens to each message, and fails
//! as the TCP transport would. The receiving node does its work in its own tasks, so killing that node ends the work.
//!
//! In an *instant* network, messages take no time. A *random* network draws latencies and losses from a seed.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt as _};
use quorate_core::codec::RecordWriter;
use quorate_raft::encoding::to_stored_vote;
use quorate_raft::network::{Caller, Lane, Link, LinkError, Transport};
use quorate_raft::rpc::{self, Envelope, Kind};
use quorate_raft::types::Member;
use quorate_runtime::drive::spawn;
use tokio::sync::oneshot;

use super::connection::{BreakSignal, Packet, PipeReceiver};
use super::network::{Listener, Network, Party};

/// Time limit of an ordinary call, as in the TCP transport.
const CONTROL_TIME: Duration = Duration::from_secs(5);
/// The TCP transport fails a call after this long without a sign of life.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Time limit of a vote or snapshot call in memory. Over TCP, the call lasts as long as the peer shows signs of life.
const LONG_CALL_TIME: Duration = Duration::from_secs(60);

type Frames = BoxStream<'static, Bytes>;
type Answers = BoxStream<'static, Result<Bytes, LinkError>>;

/// Creates the links of one node.
#[derive(Debug)]
pub struct MemoryTransport {
    pub network: Network,
    pub node: u64,
}

/// The link from one node to one peer.
#[derive(Debug, Clone)]
struct MemoryLink {
    network: Network,
    from: u64,
    /// The address at which the peer accepts calls from other nodes.
    address: String,
}

impl Transport for MemoryTransport {
    fn link(&self, _node: u64, member: &Member) -> Arc<dyn Link> {
        let network = self.network.clone();
        let address = member.raft.clone();
        Arc::new(MemoryLink { network, from: self.node, address })
    }
}

impl MemoryLink {
    fn broken(&self, reason: impl Into<String>) -> LinkError {
        LinkError::Broken { address: self.address.clone(), reason: reason.into() }
    }

    /// Returns the peer, or the error that a connection to it would get right now.
    fn listener(&self) -> Result<Listener, LinkError> {
        if self.network.is_isolated(self.from, &self.address) {
            return Err(LinkError::Timeout { address: self.address.clone() });
        }
        self.network.listener(self.from, &self.address).ok_or_else(|| LinkError::Unreachable {
            address: self.address.clone(),
            reason: "connection refused".to_owned(),
        })
    }

    /// Waits until a message of this many bytes arrives at the address. Returns the node that
    /// listens there.
    async fn reach(&self, kind: Kind, bytes: usize) -> Result<Listener, LinkError> {
        if self.network.loses_call(self.from, kind) {
            return Err(self.broken("lost"));
        }
        if self.network.refuses_call(kind) {
            let reason = "unknown kind".to_owned();
            return Err(LinkError::Refused { address: self.address.clone(), reason });
        }
        if !self.network.arrives_at(self.from, &self.address, bytes).await {
            return self.silence().await;
        }
        self.listener()
    }

    /// Fails a call whose message is lost, as the TCP transport does when no sign of life arrives.
    async fn silence<T>(&self) -> Result<T, LinkError> {
        self.within(SILENCE_MAX, pending()).await
    }

    /// Runs `work` in a task of the node `target`. Fails if that node ends first.
    async fn run_at<T: Send + 'static>(
        &self,
        target: &Listener,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, LinkError> {
        let (sender, result) = oneshot::channel();
        // The result is dropped if the caller has timed out.
        target.driver.task(async move { drop(sender.send(work.await)) });
        result.await.map_err(|_| self.broken("the node has just ended"))
    }

    /// Applies a time limit, but only in a random network. An instant network has none: a call whose message never
    /// arrives, because a test has cut the link, waits until its caller gives up.
    async fn within<T>(
        &self,
        time_max: Duration,
        work: impl Future<Output = Result<T, LinkError>>,
    ) -> Result<T, LinkError> {
        if self.network.is_instant() {
            return work.await;
        }
        let result = tokio::time::timeout(time_max, work).await;
        result.map_err(|_| LinkError::Timeout { address: self.address.clone() })?
    }

    /// Delivers a call to the peer, and its answer back.
    async fn call_node(&self, frame: Bytes) -> Result<Bytes, LinkError> {
        let kind = Envelope::decode(&frame).unwrap().0.kind;
        let target = self.reach(kind, frame.len()).await?;
        self.network.count_call(kind);

        // The peer serves the call.
        let link = self.clone();
        let node = target.node;
        let service = target.service.clone();
        // `Unproven` means a connection without a certificate.
        let call = move || service.clone().call(Caller::Unproven, frame.clone());
        // A random duplicate runs at the same time as the call. Its answer is dropped.
        if self.network.is_duplicated() {
            let call = call.clone();
            target.driver.task(async move { drop(call().await) });
        }
        let serve = async move {
            // A test can deliver the call twice in a row. Only the second answer counts.
            if link.network.repeats_call(kind) {
                drop(call().await);
            }
            let answer = call().await;
            if let (Kind::Vote, Ok(answer)) = (kind, &answer) {
                link.record_vote(node, answer);
            }
            // The node may be isolated or gone by now.
            link.listener().map(|_| answer)
        };
        let answer = self.run_at(&target, serve).await??;
        // The peer may restart while its answer travels back, and the listener would keep its files open.
        drop(target);

        if self.network.loses_response(kind) {
            return Err(self.broken("lost"));
        }
        let bytes = answer.as_ref().map_or(0, Bytes::len);
        if !self.network.arrives(Party::Node(node), Party::Node(self.from), bytes).await {
            return self.silence().await;
        }
        let answer = answer.map_err(|refused| self.broken(refused.reason))?;
        if kind == Kind::Levels
            && let Some(core) = self.network.claimed_level(node)
        {
            let mut levels = RecordWriter::new();
            levels.u32(core).u32(quorate_engine::LEVEL);
            return Ok(levels.finish().into());
        }
        Ok(answer)
    }

    /// Reports a granted vote to the simulation's checks. The node has voted, even if its answer is then lost.
    fn record_vote(&self, voter: u64, answer: &[u8]) {
        if let Ok(response) = rpc::decode_vote_response(answer)
            && response.vote_granted
        {
            self.network.vote_granted(voter, &to_stored_vote(&response.vote));
        }
    }

    /// Opens a stream of appends.
    async fn open(&self, frames: Frames) -> Result<Answers, LinkError> {
        let target = self.reach(Kind::AppendStream, 0).await?;
        let frames = self.until_stalled(target.node, frames);
        if self.network.is_instant() {
            self.open_unbuffered(&target, frames).await
        } else {
            Ok(self.open_buffered(target, frames))
        }
    }

    /// Passes on frames until the streams to the node `to` are stalled, and then waits forever. A *stall* is a fault in
    /// which the open streams deliver nothing more, although their connections stay alive. Later streams work.
    fn until_stalled(&self, to: u64, frames: Frames) -> Frames {
        let network = self.network.clone();
        let earlier_stalls = network.stalls(to);
        let frames = frames.then(move |frame| {
            let is_stalled = network.stalls(to) > earlier_stalls;
            async move { if is_stalled { pending().await } else { frame } }
        });
        frames.boxed()
    }

    /// Opens a stream in an instant network. The peer takes each frame directly from the sender, so a slow peer
    /// slows the sender down.
    async fn open_unbuffered(
        &self,
        target: &Listener,
        frames: Frames,
    ) -> Result<Answers, LinkError> {
        let broken = self.network.add_connection(Party::Node(self.from), Party::Node(target.node));

        // The frames end when appends are lost, the peer is unreachable, or the connection breaks.
        let link = self.clone();
        let frames = frames.take_while(move |_| {
            let is_lost = link.network.loses_call(link.from, Kind::AppendStream);
            ready(!is_lost && link.listener().is_ok())
        });
        let frames = frames.take_until(broken.clone().wait()).boxed();
        let opening = target.service.clone().stream(Caller::Unproven, frames);
        let opened = self.run_at(target, opening).await?;
        let answers = opened.map_err(|refused| self.broken(refused.reason))?;

        // A test can delay the answers.
        let link = self.clone();
        let answers = answers.then(move |answer| {
            let link = link.clone();
            async move {
                let node = link.listener()?.node;
                link.network.wait_for_answers(node, link.from).await;
                answer.map_err(|refused| link.broken(refused.reason))
            }
        });
        Ok(answers.take_until(broken.wait()).boxed())
    }

    /// Opens a stream in a random network. Frames and answers are under way for some time, and the sender does not
    /// wait for them.
    fn open_buffered(&self, target: Listener, frames: Frames) -> Answers {
        let connection = self.network.connect(Party::Node(self.from), Party::Node(target.node));
        // `near` is this node's end of the connection, and `far` is the peer's.
        let (to_peer, from_peer) = connection.near;
        let (to_caller, from_caller) = connection.far;
        spawn(to_peer.send_all(frames.map(Packet::Frame)));

        // The peer serves the stream in one of its own tasks.
        let opening = target.service.stream(Caller::Unproven, received(from_caller));
        let answers = stream::once(opening).try_flatten().map(|answer| match answer {
            Ok(frame) => Packet::Frame(frame),
            Err(refused) => Packet::Refused(refused.reason),
        });
        target.driver.task(to_caller.send_all(answers));
        self.clone().answers(from_peer, connection.broken)
    }

    /// Turns the packets from the peer into a stream of answers, which ends after its first error. Dropping the
    /// stream breaks the connection.
    fn answers(self, packets: PipeReceiver, broken: BreakSignal) -> Answers {
        // The state is `None` after an error.
        let state = Some((packets, BreakOnDrop(broken)));
        stream::unfold(state, move |state| {
            let link = self.clone();
            async move {
                let (mut packets, guard) = state?;
                match packets.receive().await {
                    Some(Packet::Frame(frame)) => Some((Ok(frame), Some((packets, guard)))),
                    Some(Packet::Refused(reason)) => Some((Err(link.broken(reason)), None)),
                    Some(Packet::End) => None,
                    None => Some((Err(link.broken("the connection broke")), None)),
                }
            }
        })
        .boxed()
    }
}

/// Breaks a connection when the caller drops its stream of answers.
struct BreakOnDrop(BreakSignal);

impl Drop for BreakOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// Returns the frames that the peer receives, until the connection ends or breaks.
fn received(requests: PipeReceiver) -> Frames {
    stream::unfold(requests, |mut requests| async move {
        match requests.receive().await {
            Some(Packet::Frame(frame)) => Some((frame, requests)),
            _ => None,
        }
    })
    .boxed()
}

impl Link for MemoryLink {
    fn call(&self, lane: Lane, frame: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        // A *lane* keeps the long calls of a snapshot apart from short ones, such as heartbeats.
        let limit = match lane {
            Lane::Control => CONTROL_TIME,
            Lane::Vote | Lane::Snapshot => LONG_CALL_TIME,
        };
        let link = self.clone();
        if lane == Lane::Snapshot
            && let Some(to) = self.network.node_at(&self.address)
        {
            self.network.count_snapshot_call(self.from, to);
        }
        Box::pin(async move { link.within(limit, link.call_node(frame)).await })
    }

    fn stream(&self, frames: Frames) -> BoxFuture<'static, Result<Answers, LinkError>> {
        let link = self.clone();
        Box::pin(async move { link.within(CONTROL_TIME, link.open(frames)).await })
    }
}
