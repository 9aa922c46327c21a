//! `/v1/stream` and `/v1/close`: sessions for clients of the HTTP API.
//!
//! A module can send *requests* to a session, for example a job for a worker. An HTTP client, the *reader*,
//! receives them as server-sent events. For each such stream, this node is an ordinary client of the cluster, and holds
//! the session on the reader's behalf. The id of each event has the session's id and secret (a *claim*), so the reader
//! can continue the stream through any other node.
//!
//! In the code, `client` is the identity of the reader, an [`ApiClient`]. `session` is the [`Client`] with which this
//! node holds the reader's session.
//!
//! This file opens and closes sessions. `streams/events.rs` sends the events that `streams/event_texts.rs` converts.
//! `streams/acknowledgements.rs` serves `/v1/ack`, and `streams/deadline.rs` tells a reader how long its session lasts.

mod acknowledgements;
mod deadline;
mod event_texts;
mod events;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use quorate_client::{
    CallError, CallRejection, Client, ClientBuilder, ConnectError, NotAppliedReason,
    SessionEndReason,
};
use quorate_core::module::PayloadKind;
use quorate_core::query;
use quorate_core::split::FROZEN;
use quorate_gateway::answer_budget::Reader;
use quorate_layout::names::PLACE_CAPABILITY;
use quorate_protocol::v2::{Outcome, RejectReason, SessionClaim};
use quorate_protocol::{RequestId, SessionId};
use tokio::sync::Semaphore;

use self::acknowledgements::AcknowledgedStreams;
pub(crate) use self::acknowledgements::acknowledge;
pub(crate) use self::deadline::deadline;
use self::event_texts::SharedTexts;
use self::events::{EventId, EventStream};
use crate::api::{Api, StartedApi};
use crate::attempts::BEHIND;
use crate::cluster::Cluster;
use crate::idempotency_key::KEY_HEADER;
use crate::limits::{ApiLimits, StreamPermit};
use crate::link::{LeaderLink, NO_LEADER};
use crate::outcomes::payload_of;
use crate::payloads::{RequestError, RequestJson};
use crate::place::{NamedPlace, SPLITTING};
use crate::problem::{Applied, Problem};
use crate::routes::ApiRequest;
use crate::sender::ApiClient;
use crate::session_header::{SESSION_HEADER, read_session};

/// Time to open the session, and again to run the command.
const OPEN_TIME_MAX: Duration = Duration::from_secs(20);
/// Time to convert the command from JSON to the module's payload, including retries.
const ENCODE_TIME_MAX: Duration = Duration::from_secs(10);
const ENCODE_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum number of events that are converted to JSON at the same time. Otherwise an event for thousands of streams
/// would take all threads and module instances, and leave none for commands and queries.
const CONVERSIONS_MAX: usize = 4;

/// The streams that this node serves.
#[derive(Debug)]
pub(crate) struct Streams {
    /// One permit for each open stream.
    permits: Arc<Semaphore>,
    /// Has [`CONVERSIONS_MAX`] permits.
    pub(crate) conversions: Semaphore,
    shared_texts: SharedTexts,
    /// The streams whose readers acknowledge the events themselves, at `/v1/ack`.
    acknowledged: AcknowledgedStreams,
}

impl Streams {
    pub(crate) fn new(limits: ApiLimits) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(limits.streams)),
            conversions: Semaphore::new(CONVERSIONS_MAX),
            shared_texts: SharedTexts::default(),
            acknowledged: AcknowledgedStreams::default(),
        }
    }

    /// Takes the permit for a new stream. Streams of live queries count towards the same limit, and call this too.
    pub(crate) fn take_permit(&self, api: &Api) -> Result<StreamPermit, Problem> {
        if *api.stopping().borrow() {
            return Err(api.gave_up("it opens no more streams"));
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let limit = api.limits().streams;
            let detail = format!("this node serves at most {limit}; see `http.streams-max`");
            api.refuse_at_limit("too-many-streams", "the node has too many streams", &detail)
        })?;
        Ok(StreamPermit::new(permit, &api.metrics().http_streams))
    }
}

