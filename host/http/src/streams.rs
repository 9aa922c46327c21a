//! `/v1/stream`, `/v1/ack` and `/v1/close`: requests of the module to a session, as server-sent events.
//!
//! The node is a client of the cluster with a session. The id of an event has the session and its
//! secret, so the reader can continue the stream through another node.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use quorate_client::{
    CallError, CallRejection, Client, ClientBuilder, ConnectError, NotAppliedReason, ServerRequest,
    ServerRequests, SessionEndReason,
};
use quorate_engine::PayloadKind;
use quorate_protocol::v2::{Outcome, RejectReason, SessionClaim};
use quorate_protocol::{RequestId, SessionId, SessionSecret};
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::api::{Api, ApiClient, StartedApi};
use crate::attempts::BEHIND;
use crate::calls::{
    KEY_HEADER, SESSION_HEADER, parse_claim, read_session, session_ended, success, unavailable,
};
use crate::cluster::Cluster;
use crate::limits::{ApiLimits, Counted};
use crate::link::{LeaderLink, NO_LEADER};
use crate::payloads::{RequestError, RequestJson};
use crate::problem::{Applied, Problem};
use crate::routes::{ApiRequest, UNBUFFERED};

/// Time to open the session, and again to run the command.
const OPEN_TIME_MAX: Duration = Duration::from_secs(20);
const ENCODE_TIME_MAX: Duration = Duration::from_secs(10);
/// Interval at which a silent stream gets a comment. Generated clients leave a node after 15 s of silence.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a stopping node keeps the connection of a session, unless its process ends first.
const KEPT_AT_STOP: Duration = Duration::from_secs(30);
/// Events that are converted to JSON at one time. An event for thousands of streams must leave threads and
/// instances of the module to calls.
const CONVERSIONS_MAX: usize = 4;

/// The streams that this node serves.
#[derive(Debug)]
pub(crate) struct Streams {
    places: Arc<Semaphore>,
    pub(crate) conversions: Semaphore,
    acknowledged: AcknowledgedStreams,
}

impl Streams {
    pub(crate) fn new(limits: ApiLimits) -> Self {
        Self {
            places: Arc::new(Semaphore::new(limits.streams)),
            conversions: Semaphore::new(CONVERSIONS_MAX),
            acknowledged: AcknowledgedStreams::default(),
        }
    }

    /// Takes the place of a new stream, with a session or with live queries.
    pub(crate) fn take_place(&self, api: &Api) -> Result<(OwnedSemaphorePermit, Counted), Problem> {
        if *api.stopping().borrow() {
            return Err(api.gave_up("it opens no more streams"));
        }
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| {
            let limit = api.limits().streams;
            let detail = format!("this node serves at most {limit}; see `http.streams-max`");
            api.refuse_at_limit("too-many-streams", "the node has too many streams", &detail)
        })?;
        Ok((place, Counted::new(&api.metrics().http_streams)))
    }
}

/// Prepares a session for `client`, or the continuation of the session of `claim`.
fn prepare_session(
    link: &Arc<LeaderLink>,
    client: &ApiClient,
    claim: Option<SessionClaim>,
) -> ClientBuilder {
    let builder = Client::builder(link.cluster.endpoints())
        .transport(link.for_session(&client.acting_for()))
        .without_event_queue()
        // An attempt includes the wait for its turn.
        .attempt_timeout(OPEN_TIME_MAX)
        .connect_timeout(OPEN_TIME_MAX)
        .call_timeout(OPEN_TIME_MAX);
    match claim {
        Some(SessionClaim { session, secret }) => builder.resume(session, secret),
        None => builder,
    }
}

/// The streams with `?ack=client`.
#[derive(Debug, Default)]
struct AcknowledgedStreams(Mutex<BTreeMap<SessionId, AcknowledgedStream>>);

#[derive(Debug)]
struct AcknowledgedStream {
    secret: SessionSecret,
    /// The newest acknowledgement.
    up_to: watch::Sender<RequestId>,
}

impl AcknowledgedStreams {
    /// Returns the acknowledgements for a session.
    fn register(&self, session: SessionId, secret: SessionSecret) -> watch::Receiver<RequestId> {
        let (up_to, receiver) = watch::channel(RequestId(0));
        let mut streams = self.0.lock();
        streams.insert(session, AcknowledgedStream { secret, up_to });
        receiver
    }

