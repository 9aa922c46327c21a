//! Calls from this node to its peers, and openraft's network on top of them.
//!
//! [`PeerNetwork`] sends appends, vote requests and snapshots for openraft. It also checks that a peer still has the
//! entries that it has acknowledged. The functions at the end of the file make the calls that are not part of Raft, for
//! example to form or join a cluster.
//!
//! A call begins with an *envelope*, which names the cluster, the sender and the receiver. It names each node by its id
//! and its *incarnation*, the random id of its data directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt as _, stream};
use openraft::LogIdOptionExt as _;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_core::records::FeatureLevels;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{Metrics, Peer, observe};
use quorate_storage::log::LogStore;
use quorate_storage::state::SnapshotError;
use tokio::time::timeout;

use super::super::handle::{PeerReport, PeerReports};
use super::super::local_node::LocalNode;
use super::super::machine::SnapshotData;
use super::super::machine::consistency_checks::Digest;
use super::super::rpc::{
    self, EntryHash, Kind, NodeName, SeatAnswer, SeatRequest, SnapshotAnswer, SnapshotBegin,
    SnapshotChunk,
};
use super::super::types::{LogId, Member, NodeId, Snapshot, TypeConfig, Vote};
use super::acknowledged::{Acknowledged, DurableLogEnd};
use super::announced::AnnouncedAddresses;
use super::elections::{SitsOut, sits_out};
use super::giving_way::Silence;
use super::hurry::HurriedPeers;
use super::pacing::Pacing;
use super::stalls::Patience;
use super::votes::Votes;
use super::{Lane, Link, LinkError, PeerError, Transport};
use crate::encoding::to_position;
use crate::timing::Timing;

pub(super) type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Creates a [`PeerNetwork`] for each peer.
#[derive(Debug, Clone)]
pub struct Network {
    local_node: LocalNode,
    transport: Arc<dyn Transport>,
    log: LogStore,
    driver: Driver,
    metrics: Arc<Metrics>,
    peers: Peers,
    timing: Timing,
}

/// Facts about the peers that the network collects for the rest of the node. Clones share
/// them.
#[derive(Debug, Clone, Default)]
pub struct Peers {
    /// The clock and the disk space that each peer has reported.
    pub reports: PeerReports,
    /// The part of the log that each peer has acknowledged.
    pub acknowledged: Acknowledged,
    /// Answers to the vote requests of this node.
    pub votes: Votes,
    /// The part of the log that the leader keeps for its followers.
    pub kept: KeptLog,
    /// The newest addresses of each peer.
    pub announced: AnnouncedAddresses,
    /// The followers that have asked this leader to send new entries at once, because their clients wait.
    pub hurried: HurriedPeers,
    /// Keeps a leader that gives way from sending to its peers.
    pub silence: Silence,
}

/// The index from which the leader keeps the log for its followers. A follower that needs older
/// entries gets a snapshot. With 0, every follower gets entries.
#[derive(Debug, Clone, Default)]
pub struct KeptLog(Arc<AtomicU64>);

#[derive(Debug, thiserror::Error)]
#[error("node {node} is too far behind, and gets a snapshot")]
struct FellBehind {
    node: NodeId,
}

impl KeptLog {
    /// Records that the leader no longer keeps the entries before `index`.
    pub fn begins_at(&self, index: u64) {
        self.0.store(index, Ordering::Relaxed);
    }

    /// Fails if a node whose log ends with `last` needs entries from before the kept part.
    ///
    /// openraft purges no entries that it is still sending. The error ends the sending, so the log can be purged, and
    /// the node then gets a snapshot.
    fn require_entries_for(&self, node: NodeId, last: Option<&LogId>) -> Rpc<()> {
        let next = last.map_or(0, |id| id.index + 1);
        if next >= self.0.load(Ordering::Relaxed) {
            return Ok(());
        }
        let error = FellBehind { node };
        tracing::debug!("{error}");
        Err(RPCError::Unreachable(Unreachable::new(&error)))
    }
}

impl Network {
    pub fn new(
        local_node: LocalNode,
        transport: Arc<dyn Transport>,
        log: LogStore,
        peers: Peers,
        driver: Driver,
        metrics: Arc<Metrics>,
        timing: Timing,
    ) -> Self {
        Self { local_node, transport, log, driver, metrics, peers, timing }
    }