/// Prepares a session for `client`, or the continuation of the session of `claim`. `link` opens this node's connections
/// to the leader.
fn prepare_session(
    link: &Arc<LeaderLink>,
    client: &ApiClient,
    claim: Option<SessionClaim>,
) -> ClientBuilder {
    let builder = Client::builder(link.cluster.endpoints())
        .transport(link.for_session(&client.acting_for()))
        // Nobody reads the client's notices about its connection, and their queue would cost memory for each stream.
        .without_event_queue()
        // The reader gets the status 503 at once, as at the other limits, and decides itself when to try again.
        .give_up_at_sessions_max()
        // The link opens only a few sessions at a time, and an attempt includes the wait for its turn. So a single
        // attempt may take the whole time.
        .attempt_timeout(OPEN_TIME_MAX)
        .connect_timeout(OPEN_TIME_MAX)
        .call_timeout(OPEN_TIME_MAX);
    match claim {
        Some(SessionClaim { session, secret }) => builder.resume(session, secret),
        None => builder,
    }
}

/// The options of a request for `/v1/stream`.
struct StreamOptions<'a> {
    /// True if the request has a command, even one that has run already.
    has_command: bool,
    /// The command to run in the session before the events begin. `None` if there is none, or if the request continues
    /// a stream, because the command ran when that stream first opened.
    command: Option<RequestJson>,
    /// True with `?ack=client`. Otherwise this node acknowledges each event as soon as it is sent.
    is_acknowledged_by_client: bool,
    /// The session to continue. `None` for a new session.
    claim: Option<SessionClaim>,
    /// The newest of the module's requests that the reader already has. 0 if it has none.
    received: RequestId,
    /// Names and values that describe the session to the module, such as `resize=v1`.
    capabilities: Vec<(&'a str, &'a str)>,
}

impl<'a> StreamOptions<'a> {
    fn read(request: &ApiRequest<'a>, client: &ApiClient) -> Result<Self, Problem> {
        let ApiRequest { name, params, headers, body, .. } = *request;
        let has_command = name.is_some() || !body.is_empty();
        let command = RequestJson::read(PayloadKind::Command, name, body)?.sent_to(request.place);
        let is_acknowledged_by_client = match params {
            None | Some("") => false,
            Some("ack=client") => true,
            Some(other) => {
                let detail = format!("`?{other}` is unknown; the only option is `?ack=client`");
                return Err(Problem::invalid(detail));
            }
        };
        let last_event = last_event(headers)?;
        // A reader that continues a stream repeats its request with `Last-Event-ID`. The session has run the command
        // already in that case.
        let runs_command = has_command && last_event.is_none();
        if runs_command {
            check_may_run_command(client, headers)?;
        }
        let (claim, received) = match last_event {
            Some(event) => (Some(event.claim), event.request),
            None => (read_session(headers.get(SESSION_HEADER))?, RequestId(0)),
        };
        Ok(Self {
            has_command,
            command: if runs_command { Some(command) } else { None },
            is_acknowledged_by_client,
            claim,
            received,
            capabilities: capabilities(headers)?,
        })
    }
}

/// Fails if the reader may not send commands, or has given the command of its stream an idempotency key.
fn check_may_run_command(client: &ApiClient, headers: &HeaderMap) -> Result<(), Problem> {
    client.require(|caller| caller.may_command)?;
    if headers.contains_key(KEY_HEADER) {
        return Err(Problem::invalid(
            "the command of a stream cannot have an Idempotency-Key; open the stream without \
             a command, and send the command to /v1/call with the header Quorate-Session",
        ));
    }
    Ok(())
}

/// Creates or continues a session, runs the request's command in it, and responds with the stream of its events.
pub(crate) async fn open(
    api: Arc<Api>,
    request: &ApiRequest<'_>,
    reader: Reader,
) -> Result<Response, Problem> {
    let client = request.sender.require_client()?.clone();
    let StartedApi { cluster, link, streams, .. } = api.started()?;
    let options = StreamOptions::read(request, &client)?;
    client.require_session(&api, options.claim, &options.capabilities).await?;
    let permit = streams.take_permit(&api)?;
    let payload = match &options.command {
        Some(command) => Some(encode_command(cluster, command).await?),
        None => None,
    };

    let mut builder = prepare_session(link, &client, options.claim);
    for (name, value) in options.capabilities {
        builder = builder.capability(name, value);
    }
    let session = connect_at_place(&api, builder, request.place).await?;
    let (Some((id, secret)), Some(requests)) = (session.session(), session.requests()) else {
        return Err(Problem::unavailable("the session has ended"));
    };
    if options.claim.is_some() && !options.is_acknowledged_by_client {
        check_no_event_is_lost(&api, id, options.received).await?;
    }
    if let Some(payload) = payload {
        let is_new_session = options.claim.is_none();
        run_opening_command(cluster, &session, payload, is_new_session).await?;
    }

    let acknowledgements = if options.is_acknowledged_by_client {
        Some(streams.acknowledged.register(id, secret))
    } else {
        None
    };
    let secret = hex::encode(secret.0);
    let events = EventStream {
        api: Arc::clone(&api),
        reader,
        client,
        clients_changed: api.clients_changed(),
        id,
        acknowledgements,
        unacknowledged: VecDeque::new(),
        id_prefix: format!("{id}.{secret}."),
        received: options.received,
        requests,
        session,
        _permit: permit,
    };
    // A reader that has sent no command needs the header `Quorate-Session` at once, to send commands in that session.
    // Some proxies hold the headers back until the body begins, so the body then begins with an empty SSE comment.
    let needs_greeting = !options.has_command;
    let mut response = events.into_sse(needs_greeting);
    if let Ok(claim) = HeaderValue::try_from(format!("{id}:{secret}")) {
        response.headers_mut().insert(SESSION_HEADER, claim);
    }
    Ok(response)
}

