//! Sends commands and queries to the leader. They need no session, so many share a connection.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_client::{NodeConnection, Transport as _};
use quorate_core::module::ModuleHash;
use quorate_engine::PayloadKind;
use quorate_protocol::v2::{Outcome, Revision, ServerMessage};
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use tokio::sync::{mpsc, oneshot};

use crate::cluster::Cluster;
use crate::payloads::{EncodeError, RequestJson};
use crate::problem::Problem;

/// Pauses before a request is sent again.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A leader that does not answer for so long may be dead.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);
const NO_LEADER: &str = "the cluster has no leader";
const SILENT: &str = "the leader does not answer";
pub(crate) const BEHIND: &str = "this node is behind the leader";

/// An encoded message.
type Frame = Result<Vec<u8>, quorate_protocol::EncodeError>;

/// Answer of the leader.
#[derive(Debug)]
pub(crate) struct LeaderAnswer {
    /// Log entry that executed the command, or that the query has seen last.
    pub(crate) index: u64,
    /// A final outcome, or one that does not change by itself.
    pub(crate) outcome: Outcome,
}

/// The leader has not answered.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// No attempt succeeded in time. Has the reason of the last failure.
    NoAnswer(String),
    /// The request is wrong.
    Refused(Problem),
}

/// The result of all attempts to send a request.
#[derive(Debug)]
pub(crate) struct Attempts {
    pub(crate) result: Result<LeaderAnswer, RequestError>,
    /// A leader may have executed an attempt whose outcome is not in `result`.
    pub(crate) is_one_lost: bool,
}

/// The state of a request, for the case that its time ends.
#[derive(Default)]
struct Progress {
    /// An earlier attempt may have been executed.
    is_one_lost: bool,
    /// The present attempt may have been executed.
    is_sent: bool,
    /// The last failure, or the step that the request waits for.
    reason: Cow<'static, str>,
}

#[derive(Debug)]
pub(crate) struct LeaderClient {
    cluster: Cluster,
    /// By the name of the client.
    connections: Mutex<BTreeMap<String, Arc<Connection>>>,
    /// Keeps the requests that wait for a new leader from opening a connection each.
    connecting: tokio::sync::Mutex<()>,
}

/// Another attempt may succeed.
struct FailedAttempt {
    may_be_applied: bool,
    reason: String,
    /// Pause that the node asked for.
    pause: Duration,
}

impl FailedAttempt {
    fn not_sent(reason: impl ToString) -> Self {
        Self { may_be_applied: false, reason: reason.to_string(), pause: Duration::ZERO }
    }

    fn lost(reason: impl ToString) -> Self {
        Self { may_be_applied: true, ..Self::not_sent(reason) }
    }
}