    fn client(&self, target: NodeId, node: &Member, appends: Appends) -> PeerNetwork {
        PeerNetwork {
            network: self.clone(),
            target: NodeName { node: target, incarnation: node.incarnation },
            member: node.clone(),
            appends,
            patience: Patience::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> PeerNetwork {
        self.client(target, node, Appends::Streamed)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> PeerNetwork {
        self.client(target, node, Appends::Called)
    }
}

/// openraft's network to one peer.
#[derive(Debug)]
pub struct PeerNetwork {
    network: Network,
    target: NodeName,
    member: Member,
    appends: Appends,
    /// The time after which a stream without progress is replaced.
    patience: Patience,
}

/// The way in which appends travel to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Appends {
    /// One stream for all appends. A follower that is behind with applying can delay it.
    Streamed,
    /// A call for each append. Heartbeats use this, because they must not be delayed, and because
    /// the answer to a call includes the peer's report on its clock and disk.
    Called,
}

impl PeerNetwork {
    fn frame(&self, kind: Kind, body: &[u8]) -> Bytes {
        self.network.local_node.envelope(self.target, kind).encode(body)
    }

    fn acknowledgements(&self) -> Acknowledgements {
        Acknowledgements {
            acknowledged: self.network.peers.acknowledged.clone(),
            peer: self.target,
        }
    }

    /// Returns a link to the peer's newest address. `self.member` may be outdated, because openraft keeps using this
    /// `PeerNetwork` after the peer has moved.
    fn link(&self) -> Arc<dyn Link> {
        let node = self.target.node;
        let member = self.network.peers.announced.newest(node, &self.member);
        self.network.transport.link(node, &member)
    }

    /// Calls the peer. `lane` selects the time limit: control calls are short, and the others may take long.
    async fn call(&self, lane: Lane, kind: Kind, body: &[u8]) -> Result<Bytes, LinkError> {
        self.link().call(lane, self.frame(kind, body)).await
    }
}

/// Records the acknowledgements of a peer, and detects that it has lost entries.
struct Acknowledgements {
    acknowledged: Acknowledged,
    peer: NodeName,
}

/// A peer lacks entries that it has acknowledged. openraft assumes that this cannot happen, so it gets this error
/// instead of the peer's answer.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {node} lost log entries that it had acknowledged. If its data directory is an older copy, \
     stop the node and put the newest one back"
)]
struct LostEntries {
    node: NodeId,
}

impl Acknowledgements {
    /// Records that the peer has a vote in `term` on disk, and this many `entries`.
    fn record(&self, term: u64, entries: u64) {
        self.acknowledged.note(self.peer, DurableLogEnd { term, entries });
    }

    /// Handles the answer that the peer does not have the entry at `index`. Fails if it has acknowledged that entry.
    fn check_conflict(&self, term: u64, index: u64) -> Rpc<()> {
        // Indexes begin at 0, so at most `index` entries of the peer's log match the leader's. If the peer has
        // acknowledged more than that in this term, it has lost entries. An earlier term does not count, because a new
        // leader may remove entries.
        let matching_end = DurableLogEnd { term, entries: index };
        let has_lost_entries = matching_end.lacks(self.acknowledged.by(self.peer));
        if !has_lost_entries {
            return Ok(());
        }
        let node = self.peer.node;
        let error = LostEntries { node };
        tracing::error!(%error);
        Err(RPCError::Unreachable(Unreachable::new(&error)))
    }

    /// Records the answer to an append that was sent in `term`. Fails if it shows that the peer has lost entries.
    fn record_answer(&self, term: u64, answer: &AppendResult<TypeConfig>) -> Rpc<()> {
        match answer {
            Ok(matched) => {
                self.record(term, matched.next_index());
                Ok(())
            }
            Err(AppendError::Conflict { log_id, .. }) => self.check_conflict(term, log_id.index),
            Err(AppendError::HigherVote(_)) => Ok(()),
        }
    }
}

