//! Sends commands and queries to the leader. They need no session, so many share a connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::{NodeConnection, Transport as _};
use quorate_core::module::ModuleHash;
use quorate_protocol::v2::{ClientMessage, Outcome, Revision, ServerMessage};
use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout_at;

use crate::cluster::Cluster;
use crate::payloads::RequestJson;
use crate::problem::{Applied, Problem};

/// Pauses before a request is sent again.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A leader that does not answer for so long may be dead.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);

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
    /// No attempt succeeded before the deadline.
    NoAnswer {
        /// A leader may have executed the command.
        may_be_applied: bool,
        /// Reason of the last failure.
        reason: String,
    },
    /// The request is wrong.
    Refused(Problem),
}

/// A request cannot be encoded.
#[derive(Debug)]
pub(crate) enum EncodeError {
    /// Try again later.
    NotNow(String),
    /// The request is wrong.
    Refused(Problem),
}

#[derive(Debug)]
pub(crate) struct LeaderClient {
    cluster: Cluster,
    /// By the address of the node and the name of the client.
    connections: Mutex<BTreeMap<(String, String), Arc<Connection>>>,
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
        Self { cluster, connections: Mutex::default() }
    }

    /// Sends a request until the leader gives an outcome that will not change. Encodes it again for each
    /// attempt, because the active module may have changed. `make_message` gets the hash of this module and
    /// the payload.
    pub(crate) async fn request(
        &self,
        client: Option<&str>,
        deadline: Instant,
        request: &RequestJson,
        make_message: impl Fn(ModuleHash, Vec<u8>) -> Message + Send + Sync,
    ) -> Result<LeaderAnswer, RequestError> {
        let driver = &self.cluster.driver;
        let mut may_be_applied = false;
        let mut pause = PAUSE_MIN;
        loop {
            let attempt = async {
                match self.cluster.encode(request).await {
                    Ok((module, payload)) => {
                        Ok(self.attempt(client, make_message(module, payload)).await)
                    }
                    Err(EncodeError::NotNow(reason)) => Ok(Err(FailedAttempt::not_sent(reason))),
                    Err(EncodeError::Refused(problem)) => Err(problem),
                }
            };
            let failure = match timeout_at(deadline, attempt).await {
                Ok(Ok(Ok(answer))) => return Ok(answer),
                Ok(Ok(Err(failure))) => failure,
                Ok(Err(problem)) if may_be_applied => {
                    return Err(RequestError::Refused(problem.applied(Applied::Unknown)));
                }
                Ok(Err(problem)) => return Err(RequestError::Refused(problem)),
                // The attempt may have been sent.
                Err(_) => FailedAttempt::lost("the leader does not answer"),
            };
            may_be_applied |= failure.may_be_applied;
            let next = pause.max(failure.pause);
            if driver.now() + next >= deadline {
                return Err(RequestError::NoAnswer { may_be_applied, reason: failure.reason });
            }
            driver.sleep(next).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn attempt(
        &self,
        client: Option<&str>,
        message: Message,
    ) -> Result<LeaderAnswer, FailedAttempt> {
        let leader = self.cluster.leader();
        let leader = leader.ok_or_else(|| FailedAttempt::not_sent("the cluster has no leader"))?;
        let connection = self.connection(leader, client).await?;
        let answer = connection.ask(message);
        let answer = tokio::select! {
            answer = answer => answer?,
            () = self.cluster.driver.sleep(ANSWER_TIME_MAX) => {
                // Use another connection for the next attempt.
                connection.waiting().end();
                return Err(FailedAttempt::lost("the leader does not answer"));
            }
        };
        let retry = |reason: &str, pause_ms: u32| {
            let pause = Duration::from_millis(pause_ms.into()).min(PAUSE_MAX);
            Err(FailedAttempt { pause, ..FailedAttempt::not_sent(reason) })
        };
        match answer.outcome {
            Outcome::NotLeader { .. } => retry("the leader changes", 0),
            Outcome::Overloaded { retry_after_ms } => retry("the cluster is busy", retry_after_ms),
            Outcome::DiskFull { retry_after_ms } => {
                retry("the disks are nearly full", retry_after_ms)
            }
            Outcome::Migrating => retry("a migration is changing the data", 100),
            Outcome::NoModule => retry("the cluster has no module yet", 100),
            Outcome::Unknown => Err(FailedAttempt::lost("the leader changed during the command")),
            _ => Ok(answer),
        }
    }

    async fn connection(
        &self,
        leader: String,
        client: Option<&str>,
    ) -> Result<Arc<Connection>, FailedAttempt> {
        let key = (leader.clone(), client.unwrap_or_default().to_owned());
        {
            let mut connections = self.connections();
            connections.retain(|_, connection| !connection.waiting().has_ended);
            if let Some(connection) = connections.get(&key) {
                return Ok(Arc::clone(connection));
            }
        }
        let connecting = self.cluster.transport(client).connect(leader);
        let connection = tokio::select! {
            connection = connecting => connection.map_err(FailedAttempt::not_sent)?,
            () = self.cluster.driver.sleep(CONNECT_TIME_MAX) => {
                return Err(FailedAttempt::not_sent("cannot connect to the leader"));
            }
        };
        let announcement = Revision::NEWEST.announcement().encode();
        let sent = connection.outgoing.send(announcement.map_err(FailedAttempt::not_sent)?).await;
        sent.map_err(|_| FailedAttempt::not_sent("the connection to the leader has ended"))?;
        let connection = Connection::start(connection, &self.cluster.driver);
        self.connections().insert(key, Arc::clone(&connection));
        Ok(connection)
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<(String, String), Arc<Connection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes a message with a correlation number.
pub(crate) type Message = Box<dyn FnOnce(u64) -> ClientMessage + Send>;

/// A connection that many requests share. It ends when nothing refers to it any more.
#[derive(Debug)]
struct Connection {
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
    fn start(connection: NodeConnection, driver: &Driver) -> Arc<Self> {
        let NodeConnection { outgoing, mut incoming } = connection;
        let waiting = Arc::<Mutex<Waiting>>::default();
        let answered = Arc::clone(&waiting);
        driver.task(async move {
            while let Some(frame) = incoming.recv().await {
                if let Ok(ServerMessage::QueryResponse { correlation, applied_index, outcome }) =
                    ServerMessage::decode(&frame)
                    && let Some(reply) = lock(&answered).requests.remove(&correlation)
                {
                    // The client may have gone away.
                    let _ = reply.send(LeaderAnswer { index: applied_index.get(), outcome });
                }
            }
            lock(&answered).end();
        });
        Arc::new(Self { outgoing, waiting })
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }

    async fn ask(&self, message: Message) -> Result<LeaderAnswer, FailedAttempt> {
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
        let frame = message(correlation).encode().map_err(FailedAttempt::not_sent)?;
        let lost = || FailedAttempt::lost("the connection to the leader has ended");
        self.outgoing.send(frame).await.map_err(|_| lost())?;
        answer.await.map_err(|_| lost())
    }
}

fn lock(waiting: &Mutex<Waiting>) -> MutexGuard<'_, Waiting> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}
