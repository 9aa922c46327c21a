//! Calls the module: through a session that lasts for one CLI command, or with a stale query that needs none.
//!
//! The session finds the leader, and lets it check the partition. A command does not belong to it, because its locks
//! would be free again at once. Instead, each command has an idempotency key.

use std::time::Duration;

use quorate_client::keyed::{KeyedCommand, is_verdict, known_module};
use quorate_client::{
    CallError, Client, ClientBuilder, ConnectError, NotAppliedReason, StaleQueryError,
};
use quorate_core::module::PayloadKind;
use quorate_layout::names::PLACE_CAPABILITY;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::call_errors::{call_error, connect_error, unanswered_error};
use crate::waiting::Wait;
use crate::{
    CallKind, CallOptions, CliError, Cluster, Discovery, PayloadConverter, Reply, Result,
    SessionCredentials, Slug, UserPayload,
};

/// A session that could not be closed expires after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Closing waits only for a moment, because the session also expires by itself.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

/// A split *freezes* a cluster, so that it turns commands away until it *thaws*. This is the pause between two checks
/// for the thaw.
const THAW_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time limits for one attempt to open the session at one node.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Session {
    pub client: Client,
    pub converter: PayloadConverter,
    /// True if the session existed before, and stays open for other commands.
    is_resumed: bool,
}

impl Cluster {
    /// Finds the members, and checks that the cluster is the expected partition. For other calls, the leader checks
    /// this when the session is opened, but a stale query has no session.
    pub async fn discover_for_stale_query(&self, deadline: Instant) -> Result<Discovery> {
        self.check_client_access()?;
        let discovery = self.discover_members(deadline).await?;
        discovery.check_place(deadline).await?;
        Ok(discovery)
    }
}

impl Discovery {
    /// Runs one command or query. If a split has frozen the cluster, waits for the thaw, and sends the command again.
    pub async fn call(
        &self,
        kind: CallKind,
        payload: UserPayload,
        options: &CallOptions,
        deadline: Instant,
    ) -> Result<Reply> {
        loop {
            let result = self.call_once(kind, payload.clone(), options, deadline).await;
            let is_frozen = result.as_ref().is_err_and(|error| error.slug() == Slug::Splitting);
            if !is_frozen {
                return result;
            }
            // The command had no effect, so it can be sent again.
            let has_thawed = timeout_at(deadline, self.wait_for_thaw(deadline)).await.is_ok();
            if !has_thawed {
                return result;
            }
        }
    }

    /// Returns when the cluster accepts commands again.
    async fn wait_for_thaw(&self, deadline: Instant) {
        let _wait = Wait::for_work("a split, which holds commands");
        loop {
            sleep(THAW_POLL_INTERVAL).await;
            let answer = self.cluster.describe(self.session_endpoints(), deadline).await;
            if answer.is_ok_and(|described| !described.description.frozen) {
                return;
            }
        }
    }

    async fn call_once(
        &self,
        kind: CallKind,
        payload: UserPayload,
        options: &CallOptions,
        deadline: Instant,
    ) -> Result<Reply> {
        let session = self.session(options.session, deadline).await?;
        let result = match kind {
            CallKind::Command => session.run_command(self, &payload, options, deadline).await,
            CallKind::Query => session.run_query(self, &payload, options, deadline).await,
        };
        session.close().await;
        result
    }

    /// Encodes a call with the module that is active now.
    async fn encode(
        &self,
        kind: CallKind,
        written: &UserPayload,
        options: &CallOptions,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        let converter = self.current_converter().allowing_1970(options.allows_1970);
        Box::pin(converter.to_bytes(kind.payload_kind(), written.clone(), deadline)).await
    }