/// Decodes and records the answers on a stream of appends.
struct AnswerReader {
    /// The term of all appends on the stream. A leader opens new streams in each term.
    term: u64,
    pacing: Pacing,
    acknowledgements: Acknowledgements,
    kept: KeptLog,
}

impl AnswerReader {
    fn read(&self, frame: Result<Bytes, LinkError>) -> Rpc<AppendResult<TypeConfig>> {
        let answer = rpc::decode_stream_result(&frame.map_err(rpc_error)?).map_err(undecodable)?;
        // An answer that refuses the append acknowledges no entries.
        let acknowledged_end = answer.as_ref().map_or(0, |matched| matched.next_index());
        self.pacing.record_answer(acknowledged_end);
        self.acknowledgements.record_answer(self.term, &answer)?;
        Ok(answer)
    }

    /// Returns the answer in `frame`, followed by an error if it lies before the [`KeptLog`].
    ///
    /// openraft must still get that answer. A new leader probes at the start of its log, which moves on under load.
    /// Without the answer, it would probe there again and again, although the peer has much later entries.
    fn read_and_check(
        &self,
        frame: Result<Bytes, LinkError>,
    ) -> Vec<Rpc<AppendResult<TypeConfig>>> {
        let answer = self.read(frame);
        if let Ok(Ok(matched)) = &answer
            && let Err(behind) =
                self.kept.require_entries_for(self.acknowledgements.peer.node, matched.as_ref())
        {
            return vec![answer, Err(behind)];
        }
        vec![answer]
    }
}

