//! [`Client`], the handle that applications use, and the results of its calls.
//!
//! The session runs in a background *task* (`task.rs`). Most methods send it an event, and wait for the reply.

use std::{sync::Arc, time::Duration};

use quorate_protocol::{
    CommitIndex, LogIndex, NodeId, RequestId, SessionId, SessionSecret,
    v2::{Consistency, Member},
};
use tokio::{
    sync::{broadcast, mpsc::error::TrySendError, oneshot, watch},
    time::Instant,
};

use crate::{
    CallError, ClientBuilder, ClientEvents, CloseError, ConnectError, NotAppliedReason,
    ServerRequests, SessionDeadline, parent_span,
    session::{QueryKind, QueuedCommand, SessionEvent},
    task::TaskHandle,
};

/// Time for the cluster to confirm that it closed the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest timeout of a call or a connection attempt.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedCommand<R = Vec<u8>> {
    /// Id of the command within its session.
    pub request_id: RequestId,
    /// Log index at which the command took effect.
    pub commit_index: CommitIndex,
    /// Response of the module.
    pub response: R,
}

/// Result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryAnswer<A = Vec<u8>> {
    /// Log index up to which the answer includes all changes.
    pub applied_index: LogIndex,
    /// Answer of the module.
    pub answer: A,
}

/// Leader and members of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Voters and learners.
    pub members: Vec<Member>,
}

/// State of a client's connection to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionState {
    /// Not connected, and not trying to connect. Calls wait for [`Client::connect`]. They fail if
    /// the session has ended.
    Disconnected,
    /// Trying to reach the leader. Calls wait.
    Connecting,
    /// Connected to a node that serves the session.
    Connected,
}

/// Client with a durable session. Clones share the session.
///
/// When the last clone is dropped, the connection ends, and the session expires after its timeout.
/// [`Client::close`] ends the session at once.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) task: Arc<TaskHandle>,
    pub(crate) call_timeout: Duration,
    pub(crate) connect_timeout: Duration,
}

impl Client {
    /// Creates a builder for a client of the cluster at `endpoints`.
    ///
    /// Endpoints have the form `tcp://host:port`. One reachable node is enough, because the client
    /// learns the addresses of the others. The example adds a *capability*: a name and a value that
    /// describe this client, and that the module can read.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |_, endpoints| {
    /// use quorate_client::Client;
    ///
    /// let client = Client::builder(endpoints).capability("worker", "v1.2").connect().await?;
    /// # Ok(())
    /// # });
    /// ```
    pub fn builder<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> ClientBuilder {
        ClientBuilder::new(endpoints.into_iter().map(Into::into).collect())
    }

    /// Returns a clone with another timeout for commands and queries, at most one day.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let patient = client.with_call_timeout(std::time::Duration::from_secs(60));
    /// patient.call_bytes(kv::set("a", "1")).await?;
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn with_call_timeout(&self, timeout: Duration) -> Self {
        Self { call_timeout: timeout, ..self.clone() }
    }

    /// Waits until the client is connected. Starts to connect if it is
    /// [`Disconnected`](ConnectionState::Disconnected).
    ///
    /// Cancel-safe: the client keeps trying to connect.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |_, endpoints| {
    /// # use quorate_client::Client;
    /// let client = Client::builder(endpoints).build()?;
    /// client.connect().await?;
    /// assert!(client.session_id().is_some());
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// - [`ConnectError::NoSession`] if the session was refused or has ended.
    /// - [`ConnectError::IdentityRequired`] if all reachable nodes require encryption.
    /// - [`ConnectError::TimedOut`] after the connect timeout. The client keeps trying.
    pub async fn connect(&self) -> Result<(), ConnectError> {
        let deadline = deadline(self.connect_timeout);
        let (reply, answer) = oneshot::channel();
        let event = SessionEvent::Connect { deadline, reply };
        self.task.calls.send(event).await.map_err(|_| ConnectError::Stopped)?;
        answer.await.map_err(|_| ConnectError::Stopped)?
    }

