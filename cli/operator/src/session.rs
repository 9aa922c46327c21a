//! The client's session for one command, and errors of the client as [`CliError`].

use std::time::Duration;

use quorate_admin_api::PayloadKind;
use quorate_client::{
    AttemptError, CallError, CallRejection, Client, ClientBuilder, ConnectError, NotAppliedReason,
    SessionEndReason,
};
use quorate_core::module::Trap;
use quorate_gateway::place::{ExpectedPlace, PLACE_CAPABILITY, WRONG_PLACE};
use quorate_protocol::v2::RejectReason;
use tokio::time::Instant;

use super::credentials::SessionCredentials;
use super::identity;
use super::partitions::{check_service, describe, expected_place, wrong_place};
use super::topology::DiscoveredTopology;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::UserPayload;
use crate::payload::by_name::CallKind;
use crate::payload::converter::PayloadConverter;

/// A session that could not be closed expires after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limits for one attempt to open the session at one node.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) converter: PayloadConverter,
    /// True if the session existed before, and stays open for other commands.
    is_resumed: bool,
}

impl Session {
    /// Opens a new session. Waits for a leader if there is none. The leader checks the place of a service.
    pub(crate) async fn open(
        options: &GlobalArgs,
        topology: &DiscoveredTopology,
        deadline: Instant,
        configure: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Self> {
        super::via::check_client_port()?;
        let connect = async |place: Option<ExpectedPlace>| {
            let left = time_left(deadline);
            let mut builder = identity::client(topology.session_endpoints(options.endpoints()))
                .session_timeout(SESSION_TIMEOUT)
                .connect_timeout(left)
                .attempt_timeout(attempt_timeout(deadline))
                .call_timeout(left);
            if let Some(place) = place {
                builder = builder.capability(PLACE_CAPABILITY, place.to_string());
            }
            configure(builder).connect().await
        };
        let place = expected_place(options);
        if place.is_some() {
            // If no node answers, the attempt to connect says why.
            let described = describe(topology.session_endpoints(options.endpoints()), deadline);
            check_service(options, Box::pin(described).await.ok().and_then(|(it, _)| it.place))?;
        }
        let client = match connect(place).await {
            // A release without partitions refuses the capability.
            Err(ConnectError::NoSession { end: SessionEndReason::Refused { message, .. } })
                if place.is_some_and(|place| place.count == 1)
                    && message.ends_with("which is reserved") =>
            {
                connect(None).await
            }
            client => client,
        };
        let client = client.map_err(|error| connect_error(&error, topology))?;
        Ok(Self { client, converter: PayloadConverter::new(topology), is_resumed: false })
    }

    /// Resumes the session of an earlier command.
    pub(crate) async fn resume(
        options: &GlobalArgs,
        topology: &DiscoveredTopology,
        deadline: Instant,
        credentials: SessionCredentials,
    ) -> Result<Self> {
        let resume = |builder| credentials.resume(builder);
        match Self::open(options, topology, deadline, resume).await {
            Ok(session) => Ok(Self { is_resumed: true, ..session }),
            Err(error) if error.slug() == Slug::SessionEnded => Err(error.hint(
                "the session expired or was closed, or the secret is wrong; `quorate session new`\n\
                 opens another session",
            )),
            Err(error) => Err(error),
        }
    }

    /// Returns the client for a call that must end by `deadline`.
    pub(crate) fn client_until(&self, deadline: Instant) -> Client {
        self.client.with_call_timeout(time_left(deadline))
    }

    /// Runs a command or query, and closes the session. Returns the log index and the answer, which is
    /// JSON if `is_json`.
    pub(crate) async fn run(
        self,
        kind: CallKind,
        payload: Vec<u8>,
        is_json: bool,
        deadline: Instant,
    ) -> Result<(u64, UserPayload)> {
        let client = self.client_until(deadline);
        let answered = match kind {
            CallKind::Command => client.call_bytes(payload).await.map(|applied| {
                (applied.commit_index.get(), PayloadKind::Response, applied.response)
            }),
            CallKind::Query => client
                .query_bytes(payload)
                .await
                .map(|answer| (answer.applied_index.get(), PayloadKind::Answer, answer.answer)),
        };
        let (index, kind, answer) = match answered {
            Ok(answered) => answered,
            Err(error) => return Err(self.close_after(error, deadline).await),
        };
        let answer = self.converter.to_user(is_json, kind, answer, index, deadline).await;
        self.close().await;
        Ok((index, answer))
    }

    /// Returns a message with the reason why the session has ended. Call this only after its end.
    pub(crate) async fn describe_end(&self) -> String {
        match self.client.connect().await {
            Err(ConnectError::NoSession { end }) => format!("the session has ended: {end}"),
            _ => "the session has ended".to_owned(),
        }
    }

    /// Disconnects. Another command can resume the session.
    pub(crate) async fn disconnect(self) {
        self.client.disconnect().await;
    }

    /// Closes the session, or only disconnects if the session was resumed. Waits only for a moment,
    /// because the session also expires by itself.
    pub(crate) async fn close(self) {
        if self.is_resumed {
            return self.disconnect().await;
        }
        let closed = tokio::time::timeout(Duration::from_secs(1), self.client.close()).await;
        if !matches!(closed, Ok(Ok(()))) {
            tracing::info!("the session may still be open; it will expire");
        }
    }

    /// Closes the session after a failed call, and converts the error. If the outcome of the call
    /// is unknown, the session stays open, because the command may still be on its way.
    async fn close_after(self, error: CallError, deadline: Instant) -> CliError {
        let is_unknown = error.is_outcome_unknown();
        let error = call_error(&self.converter, error, deadline).await;
        if !is_unknown {
            self.close().await;
        }
        error
    }
}

/// Returns a time limit for one node, so that a silent node leaves time for the others.
pub(crate) fn attempt_timeout(deadline: Instant) -> Duration {
    (time_left(deadline) / 4).clamp(ATTEMPT_TIMEOUT_MIN, ATTEMPT_TIMEOUT_MAX)
}

/// Returns at least a millisecond, because the client refuses a timeout of 0.
fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}