fn rpc_error(error: LinkError) -> RPCError<TypeConfig> {
    match &error {
        LinkError::Unreachable { .. } | LinkError::Timeout { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
        LinkError::Broken { .. } | LinkError::Refused { .. } => {
            RPCError::Network(NetworkError::new(&error))
        }
    }
}

fn undecodable(error: rpc::Error) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

/// Returns an error that stops openraft.
fn storage_error(error: &std::io::Error) -> StreamingError<TypeConfig> {
    let source =
        <openraft::impls::BoxedErrorSource as openraft::errors::ErrorSource>::from_error(error);
    StreamingError::from(openraft::StorageError::read_snapshot(None, source))
}

/// Converts a failure to read this node's snapshot.
fn read_error(error: SnapshotError) -> StreamingError<TypeConfig> {
    match error {
        // These errors must not stop openraft. After `Unreachable`, it starts the transfer again, with the current
        // snapshot.
        SnapshotError::Expired { .. }
        | SnapshotError::Lost { .. }
        | SnapshotError::NoRoom { .. } => StreamingError::Unreachable(Unreachable::new(&error)),
        SnapshotError::Fault(_) => storage_error(&std::io::Error::other(error)),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        self.network.peers.silence.check(request.vote.leader_id.term)?;
        let started = self.network.driver.now();
        let body = rpc::encode_append(&request);
        // openraft sends the next heartbeat only after this call has ended, so the call must not wait for long.
        let time_max = self.network.timing.round_trip_max();
        let in_time = timeout(time_max, self.call(Lane::Control, Kind::Append, &body)).await;
        let called = in_time.map_err(|late| RPCError::Network(NetworkError::new(&late)))?;
        let frame = called.map_err(rpc_error)?;
        let (appended, report) = rpc::decode_appended(&frame).map_err(undecodable)?;
        let answer = appended.into_result(&request).map_err(undecodable)?;
        self.acknowledgements().record_answer(request.vote.leader_id.term, &answer)?;

        // The answer also has the peer's report on its clock and disk.
        let now = self.network.driver.now();
        let round_trip = now.saturating_duration_since(started);
        // The peer read its clock about half a round trip ago.
        let wall_us = report.wall_us + round_trip.as_micros() as u64 / 2;
        let reports = &self.network.peers.reports;
        reports.heard(self.target.node, PeerReport { wall_us, ..report }, now);
        let peer = Peer { peer: self.target.node };
        observe(&self.network.metrics.peer_round_trip_time.get_or_create(&peer), round_trip);
        Ok(answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        match self.appends {
            Appends::Called => stream_append_sequential(self, input, option),
            Appends::Streamed => Box::pin(self.open_stream(input.boxed())),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        // A voter whose disk hangs never answers, so each election would leave a call behind.
        tokio::select! {
            biased;
            answer = self.ask_vote(Lane::Vote, Kind::Vote, &request) => answer,
            () = self.wait_for_term_after(request.vote.leader_id.term) => {
                Err(rpc_error(LinkError::Timeout { address: self.member.raft.clone() }))
            }
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        if sits_out(&self.network.log, self.network.driver.now()) {
            return Err(RPCError::Unreachable(Unreachable::new(&SitsOut)));
        }
        self.ask_vote(Lane::Control, Kind::PreVote, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let (from, to) = (request.from_leader(), *request.to_node_id());
        let body = rpc::encode_transfer(from, to, request.last_log_id());
        self.call(Lane::Control, Kind::Transfer, &body).await.map_err(rpc_error)?;
        Ok(Ok(()))
    }
}

impl PeerNetwork {
    /// Sends `appends` on a new stream, and returns the answers.
    ///
    /// The answers end with an error if the peer has lost entries, falls behind the [`KeptLog`], or stops making
    /// progress.
    async fn open_stream(
        &mut self,
        appends: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> Rpc<BoxStream<'_, Rpc<AppendResult<TypeConfig>>>> {
        let node = self.target.node;
        let log = self.network.log.clone();
        let driver = self.network.driver.clone();
        let hurried = self.network.peers.hurried.clone();
        // Pacing batches the entries for a follower that the majority does not need.
        let pacing = Pacing::new(node, log.clone(), driver.clone(), hurried);
        let mut appends = pacing.clone().pace(appends).boxed();
        // Connect only when there is a request.
        let Some(first) = appends.next().await else {
            return Ok(stream::empty().boxed());
        };
        let term = first.vote.leader_id.term;
        let silence = self.network.peers.silence.clone();
        silence.check(term)?;
        let first_index = first.prev_log_id.next_index();
        let previous = match first.prev_log_id {
            Some(id) => EntryHash::read(&log, to_position(id)).await,
            None => Ok(None),
        };
        let previous = previous.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let reader = AnswerReader {
            term,
            pacing,
            acknowledgements: self.acknowledgements(),
            kept: self.network.peers.kept.clone(),
        };

        let appends = stream::iter([first]).chain(appends).take_until(silence.wait(term));
        let frames = self.frames_of(previous, appends.boxed());
        let answers = stream::once(self.link().stream(frames)).try_flatten();
        let answers =
            answers.flat_map(move |frame| stream::iter(reader.read_and_check(frame))).boxed();
        Ok(self.patience.end_at_stall(answers, node, first_index, log, driver).boxed())
    }

    /// Returns the frames of a stream: an envelope with the hash of the `previous` entry, and then each append.
    fn frames_of(
        &self,
        previous: Option<EntryHash>,
        appends: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Bytes> {
        let peer = Peer { peer: self.target.node };
        let sent_bytes = self.network.metrics.peer_sent_bytes.get_or_create(&peer).clone();
        let bodies = appends.map(move |append| {
            let body = rpc::encode_append(&append);
            sent_bytes.inc_by(body.len() as u64);
            body
        });
        let opening = self.frame(Kind::AppendStream, &rpc::encode_opening(previous));
        stream::iter([opening]).chain(bodies).boxed()
    }

    /// Returns some time after this node has voted in a later term.
    async fn wait_for_term_after(&self, term: u64) {
        let Network { log, driver, timing, .. } = &self.network;
        while log.vote().is_none_or(|vote| vote.term <= term) {
            driver.sleep(timing.election_max).await;
        }
    }

    async fn ask_vote(
        &self,
        lane: Lane,
        kind: Kind,
        request: &VoteRequest<TypeConfig>,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let body = rpc::encode_vote_request(request);
        // Record the request and its answer, so that the node can log why an election has failed.
        let votes = &self.network.peers.votes;
        votes.asks(self.target.node);
        let answer = self.call(lane, kind, &body).await;
        votes.answered(self.target.node, &answer);
        let answer = answer.map_err(rpc_error)?;
        let answer = rpc::decode_vote_response(&answer).map_err(undecodable)?;
        if kind == Kind::Vote && answer.vote_granted {
            let term = request.vote.leader_id.term;
            // A vote acknowledges the term, but no entries.
            self.acknowledgements().record(term, 0);
        }
        Ok(answer)
    }

    /// Sends a snapshot. Continues an interrupted transfer at the chunk that the peer needs next.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Own(own) = &snapshot.snapshot else {
            let error = std::io::Error::other("only a snapshot of this node is sent");
            return Err(storage_error(&error));
        };
        let begin = SnapshotBegin { vote, id: own.id().to_owned() };
        // Ask the peer before opening the snapshot. An open snapshot keeps the log from being purged, and
        // openraft keeps retrying while the peer is dead.
        let mut answer = self.ask_snapshot(Kind::SnapshotBegin, &begin.encode()).await?;
        if let SnapshotAnswer::Vote(vote) = answer {
            // The peer ends a transfer by answering with its Raft vote. If it does so before the first chunk, it has
            // the snapshot already, or follows a later leader.
            return Ok(SnapshotResponse::new(vote));
        }
        let reader = own.open().await.map_err(read_error)?;
        let bytes = i64::try_from(reader.bytes()).unwrap_or(i64::MAX);
        self.network.metrics.snapshot_bytes.set(bytes);
        tracing::info!(to = self.target.node, id = own.id(), bytes, "sending a snapshot");
        // Each answer names the next chunk. After the last chunk, the peer is asked to install the snapshot.
        loop {
            let number = match answer {
                SnapshotAnswer::Vote(vote) => {
                    reader.finish();
                    tracing::info!(to = self.target.node, id = own.id(), "sent a snapshot");
                    return Ok(SnapshotResponse::new(vote));
                }
                SnapshotAnswer::Next(number) => number,
            };
            let chunk = reader.chunk(number).await;
            answer = match chunk.map_err(read_error)? {
                Some(bytes) => {
                    let chunk = SnapshotChunk { id: own.id().to_owned(), number, bytes };
                    let body = chunk.encode();
                    self.ask_snapshot(Kind::SnapshotChunk, &body).await?
                }
                None => self.ask_snapshot(Kind::SnapshotInstall, &begin.encode()).await?,
            };
        }
    }

    async fn ask_snapshot(
        &self,
        kind: Kind,
        body: &[u8],
    ) -> Result<SnapshotAnswer, StreamingError<TypeConfig>> {
        let answer = self.call(Lane::Snapshot, kind, body).await.map_err(rpc_error)?;
        SnapshotAnswer::decode(&answer).map_err(|error| undecodable(error).into())
    }
}

/// Asks the node at `address` for its identity, and what it knows about this one. With `node` 0, any node
/// may answer.
pub async fn introduce(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    address: &str,
) -> Result<rpc::Introduction, PeerError> {
    let answer = call_at(local_node, transport, node, address, Kind::Introduce, &[]).await?;
    Ok(rpc::Introduction::decode(&answer)?)
}

/// Like [`introduce`], but for `quorate cluster form`. A node that waits for an operator to run that command answers
/// this call, but refuses [`introduce`] from a node without a cluster.
pub async fn introduce_to_form(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    address: &str,
) -> Result<rpc::Introduction, PeerError> {
    let answer = call_at(local_node, transport, node, address, Kind::IntroduceToForm, &[]).await?;
    Ok(rpc::Introduction::decode(&answer)?)
}

/// Asks the node with the lowest id to form the cluster.
///
/// # Errors
/// If the node refuses, or does not answer.
pub async fn ask_to_form(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    address: &str,
) -> Result<(), PeerError> {
    call_at(local_node, transport, node, address, Kind::Form, &[]).await.map(drop)
}

/// Asks the node at `address` to admit this node to its [seat](crate::seat).
pub async fn ask_for_seat(
    local_node: &LocalNode,
    transport: &dyn Transport,
    address: &str,
    request: &SeatRequest,
) -> Result<SeatAnswer, PeerError> {
    let body = request.encode();
    let any_node = 0;
    let answer = call_at(local_node, transport, any_node, address, Kind::TakeSeat, &body).await?;
    Ok(SeatAnswer::decode(&answer)?)
}

/// Calls a node whose incarnation (the id of its data directory) is unknown. If `node` is 0, any node may answer.
async fn call_at(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    address: &str,
    kind: Kind,
    body: &[u8],
) -> Result<Bytes, PeerError> {
    let member = Member { raft: address.to_owned(), ..Member::default() };
    let frame = local_node.envelope(NodeName { node, incarnation: [0; 16] }, kind).encode(body);
    Ok(transport.link(node, &member).call(Lane::Control, frame).await?)
}

/// Asks a member for the hash of its data in the consistency check that the entry at `index` has begun.
pub async fn ask_digest(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
    index: u64,
) -> Result<Digest, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::Digest);
    let frame = frame.encode(&rpc::encode_digest_index(index));
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    Ok(rpc::decode_digest(&answer)?)
}

/// Asks the leader for an index that includes all commands that were acknowledged before the call.
///
/// # Errors
/// If the node does not lead, or no majority confirms that.
pub async fn ask_read_index(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<u64, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::ReadIndex).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    let index = <[u8; 8]>::try_from(&*answer).map_err(|_| PeerError::NoIndex)?;
    Ok(u64::from_be_bytes(index))
}

/// Asks the leader for the replicated time, in microseconds since the Unix epoch. Returns `None` if it does not answer,
/// or its release does not know the call.
pub async fn ask_time(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Option<u64> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::Time).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await.ok()?;
    <[u8; 8]>::try_from(&*answer).ok().map(u64::from_be_bytes)
}