/// Fails if an earlier stream has sent events after `received`, which the cluster has then forgotten.
///
/// Call this after the session was continued. From then on, the earlier stream can acknowledge nothing more.
async fn check_no_event_is_lost(
    api: &Api,
    session: SessionId,
    received: RequestId,
) -> Result<(), Problem> {
    api.wait_until_up_to_date().await?;
    let stored = query::session(&*api.started()?.cluster.state.view(), session);
    let stored = stored.map_err(|fault| Problem::unavailable(&fault.to_string()))?;
    let (_, progress) = stored.ok_or_else(|| Problem::session_ended("the session has ended"))?;
    let first_lost = received.0.saturating_add(1);
    let last_lost = progress.first_unacknowledged().0 - 1;
    if first_lost > last_lost {
        return Ok(());
    }
    let detail = format!(
        "the events {first_lost} to {last_lost} were sent, and are gone. Open a new stream without \
         Last-Event-ID, and with `?ack=client` to lose none. To go on without these events, send a \
         Last-Event-ID that ends in `.{last_lost}`"
    );
    Err(Problem::new(StatusCode::GONE, "events-lost", "the stream has lost events", detail))
}

/// Opens the session, if this cluster is the partition that the reader expects (`place`).
///
/// A split may change the partitions while this node waits for the session. So the leader must check the place too, and
/// gets it as one of the session's capabilities.
async fn connect_at_place(
    api: &Api,
    mut builder: ClientBuilder,
    place: NamedPlace,
) -> Result<Client, Problem> {
    if let Some(expected) = place.expected {
        builder = builder.capability(PLACE_CAPABILITY, expected.to_string());
    }
    match builder.connect().await {
        Err(ConnectError::NoSession { ref end }) if let Some(why) = end.wrong_place() => {
            // The leader has refused the place. Repeat the check on this node, because the error of that check also
            // tells the reader where the new partitions are. If the check passes here, the reader should just try
            // again.
            place.check_after_catching_up(api).await?;
            Err(Problem::unavailable(why))
        }
        connected => connected.map_err(connect_problem),
    }
}

/// Converts the command of a stream from JSON to a payload.
///
/// A command in a session does not say which module has encoded it, so the leader would not notice a payload from an
/// outdated module. This node therefore first waits until it has the leader's module (`catch_up`).
async fn encode_command(cluster: &Cluster, request: &RequestJson) -> Result<Vec<u8>, Problem> {
    // The reason to report if the time runs out.
    let mut reason = BEHIND.to_owned();
    let attempts = async {
        loop {
            if cluster.catch_up().await {
                match cluster.encode(request).await {
                    Ok(encoded) => return Ok(encoded.payload),
                    Err(RequestError::Refused(problem)) => return Err(problem),
                    Err(RequestError::NotNow(why)) => reason = why,
                }
            } else {
                reason = NO_LEADER.to_owned();
            }
            cluster.driver.sleep(ENCODE_BACKOFF).await;
        }
    };
    let encoded = tokio::time::timeout(ENCODE_TIME_MAX, attempts).await;
    encoded.unwrap_or_else(|_| Err(Problem::unavailable(&reason)))
}

/// Closes a session, and so ends its stream on any node.
pub(crate) async fn close(api: &Api, request: &ApiRequest<'_>) -> Result<StatusCode, Problem> {
    let link = &api.started()?.link;
    let claim = read_session(request.headers.get(SESSION_HEADER))?;
    let claim = claim.ok_or_else(|| Problem::invalid("the header Quorate-Session is missing"))?;
    let session = prepare_session(link, request.sender.require_client()?, Some(claim)).build();
    let session = session.map_err(connect_problem)?;
    // Only a connected client can close its session.
    if let Err(error) = session.connect().await {
        return status_of_close(error);
    }
    session.close().await.map_err(|error| Problem::unavailable(&error.to_string()))?;
    // Connect again to verify the close. That must fail.
    match session.connect().await {
        Ok(()) => Err(session_continues()),
        Err(error) => status_of_close(error),
    }
}