/// Converts the error of a call. The module converts its own errors to JSON.
pub(crate) async fn call_error(
    converter: &PayloadConverter,
    error: CallError,
    deadline: Instant,
) -> CliError {
    if error.is_outcome_unknown() {
        return CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, error.to_string()).hint(
            "the command may still take effect; check that before you send it again, because the\n\
             cluster would run it twice",
        );
    }
    match error {
        CallError::Rejected { rejection: CallRejection::Application { code, payload }, .. } => {
            application_error(converter, code, payload, deadline).await
        }
        other => failed_call(other),
    }
}

/// Converts the error of a call that had no effect, and that the module has not answered.
pub(super) fn failed_call(error: CallError) -> CliError {
    match error {
        CallError::Rejected { rejection: CallRejection::Trapped { code }, .. } => trap_error(code),
        CallError::Rejected { rejection, .. } => {
            CliError::new(Exit::REFUSED, Slug::NotApplied, rejection.to_string())
        }
        CallError::NotApplied { reason: NotAppliedReason::NoModule } => {
            CliError::new(Exit::REFUSED, Slug::NoModule, "the cluster has no active module").hint(
                "`[genesis]` in the configuration names the first module; the logs of the nodes\n\
                     show why it is not active",
            )
        }
        CallError::NotApplied { reason: NotAppliedReason::Forbidden } => {
            CliError::new(Exit::REFUSED, Slug::NotAllowed, "your identity may not send this")
                .hint("`quorate identity` makes another one; some may only send queries")
        }
        CallError::NotApplied { reason: NotAppliedReason::Deadline } => {
            let text = "not applied: no leader accepted the command in time";
            CliError::new(Exit::REFUSED, Slug::NotApplied, text)
                .hint("send it again, with a longer --timeout")
        }
        CallError::SessionEnded { end, .. } => {
            let text = format!("not applied: the session has ended: {end}");
            CliError::new(Exit::REFUSED, Slug::SessionEnded, text)
        }
        other => CliError::new(Exit::REFUSED, Slug::NotApplied, other.to_string()),
    }
}