impl LeaderClient {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, connections: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }

    /// Sends a request until the leader gives an outcome that will not change soon, until the majority is
    /// lost, or until `expired` completes. Encodes it again for each attempt, because the active module may
    /// have changed. `make_message` gets a correlation number, the hash of this module and the payload.
    ///
    /// This node has applied the entry of the answer, so it has the module that can decode it.
    pub(crate) async fn request(
        &self,
        client: Option<&str>,
        expired: impl Future<Output = ()>,
        request: &RequestJson,
        make_message: impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync,
    ) -> Attempts {
        let mut progress = Progress { reason: BEHIND.into(), ..Progress::default() };
        let result = tokio::select! {
            biased;
            result = self.repeat(client, request, &make_message, &mut progress) => Some(result),
            () = expired => None,
        };
        let Progress { is_one_lost, is_sent, reason } = progress;
        match result {
            Some(result) => Attempts { result, is_one_lost },
            None => {
                let result = Err(RequestError::NoAnswer(reason.into_owned()));
                Attempts { result, is_one_lost: is_one_lost || is_sent }
            }
        }
    }

    async fn repeat(
        &self,
        client: Option<&str>,
        request: &RequestJson,
        make_message: &(impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync),
        progress: &mut Progress,
    ) -> Result<LeaderAnswer, RequestError> {
        let mut pause = PAUSE_MIN;
        loop {
            let failure = match self.cluster.encode_for_leader(request).await {
                Ok((module, payload)) => {
                    let message = |correlation| make_message(correlation, module, payload);
                    match self.attempt(client, message, progress).await {
                        // The cluster refuses a command for another module, but a query names none.
                        Ok(LeaderAnswer { index: index @ 1.., .. })
                            if request.kind == PayloadKind::Query
                                && !self.cluster.was_active(module, index) =>
                        {
                            FailedAttempt::not_sent("the module has changed")
                        }
                        Ok(answer) => return Ok(answer),
                        Err(failure) => failure,
                    }
                }
                Err(EncodeError::NotNow(reason)) => FailedAttempt::not_sent(reason),
                Err(EncodeError::Refused(problem)) => return Err(RequestError::Refused(problem)),
            };
            let is_one_lost = progress.is_one_lost || failure.may_be_applied;
            *progress = Progress { is_one_lost, is_sent: false, reason: failure.reason.into() };
            // Only after an attempt: the leader may have a majority that this node cannot reach.
            if let Some(problem) = self.cluster.lost_majority() {
                return Err(RequestError::NoAnswer(problem));
            }
            self.cluster.driver.sleep(pause.max(failure.pause)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn attempt(
        &self,
        client: Option<&str>,
        message: impl FnOnce(u64) -> Frame,
        progress: &mut Progress,
    ) -> Result<LeaderAnswer, FailedAttempt> {
        let driver = &self.cluster.driver;
        let leader = self.cluster.consensus.leadership().leader;
        let leader = leader.ok_or_else(|| FailedAttempt::not_sent(NO_LEADER))?;
        let connection = match self.open_connection(leader, client) {
            Some(connection) => connection,
            None => Box::pin(tokio::time::timeout(CONNECT_TIME_MAX, self.connect(leader, client)))
                .await
                .map_err(|_| FailedAttempt::not_sent("cannot connect to the leader"))??,
        };
        progress.is_sent = true;
        progress.reason = SILENT.into();
        let answer = tokio::select! {
            biased;
            answer = connection.ask(message) => answer?,
            () = driver.sleep(ANSWER_TIME_MAX) => {
                // Use another connection for the next attempt.
                connection.waiting().end();
                return Err(FailedAttempt::lost(SILENT));
            }
        };
        let retry = |reason: &str, pause_ms: u32| {
            let pause = Duration::from_millis(pause_ms.into()).min(PAUSE_MAX);
            Err(FailedAttempt { pause, ..FailedAttempt::not_sent(reason) })
        };
        match answer.outcome {
            Outcome::NotLeader { .. } => retry("the leader changes", 0),
            Outcome::Overloaded { retry_after_ms } => {
                retry("the leader is busy, or has no majority", retry_after_ms)
            }
            Outcome::Migrating => retry("a migration is changing the data", 100),
            Outcome::NoModule => retry("the cluster has no module yet", 100),
            Outcome::Unknown => Err(FailedAttempt::lost("the leader changed during the command")),
            _ => {
                progress.reason = BEHIND.into();
                self.cluster.wait_until_applied(answer.index).await;
                Ok(answer)
            }
        }
    }

    fn open_connection(&self, leader: NodeId, client: Option<&str>) -> Option<Arc<Connection>> {
        let connections = self.connections();
        let connection = connections.get(client.unwrap_or_default())?;
        (connection.leader == leader && !connection.waiting().has_ended)
            .then(|| Arc::clone(connection))
    }

    async fn connect(
        &self,
        leader: NodeId,
        client: Option<&str>,
    ) -> Result<Arc<Connection>, FailedAttempt> {
        let _connecting = self.connecting.lock().await;
        if let Some(connection) = self.open_connection(leader, client) {
            return Ok(connection);
        }
        if self.cluster.consensus.leadership().leader != Some(leader) {
            return Err(FailedAttempt::not_sent("the leader changes"));
        }
        let address = self.cluster.consensus.client_address(leader);
        let address = address.ok_or_else(|| FailedAttempt::not_sent(NO_LEADER))?;
        let transport = self.cluster.acting_for(client, self.cluster.transport_to(leader));
        let connection = transport.connect(address).await.map_err(FailedAttempt::not_sent)?;
        let announcement = Revision::NEWEST.announcement().encode();
        let sent = connection.outgoing.send(announcement.map_err(FailedAttempt::not_sent)?).await;
        sent.map_err(|_| FailedAttempt::not_sent("the connection to the leader has ended"))?;
        let connection = Connection::start(leader, connection, &self.cluster.driver);
        let mut connections = self.connections();
        connections.retain(|_, other| other.leader == leader && !other.waiting().has_ended);
        connections.insert(client.unwrap_or_default().to_owned(), Arc::clone(&connection));
        Ok(connection)
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Connection>>> {
        self.connections.lock()
    }
}

/// A connection that many requests share. It ends when nothing refers to it any more.
#[derive(Debug)]
struct Connection {
    leader: NodeId,
    outgoing: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Mutex<Waiting>>,
}

/// Requests that wait for an answer.
#[derive(Debug, Default)]
struct Waiting {
    requests: BTreeMap<u64, oneshot::Sender<LeaderAnswer>>,
    last_correlation: u64,
    has_ended: bool,
}

impl Waiting {
    /// Fails all requests, and those that come later.
    fn end(&mut self) {
        self.has_ended = true;
        self.requests.clear();
    }
}

impl Connection {
    fn start(leader: NodeId, connection: NodeConnection, driver: &Driver) -> Arc<Self> {
        let NodeConnection { outgoing, mut incoming } = connection;
        let waiting = Arc::<Mutex<Waiting>>::default();
        let answered = Arc::clone(&waiting);
        driver.task(async move {
            while let Some(frame) = incoming.recv().await {
                if let Ok(ServerMessage::QueryResponse { correlation, applied_index, outcome }) =
                    ServerMessage::decode(&frame)
                    && let Some(reply) = answered.lock().requests.remove(&correlation)
                {
                    // The client may have gone away.
                    let _ = reply.send(LeaderAnswer { index: applied_index.get(), outcome });
                }
            }
            answered.lock().end();
        });
        Arc::new(Self { leader, outgoing, waiting })
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    /// Sends the message that `message` makes with a correlation number.
    async fn ask(&self, message: impl FnOnce(u64) -> Frame) -> Result<LeaderAnswer, FailedAttempt> {
        let (reply, answer) = oneshot::channel();
        let correlation = {
            let mut waiting = self.waiting();
            if waiting.has_ended {
                return Err(FailedAttempt::not_sent("the connection to the leader has ended"));
            }
            waiting.last_correlation += 1;
            let correlation = waiting.last_correlation;
            waiting.requests.insert(correlation, reply);
            correlation
        };
        let frame = message(correlation).map_err(FailedAttempt::not_sent)?;
        let lost = || FailedAttempt::lost("the connection to the leader has ended");
        self.outgoing.send(frame).await.map_err(|_| lost())?;
        answer.await.map_err(|_| lost())
    }
}