/// The answer to [`ask_timed_read`].
#[derive(Debug, Clone, Copy)]
pub struct TimedRead {
    pub index: u64,
    pub time_us: u64,
}

/// Does the work of [`ask_read_index`] and [`ask_time`] in one call. Needs the level
/// [`TIMED_READS`](quorate_core::levels::TIMED_READS).
///
/// # Errors
/// If the node does not serve as the leader, or no majority confirms that it leads.
pub async fn ask_timed_read(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<TimedRead, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::TimedRead).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    let ([index, time_us], []) = answer.as_chunks::<8>() else { return Err(PeerError::NoIndex) };
    Ok(TimedRead { index: u64::from_be_bytes(*index), time_us: u64::from_be_bytes(*time_us) })
}

/// Asks a member for the payloads of some queries that it has recently run.
pub async fn ask_recent_queries(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<Vec<Vec<u8>>, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::RecentQueries).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    Ok(rpc::decode_queries(&answer)?)
}

/// Asks a member for the highest feature levels that it supports.
pub async fn ask_levels(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<FeatureLevels, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::Levels).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    Ok(rpc::decode_levels(&answer)?)
}

/// Asks a member how long its own work has had to wait.
///
/// # Errors
/// If the member does not answer.
pub async fn ask_progress(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<rpc::ProgressReport, PeerError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::Progress).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    Ok(rpc::ProgressReport::decode(&answer)?)
}