    /// Forgets a session, unless a newer stream serves it.
    fn remove_if_ended(&self, session: SessionId) {
        let mut streams = self.0.lock();
        if streams.get(&session).is_some_and(|stream| stream.up_to.is_closed()) {
            streams.remove(&session);
        }
    }

    /// Returns false if this node does not serve the stream.
    fn acknowledge(&self, EventId { claim, request }: EventId) -> bool {
        let streams = self.0.lock();
        let stream = streams.get(&claim.session).filter(|stream| stream.secret == claim.secret);
        let Some(stream) = stream.filter(|stream| !stream.up_to.is_closed()) else { return false };
        stream.up_to.send_if_modified(|up_to| {
            let is_newer = request > *up_to;
            *up_to = request.max(*up_to);
            is_newer
        });
        true
    }
}

/// Id of an event: `SESSION.SECRET.NUMBER`.
#[derive(Debug, Clone, Copy)]
struct EventId {
    claim: SessionClaim,
    request: RequestId,
}

impl EventId {
    fn parse(text: &str) -> Option<Self> {
        let (claim, request) = text.rsplit_once('.')?;
        let (session, secret) = claim.split_once('.')?;
        let request = RequestId(request.parse().ok()?);
        Some(Self { claim: parse_claim(session, secret)?, request })
    }
}

/// Opens a session, runs a command in it, and sends the requests of the module.
pub(crate) async fn open(api: Arc<Api>, request: &ApiRequest<'_>) -> Result<Response, Problem> {
    let ApiRequest { name, params, headers, body, .. } = *request;
    let client = request.sender.client()?.clone();
    let StartedApi { cluster, link, streams, .. } = api.started()?;
    let has_command = name.is_some() || !body.is_empty();
    let request = RequestJson::read(PayloadKind::Command, name, body)?;
    let is_acknowledged_by_client = match params {
        None | Some("") => false,
        Some("ack=client") => true,
        Some(other) => {
            return Err(Problem::invalid(format!("`?{other}` is unknown; there is `?ack=client`")));
        }
    };
    let last_event = last_event(headers)?;
    // The session has run the command already if the reader continues a stream.
    let runs_command = has_command && last_event.is_none();
    if runs_command {
        client.require(|caller| caller.may_command)?;
        if headers.contains_key(KEY_HEADER) {
            return Err(Problem::invalid(
                "the command of a stream cannot have an Idempotency-Key; open the stream without \
                 a command, and send the command to /v1/call with the header Quorate-Session",
            ));
        }
    }
    let claim = match last_event {
        Some(event) => Some(event.claim),
        None => read_session(headers)?,
    };
    let capabilities = capabilities(headers)?;
    client.require_session(cluster, claim, &capabilities)?;
    let place = streams.take_place(&api)?;
    let payload = if runs_command { Some(encode(cluster, &request).await?) } else { None };
    let mut builder = prepare_session(link, &client, claim);
    for (key, value) in capabilities {
        builder = builder.capability(key, value);
    }
    let session = builder.connect().await.map_err(connect_problem)?;
    let (Some((id, secret)), Some(requests)) = (session.session(), session.requests()) else {
        return Err(unavailable("the session has ended"));
    };
    if let Some(payload) = payload
        && let Err(problem) = call(cluster, &session, payload).await
    {
        if claim.is_none() && !problem.is_outcome_unknown() {
            // If this fails, the session expires.
            let _ = session.close().await;
        }
        return Err(problem);
    }
    let acknowledgements =
        is_acknowledged_by_client.then(|| streams.acknowledged.register(id, secret));
    let secret = hex::encode(secret.0);
    let events = EventStream {
        api: Arc::clone(&api),
        client,
        clients_changed: api.clients_changed(),
        id,
        acknowledgements,
        unacknowledged: VecDeque::new(),
        id_prefix: format!("{id}.{secret}."),
        received: last_event.map_or(RequestId(0), |event| event.request),
        requests,
        session,
        _place: place,
    };
    let keep_alive = KeepAlive::new().interval(KEEP_ALIVE_INTERVAL);
    // A proxy in Node.js holds the headers back until the body begins, and the reader needs its session from them.
    let greeting = (!has_command).then(|| Ok(Event::default().comment("")));
    let events = futures::stream::iter(greeting).chain(events.into_stream());
    let mut response = (UNBUFFERED, Sse::new(events).keep_alive(keep_alive)).into_response();
    if let Ok(session) = HeaderValue::try_from(format!("{id}:{secret}")) {
        response.headers_mut().insert(SESSION_HEADER, session);
    }
    Ok(response)
}