    /// Runs a command. The cluster applies it exactly once.
    ///
    /// `payload` has at most 1 MiB. Commands of one client take effect in the order in which their
    /// futures were first polled. While the client is not connected, commands wait.
    ///
    /// Not cancel-safe: if the future is dropped, a command that was already sent may still be
    /// applied. A command that was not sent yet is discarded.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let applied = client.call_bytes(kv::set("a", "1")).await?;
    /// println!("command {} took effect at {}", applied.request_id, applied.commit_index);
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`CallError`] tells whether the command may have been applied. After the call timeout, the
    /// client keeps sending a command that it already sent once, until it has an outcome or a node
    /// refuses it as overloaded.
    pub async fn call_bytes(&self, payload: Vec<u8>) -> Result<AppliedCommand, CallError> {
        self.submit(|deadline, reply| {
            let parent = parent_span::current();
            SessionEvent::Call(QueuedCommand { payload, parent, deadline, reply })
        })
        .await
    }

    /// Waits for the outcome of a command whose call failed with [`CallError::OutcomeUnknown`].
    ///
    /// The command keeps its id, so it is not applied twice. The client keeps the last 256 outcomes
    /// that no call received, up to 4 MiB together. Each can be fetched once.
    ///
    /// After [`ClientBuilder::resume`], this also returns the outcome of the last commands of the
    /// earlier process, until this client sends a command.
    ///
    /// Cancel-safe, except that an outcome is lost if the future is dropped just after the outcome
    /// arrived.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// use quorate_client::CallError;
    ///
    /// # let hurried = client.with_call_timeout(std::time::Duration::from_millis(1));
    /// let applied = match hurried.call_bytes(kv::set("a", "1")).await {
    ///     // The command was sent. A new call would be a second command.
    ///     Err(CallError::OutcomeUnknown { request_id }) => client.outcome(request_id).await?,
    ///     // The command was not applied, so it is safe to call again.
    ///     Err(CallError::NotApplied { .. }) => client.call_bytes(kv::set("a", "1")).await?,
    ///     other => other?,
    /// };
    /// assert_eq!(applied.response, b"");
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// The same as [`Client::call_bytes`]. Fails with [`CallError::OutcomeLost`] at once if this
    /// client does not have the command any more, or if another call waits for it. Fails with
    /// [`CallError::NotApplied`] if the cluster has not received the command. Before the first
    /// connection, fails with [`CallError::OutcomeUnknown`] at once: call [`Client::connect`] first.
    pub async fn outcome(&self, request_id: RequestId) -> Result<AppliedCommand, CallError> {
        self.submit(|deadline, reply| SessionEvent::Outcome { request_id, deadline, reply }).await
    }

    /// Runs a linearizable query. The answer includes every command that any client got a response
    /// to before the query began.
    ///
    /// `payload` has at most 1 MiB. Cancel-safe.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let applied = client.call_bytes(kv::set("a", "1")).await?;
    /// let answer = client.query_bytes(kv::get("a")).await?;
    /// assert_eq!(answer.answer, kv::value(Some("1")));
    /// assert!(answer.applied_index >= applied.commit_index);
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`CallError`]. Queries change nothing, so it is always safe to repeat them.
    pub async fn query_bytes(&self, payload: Vec<u8>) -> Result<QueryAnswer, CallError> {
        self.query_with(Consistency::Linearizable, payload).await
    }

    /// Runs a query that may return old data. It is faster than [`Client::query_bytes`], because
    /// the leader does not ask the other nodes.
    ///
    /// [`QueryAnswer::applied_index`] tells how recent the data is. `payload` has at most 1 MiB.
    /// Cancel-safe. [`ClientBuilder::query_stale_bytes`] works without a leader, too.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let answer = client.query_stale_bytes(kv::get("a")).await?;
    /// println!("as of log index {}: {:?}", answer.applied_index, answer.answer);
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// The same as [`Client::query_bytes`].
    pub async fn query_stale_bytes(&self, payload: Vec<u8>) -> Result<QueryAnswer, CallError> {
        self.query_with(Consistency::Stale, payload).await
    }

    pub(crate) async fn query_with(
        &self,
        consistency: Consistency,
        payload: Vec<u8>,
    ) -> Result<QueryAnswer, CallError> {
        self.submit(|deadline, reply| {
            let kind = QueryKind::Module { consistency, payload, reply };
            SessionEvent::Query { kind, parent: parent_span::current(), deadline }
        })
        .await
    }

    /// Asks the connected node for the leader and the members of the cluster. Cancel-safe.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, _| {
    /// let topology = client.topology().await?;
    /// assert_eq!(topology.members.len(), 1);
    /// assert_eq!(topology.leader, Some(topology.members[0].node));
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`CallError`] if the call timeout passed or the session has ended.
    pub async fn topology(&self) -> Result<Topology, CallError> {
        self.submit(|deadline, reply| SessionEvent::Query {
            kind: QueryKind::Topology { reply },
            parent: None,
            deadline,
        })
        .await
    }

    /// Returns a receiver for changes of the leader and the members. Its value is `None` until the
    /// client connects for the first time.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, _| {
    /// let mut topology = client.watch_topology();
    /// println!("{:?}", *topology.wait_for(Option::is_some).await?);
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn watch_topology(&self) -> watch::Receiver<Option<Topology>> {
        self.task.topology.clone()
    }

    /// Sends a call to the client's task and waits for the result.
    pub(crate) async fn submit<T>(
        &self,
        event: impl FnOnce(Instant, oneshot::Sender<Result<T, CallError>>) -> SessionEvent,
    ) -> Result<T, CallError> {
        let deadline = deadline(self.call_timeout);
        let (reply, answer) = oneshot::channel();
        // If the queue to the task is full, wait for room until the deadline. If the task has ended, `reply` is dropped
        // with the event, so waiting for `answer` fails, and the call returns `Stopped`.
        if let Err(TrySendError::Full(event)) = self.task.calls.try_send(event(deadline, reply)) {
            // Boxed, because this wait is rare, and would make the future of each call several times as large.
            let queued = Box::pin(tokio::time::timeout_at(deadline, self.task.calls.send(event)));
            if queued.await.is_err() {
                return Err(CallError::NotApplied { reason: NotAppliedReason::Deadline });
            }
        }
        // No timeout is needed: the task answers at the deadline at the latest.
        answer.await.unwrap_or(Err(CallError::Stopped))
    }

    /// Takes the stream of *requests*, the messages that the module sends to this client. Returns `None` if any clone
    /// has taken the stream before.
    ///
    /// Until then, requests wait. The cluster sends at most 10 requests that are not acknowledged.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let mut requests = client.requests().expect("nothing else took them");
    /// client.call_bytes(kv::watch("a")).await?;
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// let request = requests.next().await.expect("the session has not ended");
    /// assert_eq!(request.payload, kv::notification("a", "1"));
    /// request.ack();
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn requests(&self) -> Option<ServerRequests> {
        self.task.requests.lock().expect("no thread panics while it holds the lock").take()
    }

    /// Returns a stream of everything that happens in this client from now on: calls, messages,
    /// timers and connections. It is meant for debugging and tests.
    ///
    /// A slow reader misses events, but never slows down the client.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// let mut events = client.events();
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// let event = events.next().await.expect("the session has not ended")?;
    /// println!("{:?} while {:?}", event.kind, event.state);
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn events(&self) -> ClientEvents {
        let receiver = match self.task.events.upgrade() {
            Some(events) => events.subscribe(),
            // The session has ended. Return a stream that has ended, too.
            None => broadcast::channel(1).1,
        };
        ClientEvents { receiver }
    }

    /// Returns a receiver for the state of the connection. It may skip short-lived states.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, _| {
    /// use quorate_client::ConnectionState;
    ///
    /// let mut state = client.state();
    /// state.wait_for(|state| *state == ConnectionState::Connected).await?;
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn state(&self) -> watch::Receiver<ConnectionState> {
        self.task.state.clone()
    }

    /// Returns the id of the session, or `None` if there is no session yet.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, _| {
    /// println!("session {}", client.session_id().expect("the client has connected"));
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn session_id(&self) -> Option<SessionId> {
        self.session().map(|(session, _)| session)
    }

    /// Returns the id and the secret of the session, or `None` if there is no session yet. With
    /// them, [`ClientBuilder::resume`] continues the session in another process.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, endpoints| {
    /// # use quorate_client::Client;
    /// let (session, secret) = client.session().expect("the client has connected");
    /// let resumed = Client::builder(endpoints).resume(session, secret).connect().await?;
    /// assert_eq!(resumed.session_id(), Some(session));
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn session(&self) -> Option<(SessionId, SessionSecret)> {
        self.task.credentials.borrow().map(|credentials| (credentials.session, credentials.secret))
    }

    /// Returns the deadline of the session, which moves on with each confirmed keep-alive. A client that is cut off
    /// does not hear of the expiry of its session. So stop using the session's locks when the deadline passes.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # async fn use_the_lock() {}
    /// # run_example(async |client, _| {
    /// tokio::select! {
    ///     // After a pause of the process, look at the deadline first.
    ///     biased;
    ///     () = client.session_deadline().passed() => println!("the lock may be lost"),
    ///     () = use_the_lock() => println!("done"),
    /// }
    /// # Ok(())
    /// # });
    /// ```
    #[must_use]
    pub fn session_deadline(&self) -> SessionDeadline {
        SessionDeadline { confirmation: self.task.confirmation.clone() }
    }

    /// Returns the number of commands that wait for an outcome, sent or not. Cancel-safe.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// assert_eq!(client.pending().await, 0);
    /// # Ok(())
    /// # });
    /// ```
    pub async fn pending(&self) -> usize {
        let (reply, answer) = oneshot::channel();
        // If the task has ended, no command waits.
        if self.task.calls.send(SessionEvent::Pending { reply }).await.is_err() {
            return 0;
        }
        answer.await.unwrap_or(0)
    }

    /// Closes the connection, but not the session. Pending calls fail with
    /// [`CallError::Disconnected`].
    ///
    /// [`Client::connect`] continues the session, unless the session timeout has passed. If the
    /// future is dropped, the client may still disconnect.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |client, _| {
    /// let session = client.session_id();
    /// client.disconnect().await;
    /// client.connect().await?;
    /// assert_eq!(client.session_id(), session);
    /// # Ok(())
    /// # });
    /// ```
    pub async fn disconnect(&self) {
        let (reply, answer) = oneshot::channel();
        if self.task.calls.send(SessionEvent::Disconnect { reply }).await.is_ok() {
            // An error means that the task has ended, and the connection with it.
            let _ = answer.await;
        }
    }

    /// Closes the session. Pending calls fail with [`CallError::SessionEnded`].
    ///
    /// If the future is dropped, the client may still close the session.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// client.close().await?;
    /// assert!(client.call_bytes(kv::set("a", "1")).await.is_err());
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`CloseError`] if the cluster does not confirm within 5 s. The session then expires after
    /// its timeout.
    pub async fn close(&self) -> Result<(), CloseError> {
        let deadline = deadline(CLOSE_TIMEOUT);
        let (reply, answer) = oneshot::channel();
        let event = SessionEvent::Close { deadline, reply };
        self.task.calls.send(event).await.map_err(|_| CloseError)?;
        answer.await.unwrap_or(Err(CloseError))
    }
}

pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(TIMEOUT_MAX)
}
