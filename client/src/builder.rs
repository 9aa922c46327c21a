//! The settings of a client, and the two requests that need no session: the topology (the leader and the members), and
//! a stale query.

#[cfg(feature = "typed")]
mod template;

use std::{sync::Arc, time::Duration};

use quorate_layout::names::PLACE_CAPABILITY;
use quorate_protocol::{Capabilities, RequestId, SessionId, SessionSecret};

#[cfg(feature = "typed")]
pub(crate) use self::template::SessionTemplate;
use crate::{
    Client, ConnectError, OsRandomness, PlainTransport, QueryAnswer, Randomness, StaleQueryError,
    Topology, Transport, randomness,
    session::{SessionConfig, SessionCredentials, is_endpoint},
    sessionless::SessionlessClient,
    task,
};

/// Builder for a [`Client`], from [`Client::builder`].
///
/// All timeouts must be between 1 ms and 49 days. For calls and for connecting, at most one day takes effect.
#[must_use = "call `connect` or `build` to get a client"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    capabilities: Capabilities,
    session_timeout: Option<Duration>,
    request_timeout: Duration,
    reports_query_ids: bool,
    waits_at_sessions_max: bool,
    call_timeout: Duration,
    attempt_timeout: Duration,
    connect_timeout: Duration,
    resume: Option<SessionCredentials>,
    transport: Arc<dyn Transport>,
    randomness: Box<dyn Randomness>,
    events_queued_max: usize,
}