/// Judges a close by the reason why this node cannot connect to the session.
fn status_of_close(error: ConnectError) -> Result<StatusCode, Problem> {
    let ConnectError::NoSession { end } = &error else { return Err(connect_problem(error)) };
    match end {
        // Another connection has taken the session over.
        SessionEndReason::Superseded => Err(session_continues()),
        SessionEndReason::Refused { .. } => Err(connect_problem(error)),
        // The session has ended, now or earlier.
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

fn session_continues() -> Problem {
    Problem::unavailable("a stream has continued the session meanwhile")
}

/// Reads the header `Last-Event-ID`.
fn last_event(headers: &HeaderMap) -> Result<Option<EventId>, Problem> {
    match headers.get("last-event-id").map(|id| id.to_str().unwrap_or_default()) {
        None | Some("") => Ok(None),
        Some(id) => match EventId::parse(id) {
            Some(event) => Ok(Some(event)),
            None => Err(Problem::invalid("Last-Event-ID is not the id of an event of a stream")),
        },
    }
}

/// Reads the headers `Quorate-Capability: NAME=VALUE, NAME=VALUE`.
fn capabilities(headers: &HeaderMap) -> Result<Vec<(&str, &str)>, Problem> {
    let headers = headers.get_all("quorate-capability").iter();
    let pairs = headers.flat_map(|header| header.to_str().unwrap_or_default().split(','));
    pairs
        .map(|pair| {
            pair.trim()
                .split_once('=')
                .ok_or_else(|| Problem::invalid("Quorate-Capability is not NAME=VALUE"))
        })
        .collect()
}

/// Runs the command with which a stream opens. If the command is known to have failed, this closes a new session,
/// because the reader never learns of that session.
async fn run_opening_command(
    cluster: &Cluster,
    session: &Client,
    payload: Vec<u8>,
    is_new_session: bool,
) -> Result<(), Problem> {
    let Err(problem) = run_command(cluster, session, payload).await else { return Ok(()) };
    if is_new_session && !problem.is_outcome_unknown() {
        // If this fails, the session expires.
        let _ = session.close().await;
    }
    Err(problem)
}

/// Runs a command in a session. Only a failure matters: the reader does not get the module's response.
async fn run_command(cluster: &Cluster, session: &Client, payload: Vec<u8>) -> Result<(), Problem> {
    let Err(error) = session.call_bytes(payload).await else { return Ok(()) };
    if error.is_outcome_unknown() {
        let title = "the command may have been applied";
        let status = StatusCode::GATEWAY_TIMEOUT;
        return Err(Problem::new(status, "outcome-unknown", title, error).applied(Applied::Unknown));
    }
    let outcome = match error {
        // The code `FROZEN` means that commands must wait for a split, and that this one had no effect.
        CallError::Rejected {
            rejection: CallRejection::Application { code: FROZEN, .. }, ..
        } => {
            return Err(Problem::unavailable(SPLITTING));
        }
        CallError::Rejected { rejection: CallRejection::Application { code, payload }, .. } => {
            Outcome::ApplicationError { code, payload }
        }
        CallError::Rejected { rejection: CallRejection::Trapped { code }, .. } => {
            Outcome::Trapped { code }
        }
        CallError::NotApplied { reason: NotAppliedReason::TooLarge { bytes_max, .. } } => {
            Outcome::TooLarge { bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX) }
        }
        error => return Err(Problem::unavailable(&error.to_string())),
    };
    // Each of these outcomes is a failure. This turns it into the same problem as for any other command.
    payload_of(cluster, outcome).await.map(drop)
}

fn connect_problem(error: ConnectError) -> Problem {
    match error {
        ConnectError::InvalidCapabilities(error) => Problem::invalid(error),
        ConnectError::NoSession {
            end: SessionEndReason::Refused { reason: RejectReason::TooManySessions, message },
        } => {
            Problem::unavailable(&format!("{message}; see `sessions-max` in `quorate limits show`"))
        }
        ConnectError::NoSession { end: SessionEndReason::Refused { reason, message } } => {
            let status = match reason {
                RejectReason::InvalidCapabilities => StatusCode::UNPROCESSABLE_ENTITY,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            Problem::new(status, "session-refused", "the cluster refused the session", message)
        }
        ConnectError::NoSession { end } => Problem::session_ended(&end.to_string()),
        error => Problem::unavailable(&error.to_string()),
    }
}