/// Encodes the command of a stream. A command in a session names no module, so this node catches up first.
async fn encode(cluster: &Cluster, request: &RequestJson) -> Result<Vec<u8>, Problem> {
    let mut reason = BEHIND.to_owned();
    let encode = async {
        loop {
            reason = if cluster.catch_up().await {
                match cluster.encode(request).await {
                    Ok((_, payload)) => return Ok(payload),
                    Err(RequestError::Refused(problem)) => return Err(problem),
                    Err(RequestError::NotNow(reason)) => reason,
                }
            } else {
                NO_LEADER.to_owned()
            };
            cluster.driver.sleep(Duration::from_millis(100)).await;
        }
    };
    let encoded = tokio::time::timeout(ENCODE_TIME_MAX, encode).await;
    encoded.unwrap_or_else(|_| Err(unavailable(&reason)))
}

/// Closes a session, and so ends its stream on any node.
pub(crate) async fn close(api: &Api, request: &ApiRequest<'_>) -> Result<StatusCode, Problem> {
    let link = &api.started()?.link;
    let claim = read_session(request.headers)?;
    let claim = claim.ok_or_else(|| Problem::invalid("the header Quorate-Session is missing"))?;
    let session = prepare_session(link, request.sender.client()?, Some(claim)).build();
    let session = session.map_err(connect_problem)?;
    let mut connected = session.connect().await;
    if connected.is_ok() {
        session.close().await.map_err(|error| unavailable(&error.to_string()))?;
        // Returns the reason of the end.
        connected = session.connect().await;
    }
    match connected {
        Ok(()) | Err(ConnectError::NoSession { end: SessionEndReason::Superseded }) => {
            Err(unavailable("a stream has continued the session meanwhile"))
        }
        Err(ConnectError::NoSession { end })
            if !matches!(end, SessionEndReason::Refused { .. }) =>
        {
            Ok(StatusCode::NO_CONTENT)
        }
        Err(error) => Err(connect_problem(error)),
    }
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    /// Id of the newest event that the client has handled.
    id: String,
}

/// Acknowledges the events of a stream with `?ack=client`, up to an id.
pub(crate) fn acknowledge(api: &Api, body: &[u8]) -> Result<StatusCode, Problem> {
    let body = quorate_protocol::text::without_byte_order_mark(body);
    let body: Acknowledgement = serde_json::from_slice(body)
        .map_err(|error| Problem::invalid(format!("the body is not {{\"id\":ID}}: {error}")))?;
    let event = EventId::parse(&body.id);
    let event = event.ok_or_else(|| Problem::invalid("this is not the id of an event"))?;
    if api.started()?.streams.acknowledged.acknowledge(event) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = "send the acknowledgement to the node that serves the stream, or continue the stream \
                  with `Last-Event-ID`, which acknowledges too";
    Err(Problem::new(StatusCode::NOT_FOUND, "no-stream", "this node has no such stream", detail))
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

async fn call(cluster: &Cluster, session: &Client, payload: Vec<u8>) -> Result<(), Problem> {
    let Err(error) = session.call_bytes(payload).await else { return Ok(()) };
    if error.is_outcome_unknown() {
        let title = "the command may have been applied";
        let status = StatusCode::GATEWAY_TIMEOUT;
        return Err(Problem::new(status, "outcome-unknown", title, error).applied(Applied::Unknown));
    }
    let outcome = match error {
        CallError::Rejected { rejection: CallRejection::Application { code, payload }, .. } => {
            Outcome::ApplicationError { code, payload }
        }
        CallError::Rejected { rejection: CallRejection::Trapped { code }, .. } => {
            Outcome::Trapped { code }
        }
        CallError::NotApplied { reason: NotAppliedReason::TooLarge { bytes_max, .. } } => {
            Outcome::TooLarge { bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX) }
        }
        error => return Err(unavailable(&error.to_string())),
    };
    success(cluster, outcome).await.map(drop)
}