impl ClientBuilder {
    pub(crate) fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            capabilities: Capabilities::default(),
            session_timeout: None,
            request_timeout: Duration::from_secs(10),
            reports_query_ids: false,
            waits_at_sessions_max: true,
            call_timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(30),
            resume: None,
            transport: Arc::new(PlainTransport),
            randomness: Box::new(OsRandomness),
            events_queued_max: crate::events::EVENTS_QUEUED_MAX,
        }
    }

    /// Adds a capability: a name and a value that describe this client, such as `resize` and `v1`. The module can read
    /// it. Replaces an earlier value of `key`.
    ///
    /// A client has at most 128 capabilities. A key or value has at most 1 KiB, and all together
    /// have at most 16 KiB.
    pub fn capability(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.capabilities.0.insert(key.into(), value.into());
        self
    }

    /// Sets the time without contact after which the session expires. The cluster has a default,
    /// and may shorten or lengthen the timeout.
    ///
    /// The client sends a keep-alive every third of this time.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = Some(timeout);
        self
    }

    /// Sets the time after which the client sends an unanswered command or query again. 10 s by default. The time starts
    /// again while an answer is arriving. The call goes on until `call_timeout`.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Gives the [error of a rejected query](crate::CallError::Rejected) a `request_id`, by which
    /// `quorate module logs --search` finds the query. By default, only the errors of commands have one.
    pub fn report_query_ids(mut self) -> Self {
        self.reports_query_ids = true;
        self
    }

    /// Sets the time after which a command or query fails, at most one day. 30 s by default.
    ///
    /// [`Client::with_call_timeout`] changes it for single calls.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// Sets the longest time to open a connection to a node, and then to get the session there. 5 s by default. For
    /// opening a connection, the client first allows only half a second. It doubles that time, up to this limit,
    /// whenever all nodes have failed.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Sets the time after which [`ClientBuilder::connect`] and [`Client::connect`] fail, at most
    /// one day. 30 s by default.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Continues an existing session instead of creating one. [`Client::session`] returns its id
    /// and secret.
    ///
    /// Only one process can use a session at a time. The cluster disconnects the earlier one.
    ///
    /// A process that died during a call can learn the outcome, although an
    /// [idempotency key](crate::Idempotent) is the simpler way. The commands of a session have the
    /// ids 1, 2, 3 and so on, so the next id is known before the call:
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, endpoints| {
    /// use quorate_client::{Client, protocol::RequestId};
    ///
    /// // The earlier process stores this first.
    /// let (session, secret) = client.session().expect("the client has connected");
    /// let next = RequestId(1);
    /// client.call_bytes(kv::set("a", "1")).await?;
    ///
    /// let resumed = Client::builder(endpoints).resume(session, secret).connect().await?;
    /// println!("took effect at {}", resumed.outcome(next).await?.commit_index);
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// If the outcome is [`CallError::NotApplied`](crate::CallError::NotApplied), the cluster has not
    /// received the command, so send it again. Ask before the next command, because the cluster then
    /// forgets the outcome. The session must not have expired.
    pub fn resume(mut self, session: SessionId, secret: SessionSecret) -> Self {
        self.resume = Some(SessionCredentials { session, secret });
        self
    }

    /// Replaces the transport. The default is [`PlainTransport`].
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Arc::new(transport);
        self
    }

    /// Replaces the source of random bytes. The default is [`OsRandomness`].
    pub fn randomness(mut self, randomness: impl Randomness) -> Self {
        self.randomness = Box::new(randomness);
        self
    }

    /// Keeps only the newest event for [`Client::events`]. This saves about 100 KiB, which matters in a
    /// program with thousands of clients.
    ///
    /// ```
    /// let builder = quorate_client::Client::builder(["tcp://10.0.0.1:7400"]).without_event_queue();
    /// ```
    pub fn without_event_queue(mut self) -> Self {
        self.events_queued_max = 1;
        self
    }

    /// Fails to connect at once if the cluster has no room for another session, instead of trying again until the
    /// timeout. Not part of the public API.
    #[doc(hidden)]
    pub fn give_up_at_sessions_max(mut self) -> Self {
        self.waits_at_sessions_max = false;
        self
    }

    /// Creates a client without connecting it. Its calls wait for [`Client::connect`].
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |_, endpoints| {
    /// # use quorate_client::Client;
    /// let client = Client::builder(endpoints)
    ///     .capability("data-processor", "v1.0")
    ///     .session_timeout(std::time::Duration::from_secs(30))
    ///     .build()?;
    /// client.connect().await?;
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn build(self) -> Result<Client, ConnectError> {
        self.check()?;
        let config = SessionConfig {
            endpoints: self.endpoints,
            capabilities: self.capabilities,
            // 0 asks for the cluster's default.
            session_timeout_ms: self.session_timeout.and_then(milliseconds).unwrap_or(0),
            request_timeout: self.request_timeout,
            reports_query_ids: self.reports_query_ids,
            waits_at_sessions_max: self.waits_at_sessions_max,
            attempt_timeout: self.attempt_timeout,
            resume: self.resume,
        };
        Ok(Client {
            task: task::start(config, self.transport, self.randomness, self.events_queued_max)
                .into(),
            call_timeout: self.call_timeout,
            connect_timeout: self.connect_timeout,
        })
    }

    /// Creates a client and waits until it is connected.
    ///
    /// Cancel-safe, but a session that was already created lives until it expires.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |_, endpoints| {
    /// # use quorate_client::Client;
    /// let client = Client::builder(endpoints).connect().await?;
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid, the cluster refuses the session, or the connect
    /// timeout passes.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub async fn connect(self) -> Result<Client, ConnectError> {
        let client = self.build()?;
        client.connect().await?;
        Ok(client)
    }

    /// Asks for the leader and the members of the cluster, without a session. Works without a
    /// leader, too.
    ///
    /// Tries one endpoint after the other until a node answers. Cancel-safe.
    ///
    /// ```
    /// # use quorate_doctests::run_example;
    /// # run_example(async |_, endpoints| {
    /// # use quorate_client::Client;
    /// for member in Client::builder(endpoints).topology().await?.members {
    ///     println!("{}: {}", member.node, member.client);
    /// }
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid. [`ConnectError::TimedOut`] if no endpoint answered
    /// within its attempt timeout.
    pub async fn topology(mut self) -> Result<Topology, ConnectError> {
        self.check()?;
        let nonce = randomness::nonce(&mut *self.randomness);
        self.sessionless().topology(nonce).await
    }

    /// Runs a query without a session. Works without a leader, too. The data may be old.
    ///
    /// [`QueryAnswer::applied_index`] tells how recent the data is. Asks one endpoint, and
    /// each 250 ms one more, until a node answers. Cancel-safe.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, endpoints| {
    /// # use quorate_client::Client;
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// let answer = Client::builder(endpoints).query_stale_bytes(kv::get("a")).await?;
    /// assert_eq!(answer.answer, kv::value(Some("1")));
    /// # Ok(())
    /// # });
    /// ```
    ///
    /// # Errors
    /// [`StaleQueryError`] if a setting is invalid, no endpoint answered within its attempt
    /// timeout, a node answered with an error, or the cluster is one of several partitions.
    pub async fn query_stale_bytes(
        mut self,
        payload: Vec<u8>,
    ) -> Result<QueryAnswer, StaleQueryError> {
        self.check()?;
        let correlation = randomness::first_correlation(&mut *self.randomness);
        let request_id = if self.reports_query_ids { Some(RequestId(correlation)) } else { None };
        let place = self.capabilities.0.get(PLACE_CAPABILITY).and_then(|place| place.parse().ok());
        self.sessionless().query(correlation, request_id, payload, place).await
    }

    fn sessionless(self) -> SessionlessClient {
        SessionlessClient {
            endpoints: self.endpoints,
            attempt_timeout: self.attempt_timeout,
            call_timeout: self.call_timeout,
            transport: self.transport,
        }
    }

    fn check(&self) -> Result<(), ConnectError> {
        if self.endpoints.is_empty() {
            return Err(ConnectError::NoEndpoints);
        }
        if let Some(endpoint) = self.endpoints.iter().find(|endpoint| !is_endpoint(endpoint)) {
            return Err(ConnectError::InvalidEndpoint { endpoint: endpoint.clone() });
        }
        self.capabilities.check()?;
        let timeouts =
            [self.request_timeout, self.call_timeout, self.attempt_timeout, self.connect_timeout];
        let mut timeouts = timeouts.into_iter().chain(self.session_timeout);
        if let Some(timeout) = timeouts.find(|timeout| milliseconds(*timeout).is_none()) {
            return Err(ConnectError::InvalidTimeout { timeout });
        }
        Ok(())
    }
}

/// Converts a timeout for the protocol. Returns `None` for less than 1 ms or more than a `u32`.
fn milliseconds(timeout: Duration) -> Option<u32> {
    u32::try_from(timeout.as_millis()).ok().filter(|timeout| *timeout != 0)
}

impl std::fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("endpoints", &self.endpoints)
            .field("capabilities", &self.capabilities)
            .finish_non_exhaustive()
    }
}