    /// Sends a query to any node. This needs no session and no leader.
    /// The discovery must come from [`Cluster::discover_for_stale_query`].
    pub async fn query_stale(&self, payload: UserPayload, deadline: Instant) -> Result<Reply> {
        let converter = self.converter();
        let is_json = payload.json().is_some();
        let bytes = converter.to_bytes(PayloadKind::Query, payload, deadline).await?;
        let mut client = self.cluster.client(self.all_endpoints());
        if let Some(place) = self.cluster.expected_place() {
            client = client.capability(PLACE_CAPABILITY, place.to_string());
        }
        let query = client.attempt_timeout(attempt_timeout(deadline)).query_stale_bytes(bytes);
        let _wait = Wait::for_answer("a node to run the query");
        let answer = match timeout_at(deadline, query).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(StaleQueryError::Refused(error))) => {
                return Err(call_error(&converter, None, error, deadline).await);
            }
            Ok(Err(StaleQueryError::WrongPlace { reason })) => {
                return Err(crate::place::wrong_place(reason));
            }
            Ok(Err(StaleQueryError::Settings(error))) => {
                return Err(CliError::input(error.to_string()));
            }
            Ok(Err(error)) => return Err(CliError::unreachable(error.to_string())),
            Err(_) => return Err(CliError::unreachable("no node answers in time")),
        };
        let index = answer.applied_index.get();
        let payload =
            converter.to_user(is_json, PayloadKind::Answer, answer.answer, index, deadline).await;
        Ok(Reply { index, payload })
    }

    /// Resumes the session of an earlier command, or opens a new one if there are no credentials.
    pub async fn session(
        &self,
        credentials: Option<SessionCredentials>,
        deadline: Instant,
    ) -> Result<Session> {
        let Some(credentials) = credentials else {
            return self.open_session(deadline, |builder| builder).await;
        };
        match self.open_session(deadline, |builder| credentials.resume(builder)).await {
            Ok(session) => Ok(Session { is_resumed: true, ..session }),
            Err(error) if error.slug() == Slug::SessionEnded => Err(error.hint(
                "the session expired or was closed, or the secret is wrong; `quorate session new`\n\
                 opens another session",
            )),
            Err(error) => Err(error),
        }
    }

    /// Opens a new session, with the settings that `configure` adds. Waits for a leader if there is none.
    pub async fn open_session(
        &self,
        deadline: Instant,
        configure: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Session> {
        self.cluster.check_client_access()?;
        // The leader checks the number of the partition, but not the name of the service.
        self.check_service(deadline).await?;
        // `place` is the partition that the client expects. A node of a different partition refuses the session.
        let mut builder = self
            .cluster
            .client(self.session_endpoints())
            .session_timeout(SESSION_TIMEOUT)
            .connect_timeout(time_left(deadline))
            .attempt_timeout(attempt_timeout(deadline))
            .call_timeout(time_left(deadline));
        if let Some(place) = self.cluster.expected_place() {
            builder = builder.capability(PLACE_CAPABILITY, place.to_string());
        }
        let wait = Wait::for_answer("the leader to open a session");
        if self.leader().is_none() {
            wait.set_failure("no node leads");
        }
        let connected = configure(builder).connect().await;
        let client = connected.map_err(|error| connect_error(&error, self))?;
        Ok(Session { client, converter: self.converter(), is_resumed: false })
    }
}