/// Asks a voter whether it [can elect](super::giving_way::Fitness::can_elect) a successor of this leader.
///
/// # Errors
/// If the voter does not answer, or its release does not know the call.
pub async fn ask_can_elect(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<bool, LinkError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::CanElect).encode(&[]);
    let answer = transport.link(node, member).call(Lane::Control, frame).await?;
    Ok(answer[..] == [1])
}

/// Has a member send an answer that needs large packets.
///
/// # Errors
/// Like [`ask_progress`].
pub async fn ask_large_answer(
    local_node: &LocalNode,
    transport: &dyn Transport,
    node: NodeId,
    member: &Member,
) -> Result<(), LinkError> {
    let to = NodeName { node, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::LargeAnswer).encode(&[]);
    transport.link(node, member).call(Lane::Control, frame).await.map(drop)
}

/// Tells the member at `address` the addresses of this node.
///
/// # Errors
/// If the member did not accept them.
pub async fn announce(
    local_node: &LocalNode,
    transport: &dyn Transport,
    to: NodeName,
    address: &str,
    own: &Member,
) -> Result<(), PeerError> {
    let frame = local_node.envelope(to, Kind::Announce).encode(&rpc::encode_announcement(own));
    let member = Member { raft: address.to_owned(), ..Member::default() };
    transport.link(to.node, &member).call(Lane::Control, frame).await?;
    Ok(())
}