fn connect_problem(error: ConnectError) -> Problem {
    match error {
        ConnectError::InvalidCapabilities(error) => Problem::invalid(error),
        ConnectError::NoSession { end: SessionEndReason::Refused { reason, message } } => {
            let status = match reason {
                RejectReason::InvalidCapabilities => StatusCode::UNPROCESSABLE_ENTITY,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            Problem::new(status, "session-refused", "the cluster refused the session", message)
        }
        ConnectError::NoSession { end } => session_ended(&end.to_string()),
        error => unavailable(&error.to_string()),
    }
}

/// The events of a session.
struct EventStream {
    api: Arc<Api>,
    client: ApiClient,
    clients_changed: watch::Receiver<()>,
    id: SessionId,
    /// `None` if an event is acknowledged as soon as it is sent.
    acknowledgements: Option<watch::Receiver<RequestId>>,
    /// Requests that the reader has not acknowledged.
    unacknowledged: VecDeque<ServerRequest>,
    id_prefix: String,
    /// The newest request that the reader had before.
    received: RequestId,
    requests: ServerRequests,
    /// Keeps the session connected.
    session: Client,
    _place: (OwnedSemaphorePermit, Counted),
}

impl Drop for EventStream {
    fn drop(&mut self) {
        if self.acknowledgements.take().is_some()
            && let Ok(started) = self.api.started()
        {
            started.streams.acknowledged.remove_if_ended(self.id);
            if *self.api.stopping().borrow() {
                // The leader must not take a worker for dead because its node stops.
                let session = self.session.clone();
                self.api.driver.task(async move {
                    tokio::time::sleep(KEPT_AT_STOP).await;
                    drop(session);
                });
            }
        }
    }
}

impl EventStream {
    fn into_stream(self) -> impl Stream<Item = Result<Event, Infallible>> {
        futures::stream::unfold(self, async |mut stream| {
            let mut stopping = stream.api.stopping();
            let event = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => None,
                event = stream.next() => event,
            };
            Some((Ok(event?), stream))
        })
    }

    /// Returns `None` when the session ends, or when the reader has lost its rights.
    async fn next(&mut self) -> Option<Event> {
        let api = Arc::clone(&self.api);
        let StartedApi { cluster, streams, .. } = api.started().ok()?;
        while self.api.is_current(&self.client) {
            let acknowledged = async {
                match &mut self.acknowledgements {
                    // An error means that another stream serves the session now.
                    Some(up_to) => up_to.changed().await.ok().map(|()| *up_to.borrow_and_update()),
                    None => std::future::pending().await,
                }
            };
            let request = tokio::select! {
                biased;
                Ok(()) = self.clients_changed.changed() => continue,
                up_to = acknowledged => {
                    self.acknowledge(up_to?);
                    continue;
                }
                request = self.requests.next() => request?,
            };
            if request.id <= self.received {
                request.ack();
                continue;
            }
            let event = Event::default().id(format!("{}{}", self.id_prefix, request.id));
            let payload = request.payload.clone();
            // The request may come from a module that this node has not activated yet.
            if let Some((index, _)) = cluster.apply_status.index_with_leaders_module() {
                cluster.wait_until_applied(index).await;
            }
            let _converting = streams.conversions.acquire().await;
            let event = match cluster.decode(PayloadKind::Request, payload, None).await {
                Ok(json) => event.data(json),
                Err(error) => event.event("error").data(error.to_string()),
            };
            if self.acknowledgements.is_some() {
                self.unacknowledged.push_back(request);
            } else {
                request.ack();
            }
            return Some(event);
        }
        None
    }

    fn acknowledge(&mut self, up_to: RequestId) {
        while let Some(request) = self.unacknowledged.pop_front_if(|request| request.id <= up_to) {
            request.ack();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgement_needs_the_secret_and_covers_earlier_events() {
        let streams = AcknowledgedStreams::default();
        let event = |secret, request| EventId {
            claim: SessionClaim {
                session: SessionId([1; 16]),
                secret: SessionSecret([secret; 32]),
            },
            request: RequestId(request),
        };
        assert!(!streams.acknowledge(event(7, 1)), "there is no stream");
        let up_to = streams.register(SessionId([1; 16]), SessionSecret([7; 32]));
        assert!(!streams.acknowledge(event(8, 9)));
        assert!(streams.acknowledge(event(7, 5)));
        assert!(streams.acknowledge(event(7, 3)));
        assert_eq!(*up_to.borrow(), RequestId(5));
        drop(up_to);
        assert!(!streams.acknowledge(event(7, 6)), "the stream has ended");
    }
}