pub(super) async fn application_error(
    converter: &PayloadConverter,
    code: u32,
    payload: Vec<u8>,
    deadline: Instant,
) -> CliError {
    let json = converter.to_json(PayloadKind::Error, &payload, None, deadline).await;
    let named = serde_json::from_slice::<NamedError>(&payload).ok();
    let own_message = named.as_ref().and_then(|named| named.message.clone());
    let named = named.map(|NamedError { error, fields, .. }| format!(" ({error} {fields})"));
    let message = match json {
        // Usually a text.
        Ok(json) => serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned()),
        Err(_) => own_message.unwrap_or_else(|| text_or_hex(payload)),
    };
    let text = format!("the module returned error {code}: {message}{}", named.unwrap_or_default());
    CliError::new(Exit::REFUSED, Slug::ApplicationError, text).hint("the command changed nothing")
}

pub(super) fn trap_error(code: u8) -> CliError {
    let trap = Trap::from_code(code).map_or("unknown", Trap::slug);
    let text = format!("the module trapped: {trap} ({code})");
    CliError::new(Exit::REFUSED, Slug::ModuleTrapped, text)
        .hint("the command changed nothing; `quorate module logs` shows details")
}

fn text_or_hex(payload: Vec<u8>) -> String {
    match String::from_utf8(payload) {
        Ok(text) if !text.contains(char::is_control) => text,
        Ok(text) => hex::encode(text.as_bytes()),
        Err(error) => hex::encode(error.as_bytes()),
    }
}

fn connect_error(error: &ConnectError, topology: &DiscoveredTopology) -> CliError {
    match error {
        ConnectError::TimedOut { last } => {
            let (slug, text) = match (topology.topology.leader, last) {
                (None, _) | (_, AttemptError::NotLeader { .. }) => {
                    (Slug::NoLeader, "found no leader in time")
                }
                _ => (Slug::Unreachable, "could not open a session in time"),
            };
            let results = topology.results.join("\n  ");
            let text = format!("{text}\n  {results}\n  last attempt: {last}");
            let hint = match last {
                AttemptError::Refused { reason: RejectReason::TooManySessions, .. } => {
                    "`quorate limits set sessions-max=N` allows more; `quorate session list` shows them"
                }
                AttemptError::Refused { .. } => {
                    "`quorate cluster status` shows problems of the nodes"
                }
                _ => {
                    "a majority of the nodes must run and reach each other: see `quorate cluster status`"
                }
            };
            CliError::new(Exit::UNREACHABLE, slug, text).hint(hint)
        }
        ConnectError::NoSession { end: SessionEndReason::Refused { message, .. } } => {
            let refused = || CliError::new(Exit::REFUSED, Slug::SessionRefused, error.to_string());
            message.strip_prefix(WRONG_PLACE).map_or_else(refused, wrong_place)
        }
        ConnectError::NoEndpoints
        | ConnectError::InvalidEndpoint { .. }
        | ConnectError::InvalidCapabilities(_)
        | ConnectError::InvalidTimeout { .. } => CliError::input(error.to_string()),
        _ => CliError::new(Exit::REFUSED, Slug::SessionEnded, error.to_string()),
    }
}

/// The payload of a module's error with a name (docs/internals/module-abi.md).
#[derive(serde::Deserialize)]
struct NamedError {
    error: String,
    message: Option<String>,
    fields: Box<serde_json::value::RawValue>,
}