impl Session {
    /// Runs the command that the user has `written`. Encodes it again if a deployment overtakes it.
    async fn run_command(
        &self,
        discovery: &Discovery,
        written: &UserPayload,
        options: &CallOptions,
        deadline: Instant,
    ) -> Result<Reply> {
        let key = &options.idempotency_key;
        let claim = options.session.map(SessionCredentials::claim);
        let wait = Wait::for_answer("the cluster to run the command");
        let mut may_have_run = false;
        let result = loop {
            // Learn the module first. If a newer one encodes the command, the cluster then refuses it.
            let module = match known_module(&self.client_until(deadline)).await {
                Ok(module) => module,
                Err(error) => break Err(error),
            };
            let encoded = discovery.encode(CallKind::Command, written, options, deadline).await;
            let bytes = match encoded {
                Ok(bytes) => bytes,
                Err(error) if may_have_run => {
                    return Err(key.cannot_repeat(&error));
                }
                Err(error) => return Err(error),
            };
            let command = KeyedCommand::new(key.as_str(), written.as_bytes(), bytes, claim)
                .map_err(unanswered_error)?;
            let sent = command.send_to_module(&self.client_until(deadline), module).await;
            may_have_run |= command.may_have_run();
            if let Some(result) = sent.transpose() {
                break result;
            }
        };
        drop(wait);
        let error = match result {
            Ok(applied) => {
                let index = applied.commit_index.get();
                return Ok(self
                    .reply(written, PayloadKind::Response, applied.response, index, deadline)
                    .await);
            }
            Err(error) => error,
        };
        // These errors would say "not applied", which this process cannot know of an earlier one.
        let has_given_up = matches!(
            error,
            CallError::NotApplied { reason: NotAppliedReason::Deadline }
                | CallError::SessionEnded { .. }
        );
        if !is_verdict(&error) && (may_have_run || (key.is_given() && has_given_up)) {
            return Err(key.outcome_unknown(&error));
        }
        // The node's log names the command without a session.
        Err(call_error(&self.converter, None, error, deadline).await)
    }

    async fn run_query(
        &self,
        discovery: &Discovery,
        written: &UserPayload,
        options: &CallOptions,
        deadline: Instant,
    ) -> Result<Reply> {
        let bytes = discovery.encode(CallKind::Query, written, options, deadline).await?;
        let wait = Wait::for_answer("the cluster to run the query");
        let result = self.client_until(deadline).query_bytes(bytes).await;
        drop(wait);
        match result {
            Ok(answer) => {
                let index = answer.applied_index.get();
                Ok(self.reply(written, PayloadKind::Answer, answer.answer, index, deadline).await)
            }
            Err(error) => {
                Err(call_error(&self.converter, self.client.session_id(), error, deadline).await)
            }
        }
    }

    /// Returns the reply as JSON if the call was `written` as JSON.
    async fn reply(
        &self,
        written: &UserPayload,
        kind: PayloadKind,
        bytes: Vec<u8>,
        index: u64,
        deadline: Instant,
    ) -> Reply {
        let is_json = written.json().is_some();
        Reply {
            index,
            payload: self.converter.to_user(is_json, kind, bytes, index, deadline).await,
        }
    }

    /// Returns the client for a call that must end by `deadline`.
    pub fn client_until(&self, deadline: Instant) -> Client {
        self.client.with_call_timeout(time_left(deadline))
    }

    /// Returns a message with the reason why the session has ended. Call this only after its end: `Client::connect`
    /// then fails, and its error has the reason.
    pub async fn describe_end(&self) -> String {
        match self.client.connect().await {
            Err(ConnectError::NoSession { end }) => format!("the session has ended: {end}"),
            _ => "the session has ended".to_owned(),
        }
    }

    /// Disconnects. Another command can resume the session.
    pub async fn disconnect(self) {
        self.client.disconnect().await;
    }

    /// Closes the session, or only disconnects if the session was resumed.
    pub async fn close(self) {
        if self.is_resumed {
            return self.disconnect().await;
        }
        let closed = timeout(CLOSE_TIME_MAX, self.client.close()).await;
        if !matches!(closed, Ok(Ok(()))) {
            tracing::info!("the session may still be open; it will expire");
        }
    }
}

/// Returns a time limit for one node: about a quarter of the time left. A silent node thus leaves time for the others.
pub(crate) fn attempt_timeout(deadline: Instant) -> Duration {
    (time_left(deadline) / 4).clamp(ATTEMPT_TIMEOUT_MIN, ATTEMPT_TIMEOUT_MAX)
}

/// Returns at least a millisecond, because the client refuses a timeout of 0.
fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}
