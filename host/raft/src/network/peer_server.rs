//! Answers the calls of other nodes. Checks the identity of the caller before openraft sees a call.
//!
//! A call begins with an *envelope*, which names its cluster, its sender and its receiver. Each node is named by its id
//! and its *incarnation*, the random id of its data directory.
//!
//! Besides single calls, the service takes the leader's stream of appends, which it slows down while this node is
//! behind. It also receives snapshots, in three kinds of calls: one to begin, one for each chunk, and one to install.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, ReadPolicy, TransferLeaderRequest};
use prometheus_client::metrics::counter::Counter;
use quorate_core::module::{ModuleHash, Modules};
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{Metrics, Peer};
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use quorate_storage::reserve::Reserve;
use quorate_storage::state::{SnapshotReceiver, StateStore};
use tokio::sync::{Mutex, oneshot, watch};

use super::super::handle::{Consensus, PeerReport};
use super::super::local_node::LocalNode;
use super::super::machine::{ApplyStatus, SnapshotData, received_meta};
use super::super::rpc::{
    self, Appended, EntryHash, Envelope, Introduction, Kind, ProgressReport, Readiness, SeatAnswer,
    SeatRequest, SnapshotAnswer, SnapshotBegin, SnapshotChunk,
};
use super::super::timing::Timing;
use super::super::types::{LeaderId, Member, NodeId, Snapshot, TypeConfig, Vote};
use super::acknowledged::Acknowledged;
use super::announced::AnnouncedAddresses;
use super::append_pipeline::{self, AppendWindow};
use super::elections::sits_out;
use super::giving_way::{Fitness, LastPiece};
use super::hurry::HurriedPeers;
use super::lost_entries::CommitGuard;
use super::other_cluster::{OtherCluster, Sighting};
use super::succession::Succession;
use super::{Caller, Refused, Service, Transport};

/// The cluster id of a node that has neither formed nor joined a cluster.
const NO_CLUSTER: [u8; 16] = [0; 16];

/// Returns how far this node has loaded a module.
pub type ModuleReadiness = Arc<dyn Fn(ModuleHash) -> Readiness + Send + Sync>;

/// Returns the payloads of some queries that this node has recently run.
pub type RecentQueries = Arc<dyn Fn() -> Vec<Vec<u8>> + Send + Sync>;

/// Answers a node that wants to take its [seat](crate::seat): a stable position in the cluster, such as "pod 2".
pub type TakeSeat = Arc<dyn Fn(SeatRequest) -> BoxFuture<'static, SeatAnswer> + Send + Sync>;

/// Forms the cluster, for `quorate cluster form`.
pub type Form = Arc<dyn Fn() -> BoxFuture<'static, Result<(), Refused>> + Send + Sync>;

/// The parts of the node that the service needs.
#[derive(Clone)]
pub struct PeerServiceDeps {
    pub consensus: Consensus,
    pub local_node: LocalNode,
    pub transport: Arc<dyn Transport>,
    pub log: LogStore,
    pub state: StateStore,
    /// Free space on this disk limits the size of received snapshots.
    pub disk: Arc<dyn Disk>,
    /// Tells whether the disk is low on space.
    pub reserve: Reserve,
    /// Compiles the active module of a snapshot before the install.
    pub modules: Arc<dyn Modules>,
    pub module_readiness: ModuleReadiness,
    pub recent_queries: RecentQueries,
    pub take_seat: TakeSeat,
    pub form: Form,
    /// False if this node helps to form a new cluster only after `quorate cluster form`.
    pub may_form: bool,
    /// True while an operator does not want this node to lead.
    pub is_drained: watch::Receiver<bool>,
    /// True while this node serves clients as the leader.
    pub is_serving: watch::Receiver<bool>,
    pub fitness: watch::Receiver<Fitness>,
    pub timing: Timing,
    pub driver: Driver,
    pub metrics: Arc<Metrics>,
    /// This node's description of itself. The fields that can change are filled in for each call.
    pub introduction: Introduction,
    /// The part of the log that each peer has acknowledged to this node.
    pub acknowledged: Acknowledged,
    /// The addresses that the other members have recently announced.
    pub announced: AnnouncedAddresses,
    /// The followers that have asked this leader to send each entry at once, instead of in batches.
    pub hurried: HurriedPeers,
    /// Records *sightings*: signs that a second cluster uses addresses of this one.
    pub other_cluster: OtherCluster,
    pub apply_status: Arc<ApplyStatus>,
    /// Appends wait while this node has more than this many committed entries to apply.
    pub apply_lag_max: u64,
}

impl PeerServiceDeps {
    /// Returns true if this node should lead only if no other node can.
    pub(super) fn avoids_leading(&self) -> bool {
        *self.is_drained.borrow() || self.fitness.borrow().is_ill
    }
}

impl fmt::Debug for PeerServiceDeps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerServiceDeps")
            .field("local_node", &self.local_node)
            .finish_non_exhaustive()
    }
}

#[derive(Clone)]
pub struct PeerService {
    deps: Arc<PeerServiceDeps>,
    /// Replaces a leader whose process has ended.
    succession: Succession,
    /// Stops this node if a leader lacks a committed entry.
    commit_guard: CommitGuard,
    /// Held while this node saves the id of its first cluster.
    joining: Arc<Mutex<()>>,
    /// Locked while a call of a transfer runs.
    transfers: Arc<Mutex<Transfers>>,
    last_piece: LastPiece,
}

/// Snapshots from the leader.
#[derive(Default)]
struct Transfers {
    /// The snapshot that is being received. A newer snapshot replaces it.
    receiving: Option<Receiving>,
    /// Id of the last installed snapshot. A leader that missed the answer may send it again.
    installed: Option<String>,
}

struct Receiving {
    id: String,
    receiver: SnapshotReceiver,
    /// Bytes received so far.
    bytes: u64,
}

impl Transfers {
    fn has_installed(&self, snapshot: &SnapshotBegin) -> bool {
        self.installed.as_ref() == Some(&snapshot.id)
    }
}

impl fmt::Debug for PeerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerService")
            .field("local_node", &self.deps.local_node)
            .finish_non_exhaustive()
    }
}

/// Appends wait while this node has more than this many bytes of committed entries to apply.
const APPLY_LAG_BYTES_MAX: usize = 64 << 20;
/// An append that has waited for this long is refused.
const APPEND_DELAY_MAX: Duration = Duration::from_secs(30);
/// Polling interval of a waiting append.
const APPEND_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Free space that must remain while a snapshot is received, in addition to the received bytes. The
/// new state file needs at least as much space as the snapshot.
const FREE_BYTES_MIN: u64 = 64 << 20;

pub fn refused(reason: impl fmt::Display) -> Refused {
    Refused { reason: reason.to_string() }
}

impl PeerService {
    pub fn new(deps: PeerServiceDeps) -> Self {
        let deps = Arc::new(deps);
        let succession = Succession::new(Arc::clone(&deps));
        let commit_guard = CommitGuard::new(Arc::clone(&deps));
        Self {
            deps,
            succession,
            commit_guard,
            joining: Arc::default(),
            transfers: Arc::default(),
            last_piece: LastPiece::default(),
        }
    }

    /// Returns the task with which a leader that has restarted spares its followers the election timeout.
    pub fn hand_over_after_restart(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.succession.clone().hand_over_after_restart())
    }

    /// Refuses a call unless it is for this node, and comes from the same cluster. Also refuses a sender that was
    /// removed, or whose incarnation differs from that in the membership. An unknown sender is accepted, because this
    /// node may have an old membership.
    ///
    /// A node without a cluster accepts a call from any cluster, if the call names the node's id and incarnation. The
    /// node then joins that cluster.
    async fn admit(&self, envelope: &Envelope) -> Result<(), Refused> {
        self.record_other_cluster(envelope);
        let own = self.deps.local_node.name();
        if envelope.to != own {
            return Err(refused(format!(
                "this is node {}, and the call is for node {}, or for an earlier data directory of \
                 it",
                own.node, envelope.to.node
            )));
        }
        let cluster = self.deps.local_node.cluster();
        if envelope.cluster == NO_CLUSTER {
            return Err(refused(format!("node {} belongs to no cluster", envelope.from.node)));
        }
        if cluster != NO_CLUSTER && envelope.cluster != cluster {
            return Err(refused(format!("node {} belongs to another cluster", own.node)));
        }
        if self.has_other_incarnation(envelope.from) {
            return Err(refused(format!(
                "node {} of this cluster has another data directory",
                envelope.from.node
            )));
        }
        if cluster == NO_CLUSTER {
            return self.join_cluster(envelope.cluster).await;
        }
        // The certificate of a removed node is still valid, so it does not keep the node out.
        if self.has_removed(envelope)? {
            return Err(refused(format!("node {} was removed", envelope.from.node)));
        }
        Ok(())
    }

    /// Returns true if Raft's membership has the sender's id, but with a different incarnation.
    fn has_other_incarnation(&self, sender: rpc::NodeName) -> bool {
        let metrics = self.deps.consensus.raft().metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.membership().get_node(&sender.node);
        known.is_some_and(|member| member.incarnation != sender.incarnation)
    }

    /// Records a sighting if the call comes from a different cluster, which then has a member at the address of this
    /// node.
    fn record_other_cluster(&self, envelope: &Envelope) {
        let local_node = &self.deps.local_node;
        let cluster = local_node.cluster();
        if envelope.cluster == NO_CLUSTER || envelope.cluster == cluster {
            return;
        }
        // A node that has no cluster id yet may be listed as a member already. A call that names this node's
        // incarnation comes from that cluster, because no other cluster knows the incarnation.
        if cluster == NO_CLUSTER && envelope.to == local_node.name() {
            return;
        }
        let node = envelope.from.node;
        let sighting = if cluster == NO_CLUSTER {
            Sighting::CalledWithoutData { node }
        } else {
            Sighting::Called { node }
        };
        self.deps.other_cluster.seen(sighting, self.deps.driver.now());
    }

    /// Returns true if the caller was removed from this cluster: both from the *plan*, the replicated record of the
    /// wanted members, and from Raft's membership. While the caller is missing only from the plan, the others may still
    /// need its vote.
    fn has_removed(&self, envelope: &Envelope) -> Result<bool, Refused> {
        let cluster = self.deps.local_node.cluster();
        let from = envelope.from.node;
        let metrics = self.deps.consensus.raft().metrics();
        let is_member = metrics.borrow_watched().membership_config.get_node(&from).is_some();
        if is_member || cluster != envelope.cluster {
            return Ok(false);
        }
        let plan = query::membership_plan(&*self.deps.state.view()).map_err(refused)?;
        // The membership plan gives out ids in order. So an id below `next_node` that it lacks was removed.
        Ok(plan.is_some_and(|plan| {
            plan.cluster == cluster && from < plan.next_node && !plan.members.contains_key(&from)
        }))
    }

    /// Joins the cluster of the first caller that knows this node's data directory.
    async fn join_cluster(&self, cluster: [u8; 16]) -> Result<(), Refused> {
        // Another call may have joined a cluster while this one waited for the lock, so read the id again.
        let _joining = self.joining.lock().await;
        let known = self.deps.local_node.cluster();
        if known == NO_CLUSTER {
            let joined = self.deps.local_node.join(cluster, &self.deps.log, &self.deps.state);
            return joined.await.map_err(refused);
        }
        if known == cluster { Ok(()) } else { Err(refused("this node has joined another cluster")) }
    }

    /// Answers a single call. `caller` is the identity that the connection's certificate proves.
    async fn answer(&self, caller: Caller, frame: Bytes) -> Result<Bytes, Refused> {
        let (envelope, body) = Envelope::decode(&frame).map_err(refused)?;
        caller.check(envelope.from.node)?;
        // The calls with which nodes form or join a cluster skip `admit`, because the sender is not a member yet.
        match envelope.kind {
            Kind::Introduce | Kind::IntroduceToForm => self.introduce(&envelope),
            Kind::TakeSeat => {
                // A seat's certificate is valid for all ids of that seat, and a node's certificate for only one id.
                if matches!(caller, Caller::Node { .. }) {
                    return Err(refused("the certificate is that of one node, and not of a seat"));
                }
                let request = SeatRequest::decode(envelope.from.node, body).map_err(refused)?;
                Ok((self.deps.take_seat)(request).await.encode())
            }
            Kind::Form => (self.deps.form)().await.map(|()| Bytes::new()),
            _ => {
                self.admit(&envelope).await?;
                self.received_bytes_counter(&envelope).inc_by(frame.len() as u64);
                self.answer_member(&envelope, frame.slice_ref(body)).await
            }
        }
    }

    /// Answers `Introduce` and `IntroduceToForm`.
    fn introduce(&self, envelope: &Envelope) -> Result<Bytes, Refused> {
        let cluster = self.deps.local_node.cluster();
        // With an answer, the caller could form a cluster with this node. So a node that must wait for an operator
        // refuses `Introduce` if neither side has a cluster. It still answers `IntroduceToForm`, which the operator's
        // command sends.
        let is_forming = cluster == NO_CLUSTER && envelope.cluster == NO_CLUSTER;
        if is_forming && envelope.kind == Kind::Introduce {
            if !self.deps.may_form {
                return Err(refused("this node waits for `quorate cluster form`"));
            }
            // The caller may not have heard from the cluster that has called this node.
            if let Some(sighting) = self.deps.other_cluster.ever() {
                return Err(refused(sighting));
            }
        }
        let introduction = Introduction {
            cluster,
            // A starting caller compares its own log with the part that it has acknowledged here. If its log is
            // shorter, its data directory is an outdated copy, and it refuses to start.
            held: self.deps.acknowledged.by(envelope.from),
            is_removed: self.has_removed(envelope)?,
            ..self.deps.introduction.clone()
        };
        Ok(introduction.encode())
    }

    /// Answers a single call that [`Self::admit`] has accepted.
    async fn answer_member(&self, envelope: &Envelope, body: Bytes) -> Result<Bytes, Refused> {
        match envelope.kind {
            Kind::Append => {
                let request = self.receive_append(envelope.from.node, &body, None).await?;
                let answer =
                    self.deps.consensus.raft().append_entries(request).await.map_err(refused)?;
                let report = PeerReport {
                    wall_us: self.deps.driver.wall_us(),
                    has_room: !self.deps.reserve.is_low(),
                    is_drained: self.deps.avoids_leading(),
                };
                Ok(rpc::encode_appended(&Appended::of(&answer), report))
            }
            // The decoder needs this node's own vote, to rebuild a field that the message leaves out: the vote of an
            // old leader that has transferred its leadership to the candidate.
            Kind::Vote => {
                let request =
                    rpc::decode_vote_request(&body, self.own_vote().await?).map_err(refused)?;
                let answer = self.deps.consensus.raft().vote(request).await.map_err(refused)?;
                if answer.vote_granted {
                    self.check_is_on_disk(&answer.vote)?;
                }
                Ok(rpc::encode_vote_response(&answer))
            }
            Kind::PreVote => {
                let request =
                    rpc::decode_vote_request(&body, self.own_vote().await?).map_err(refused)?;
                let raft = self.deps.consensus.raft();
                let mut answer = raft.pre_vote(request).await.map_err(refused)?;
                // The check comes last, because openraft answers only after it has written a vote that was under way.
                if sits_out(&self.deps.log, self.deps.driver.now()) {
                    answer.vote_granted = false;
                }
                Ok(rpc::encode_vote_response(&answer))
            }
            Kind::Transfer => {
                let (from, to, last_log_id) = rpc::decode_transfer(&body).map_err(refused)?;
                let request = TransferLeaderRequest::new(from, to, last_log_id);
                match self.deps.consensus.raft().handle_transfer_leader(request).await {
                    Ok(Ok(())) => Ok(Bytes::new()),
                    Ok(Err(error)) => Err(refused(error)),
                    Err(error) => Err(refused(error)),
                }
            }
            Kind::LeaderLoss => Ok(self.succession.leader_loss().await.map_err(refused)?.encode()),
            Kind::SnapshotBegin => {
                let begin = SnapshotBegin::decode(&body).map_err(refused)?;
                self.begin_snapshot(begin).await
            }
            Kind::ModuleReady => {
                let hash = rpc::asked_ready(&body).map_err(refused)?;
                Ok((self.deps.module_readiness)(hash).encode())
            }
            Kind::SnapshotChunk => self.take_chunk(&body).await,
            Kind::SnapshotInstall => {
                let begin = SnapshotBegin::decode(&body).map_err(refused)?;
                self.install(begin).await
            }
            // Asks for the hash of this node's data, from the consistency check at a log index.
            Kind::Digest => {
                let index = rpc::decode_digest_index(&body).map_err(refused)?;
                Ok(rpc::encode_digest(self.deps.apply_status.digest(index)))
            }
            Kind::ReadIndex => Ok(Bytes::copy_from_slice(&self.read_index().await?.to_be_bytes())),
            Kind::Time => Ok(Bytes::copy_from_slice(&self.time_us().to_be_bytes())),
            Kind::TimedRead => {
                let index = self.read_index().await?;
                // A new leader sets its clock just before it begins to serve.
                if !*self.deps.is_serving.borrow() {
                    return Err(refused("the leader does not serve clients"));
                }
                Ok([index.to_be_bytes(), self.time_us().to_be_bytes()].concat().into())
            }
            Kind::RecentQueries => Ok(rpc::encode_queries(&(self.deps.recent_queries)())),
            Kind::Levels => {
                let known = query::supported_levels(&*self.deps.modules);
                Ok(rpc::encode_levels(known))
            }
            Kind::Announce => {
                let member = rpc::decode_announcement(&body).map_err(refused)?;
                let member = Member { incarnation: envelope.from.incarnation, ..member };
                self.deps.announced.heard(envelope.from.node, member, self.deps.driver.now());
                Ok(Bytes::new())
            }
            Kind::Hurry => {
                self.deps.hurried.record_request(envelope.from.node, self.deps.driver.now());
                Ok(Bytes::new())
            }
            Kind::Progress => Ok(self.progress_report().encode()),
            Kind::CanElect => Ok(vec![u8::from(self.deps.fitness.borrow().can_elect)].into()),
            Kind::LargeAnswer => Ok(vec![0; rpc::LARGE_ANSWER_BYTES].into()),
            // Only `AppendStream` gets here. `answer` handles the other kinds itself.
            Kind::AppendStream
            | Kind::Introduce
            | Kind::IntroduceToForm
            | Kind::TakeSeat
            | Kind::Form => Err(refused("this is not a single call")),
        }
    }

    async fn read_index(&self) -> Result<u64, Refused> {
        let read = self.deps.consensus.raft().ensure_linearizable(ReadPolicy::ReadIndex).await;
        Ok(read.map_err(refused)?.index())
    }

    fn time_us(&self) -> u64 {
        self.deps.apply_status.time().now_us(&self.deps.driver)
    }

    /// Decodes an append or a heartbeat, and records its arrival and the leader's commit index. Refuses it if the
    /// leader lacks a committed entry.
    async fn receive_append(
        &self,
        leader: NodeId,
        body: &Bytes,
        previous: Option<EntryHash>,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Refused> {
        let append = rpc::decode_append(body).map_err(refused)?;
        self.commit_guard.check_append(&append, previous).await?;
        let now = self.deps.driver.now();
        self.deps.consensus.last_appends().arrived(leader, append.vote.leader_id.term, now);
        self.deps.apply_status.note_leader_commit(append.leader_commit.map(|id| id.index), now);
        Ok(append)
    }

    /// Like [`Self::receive_append`], for the leader's stream. Also waits while this node is behind.
    async fn receive_streamed_append(
        &self,
        leader: NodeId,
        body: &Bytes,
        previous: Option<EntryHash>,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Refused> {
        let append = self.receive_append(leader, body, previous).await?;
        // An empty append is never delayed, because the leader may need its answer to commit entries.
        if !append.entries.is_empty() {
            self.deps.apply_status.note_received(&append.entries);
            self.wait_while_behind().await?;
        }
        Ok(append)
    }

    /// Stops this node instead of granting a `vote` that a power loss would undo. Two leaders could win that term.
    fn check_is_on_disk(&self, vote: &Vote) -> Result<(), Refused> {
        let LeaderId { term, voted_for } = vote.leader_id;
        // A later term, or the winner of this one, may have replaced the vote meanwhile. Both rule out a second vote.
        let is_on_disk = self.deps.log.vote().is_some_and(|saved| {
            saved.term > term
                || (saved.term == term && (saved.node == voted_for || saved.is_committed))
        });
        if is_on_disk {
            return Ok(());
        }
        let fault = Fault::new(format!("a vote in term {term} was granted before it was on disk"));
        self.deps.consensus.fail(fault.clone());
        Err(refused(fault))
    }

    fn progress_report(&self) -> ProgressReport {
        let is_receiving =
            self.last_piece.is_recent(self.deps.driver.now()) || self.transfers.try_lock().is_err();
        let longest_wait = self.deps.fitness.borrow().longest_wait;
        ProgressReport { longest_wait, is_occupied: is_receiving || self.is_behind() }
    }

    async fn own_vote(&self) -> Result<Vote, Refused> {
        self.deps.consensus.vote().await.map_err(refused)
    }

    /// Begins to receive a snapshot, or continues an interrupted transfer.
    ///
    /// Each call of a transfer gets one of these answers, unless it is refused:
    ///
    /// - `Next` names the chunk that this node needs.
    /// - `Vote` with the sender's own vote says that the snapshot is installed.
    /// - `Vote` with a higher vote says that the sender is no longer the leader, and must stop.
    async fn begin_snapshot(&self, begin: SnapshotBegin) -> Result<Bytes, Refused> {
        if let Some(vote) = self.higher_vote(&begin).await? {
            return Ok(SnapshotAnswer::Vote(vote).encode());
        }
        let mut transfers = self.transfers.lock().await;
        if transfers.has_installed(&begin) {
            return Ok(SnapshotAnswer::Vote(begin.vote).encode());
        }
        self.deps.apply_status.activities().note_snapshot_offer();
        if let Some(receiving) = &transfers.receiving
            && receiving.id == begin.id
        {
            return Ok(SnapshotAnswer::Next(receiving.receiver.next_chunk()).encode());
        }
        // Remove the old snapshot before the new one takes up space.
        transfers.receiving = None;
        tracing::info!(id = begin.id, "receiving a snapshot");
        let receiver = self.deps.state.receive().await.map_err(refused)?;
        let next = receiver.next_chunk();
        transfers.receiving = Some(Receiving { id: begin.id, receiver, bytes: 0 });
        Ok(SnapshotAnswer::Next(next).encode())
    }

    /// Returns this node's vote if it is for a later leader. An old leader must not disturb a
    /// transfer of its successor.
    async fn higher_vote(&self, begin: &SnapshotBegin) -> Result<Option<Vote>, Refused> {
        let own = self.own_vote().await?;
        Ok((own > begin.vote).then_some(own))
    }

    async fn take_chunk(&self, body: &Bytes) -> Result<Bytes, Refused> {
        let chunk = SnapshotChunk::decode(body).map_err(refused)?;
        let receiving = &mut self.transfers.lock().await.receiving;
        let Some(transfer) = receiving.as_mut().filter(|transfer| transfer.id == chunk.id) else {
            return Err(refused("this snapshot is not being received"));
        };
        if chunk.number < transfer.receiver.next_chunk() {
            // The transport repeats a call whose answer was lost.
            return Ok(SnapshotAnswer::Next(transfer.receiver.next_chunk()).encode());
        }
        let received = transfer.bytes + chunk.bytes.len() as u64;
        if let Err(refusal) = self.check_space(received).await {
            *receiving = None;
            return Err(refusal);
        }
        if let Err(error) = transfer.receiver.accept(chunk.number, chunk.bytes).await {
            *receiving = None;
            return Err(refused(error));
        }
        transfer.bytes = received;
        self.note_piece();
        self.deps.apply_status.activities().note_snapshot_step();
        Ok(SnapshotAnswer::Next(transfer.receiver.next_chunk()).encode())
    }

    /// Fails unless the disk has room for a state file of the `received` bytes, and a margin.
    async fn check_space(&self, received: u64) -> Result<(), Refused> {
        let disk = Arc::clone(&self.deps.disk);
        let free = self.deps.driver.blocking(move || disk.free_bytes());
        let free = free.await.map_err(refused)?;
        let needed = received.saturating_add(FREE_BYTES_MIN);
        if free < needed {
            return Err(refused(format!(
                "no space for a snapshot: {free} bytes are free, {needed} are needed"
            )));
        }
        Ok(())
    }

    /// Installs the received snapshot in a task of its own, which continues if the connection breaks. The leader's
    /// next call then finds the snapshot installed.
    async fn install(&self, begin: SnapshotBegin) -> Result<Bytes, Refused> {
        if let Some(vote) = self.higher_vote(&begin).await? {
            return Ok(SnapshotAnswer::Vote(vote).encode());
        }
        let (answer, answered) = oneshot::channel();
        let service = self.clone();
        let _detached = self.deps.driver.task(async move {
            // The caller may have stopped waiting.
            let _ = answer.send(service.install_now(begin).await);
        });
        answered.await.unwrap_or_else(|_| Err(refused("this node is stopping")))
    }

    /// Builds the new state file and compiles its module, and only then gives the snapshot to openraft.
    async fn install_now(&self, begin: SnapshotBegin) -> Result<Bytes, Refused> {
        let mut transfers = self.transfers.lock().await;
        if transfers.has_installed(&begin) {
            return Ok(SnapshotAnswer::Vote(begin.vote).encode());
        }
        let Some(transfer) = transfers.receiving.take_if(|transfer| transfer.id == begin.id) else {
            return Err(refused("this snapshot is not being received"));
        };
        let bytes = transfer.bytes;
        let activities = self.deps.apply_status.activities().clone();
        let modules = activities.recording(Arc::clone(&self.deps.modules));
        let building = transfer.receiver.finish_reporting(move || activities.note_snapshot_step());
        let received = building.await.map_err(refused)?;
        let view = received.view();
        let loading = move || query::load_active_module(&*view, &*modules);
        let loaded = self.deps.driver.blocking(loading).await;
        loaded.map_err(refused)?;
        let meta = received_meta(&received).map_err(refused)?;
        self.commit_guard.check(begin.vote, meta.last_log_id.into_iter()).await?;
        let index = received.position().index;
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(received)) };
        let installed = self.deps.consensus.raft().install_full_snapshot(begin.vote, snapshot);
        let answer = installed.await.map_err(refused)?;
        if answer.vote != begin.vote {
            // There is another leader. The snapshot was not installed.
            return Ok(SnapshotAnswer::Vote(answer.vote).encode());
        }
        let metrics = &self.deps.metrics;
        metrics.snapshot_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        tracing::info!(id = begin.id, index, bytes, "installed a snapshot");
        transfers.installed = Some(begin.id);
        Ok(SnapshotAnswer::Vote(answer.vote).encode())
    }

    /// Delays an append on the leader's stream while this node is behind with applying, or lacks memory or disk space.
    /// Heartbeats and votes are single calls, and so are not delayed.
    async fn wait_while_behind(&self) -> Result<(), Refused> {
        let started = self.deps.driver.now();
        while self.is_behind() {
            if self.deps.driver.now().saturating_duration_since(started) > APPEND_DELAY_MAX {
                return Err(refused("this node is too far behind in applying"));
            }
            self.deps.driver.sleep(APPEND_POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn is_behind(&self) -> bool {
        let metrics = self.deps.consensus.raft().metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        committed.saturating_sub(applied) > self.deps.apply_lag_max
            || self.deps.log.bytes_of(applied + 1..committed + 1) > APPLY_LAG_BYTES_MAX
            || self.deps.state.is_at_capacity()
            || self.deps.reserve.is_full()
    }

    fn received_bytes_counter(&self, envelope: &Envelope) -> Counter {
        let peer = Peer { peer: envelope.from.node };
        let received = &self.deps.metrics.peer_received_bytes;
        received.get_or_create(&peer).clone()
    }

    /// Serves a stream of appends. `frames` are those after the opening `envelope`, whose body is `opening`.
    async fn serve_appends(
        self: Arc<Self>,
        envelope: &Envelope,
        opening: &[u8],
        frames: BoxStream<'static, Bytes>,
    ) -> Result<BoxStream<'static, Result<Bytes, Refused>>, Refused> {
        self.admit(envelope).await?;
        let received_bytes = self.received_bytes_counter(envelope);
        let raft = self.deps.consensus.raft().clone();
        let driver = self.deps.driver.clone();
        let window = AppendWindow::new(self.deps.log.unsynced_bytes_max());
        let leader = envelope.from.node;
        let mut previous = rpc::decode_opening(opening).map_err(refused)?;
        // Dropping `stream_guard` tells `succession` that the leader may be gone.
        let stream_guard = self.succession.watch_stream(leader);
        let requests = hold_until_end(frames, stream_guard).then(move |body| {
            let service = Arc::clone(&self);
            received_bytes.inc_by(body.len() as u64);
            let previous = previous.take();
            let room = window.clone().reserve(body.len());
            async move {
                let permit = room.await;
                let append = service.receive_streamed_append(leader, &body, previous).await;
                append.map(|append| (append, permit))
            }
        });
        let answers = append_pipeline::submit(raft, &driver, end_at_refusal(requests).boxed())
            .map(|answer| answer.map(|result| rpc::encode_stream_result(&result)).map_err(refused));
        Ok(answers.boxed())
    }
}

/// Returns the same frames, and drops `guard` after the last one.
fn hold_until_end<G>(frames: BoxStream<'static, Bytes>, guard: G) -> impl Stream<Item = Bytes> {
    let ended = stream::once(async move { drop(guard) });
    frames.chain(ended.filter_map(|()| std::future::ready(None)))
}

/// Ends a stream of appends at the first one that is invalid or refused, and logs the reason.
fn end_at_refusal<T>(requests: impl Stream<Item = Result<T, Refused>>) -> impl Stream<Item = T> {
    requests
        .map(|request| request.map_err(|error| tracing::warn!(%error, "ended a stream of appends")))
        .take_while(|request| std::future::ready(request.is_ok()))
        .filter_map(|request| std::future::ready(request.ok()))
}

impl Service for PeerService {
    fn call(
        self: Arc<Self>,
        caller: Caller,
        frame: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, Refused>> {
        Box::pin(async move { self.answer(caller, frame).await })
    }

    fn stream(
        self: Arc<Self>,
        caller: Caller,
        mut frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, Refused>>, Refused>> {
        Box::pin(async move {
            let opening = frames.next().await.ok_or_else(|| refused("an empty stream"))?;
            let (envelope, body) = Envelope::decode(&opening).map_err(refused)?;
            caller.check(envelope.from.node)?;
            if envelope.kind != Kind::AppendStream {
                return Err(refused("this message does not open a stream"));
            }
            self.serve_appends(&envelope, body, frames).await
        })
    }

    fn note_piece(&self) {
        self.last_piece.record(self.deps.driver.now());
    }
}
