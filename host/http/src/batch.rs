//! `/v1/calls`: many commands and queries in one request.
//!
//! Each call runs as if it had a request of its own, with its own idempotency key, rights and limits. Results are
//! sent as they come, so a slow call delays no other. Commands can have a number in a [sequence](crate::sequences).

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::api::Api;
use crate::calls::{self, Answer, KEY_HEADER, SESSION_HEADER};
use crate::problem::{EarlierSender, Problem};
use crate::routes::{self, ApiRequest, Route, STOP_TIME_MAX, UNBUFFERED};
use crate::sender::Sender;
use crate::sequences::{self, SequenceParams, Turn};
use crate::server::REQUEST_TIME_MAX;
use crate::users::Place;

const CALLS_MAX: usize = 256;
/// Gathered calls that a node runs at the same time. Connections limit all others.
pub(crate) const RUNNING_CALLS_MAX: usize = 4096;
/// Further calls in the request of a user wait. So all users together take at most half of the running ones.
const USER_CALLS_AT_ONCE: usize = 4;

/// The memory for the body of a request, and its place among those of its user, or of all visitors.
pub(crate) type Reserved =
    (Option<OwnedSemaphorePermit>, Option<Place>, Option<OwnedSemaphorePermit>);

/// A call in the body of a request. Unknown fields are refused, because a later client may use a new field to ask
/// for a guarantee.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GatheredCall {
    path: String,
    key: Option<String>,
    number: Option<u64>,
    after: Option<u64>,
    /// Not parsed, so that a repeat in another request has the same bytes.
    #[serde(default, deserialize_with = "keep_null")]
    body: Option<Box<RawValue>>,
}

/// Reads `null` as a body. serde would read it as `None`.
fn keep_null<'de, D: Deserializer<'de>>(body: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(body).map(Some)
}

impl GatheredCall {
    fn is_command(&self) -> bool {
        routes::metrics_label(&self.path) == "call"
    }

    fn turn(&self, api: &Api, sequence: Option<SequenceParams>) -> Result<Option<Turn>, Problem> {
        match (self.number, self.after, sequence) {
            (None, None, _) => Ok(None),
            (Some(number), after, Some(sequence)) if self.is_command() => {
                Ok(Some(api.turns.join(sequence.position(number, after, self.key.is_some())?)))
            }
            _ => Err(Problem::invalid(
                "`after` needs `number`, which needs a command and `?sequence`",
            )),
        }
    }
}

/// The parts of a request that all its calls share.
struct Gathering {
    api: Arc<Api>,
    sender: Sender,
    session: Option<HeaderValue>,
    earlier_sender: EarlierSender,
    _reserved: Reserved,
}

/// Starts the calls in their order.
pub(crate) async fn run(
    api: &Arc<Api>,
    request: &ApiRequest<'_>,
    reserved: Reserved,
) -> Result<Response, Problem> {
    let body = quorate_protocol::text::without_byte_order_mark(request.body);
    let calls: Vec<GatheredCall> = serde_json::from_slice(body)
        .map_err(|error| Problem::invalid(format!("the body is not a list of calls: {error}")))?;
    if calls.len() > CALLS_MAX {
        return Err(calls::too_large(format!("at most {CALLS_MAX} calls are allowed")));
    }
    if request.headers.contains_key(KEY_HEADER) {
        return Err(Problem::invalid("each call needs its own `key`"));
    }
    let sequence = request.params.map(|it| SequenceParams::read(it, request.sender)).transpose()?;
    if !api.has_sequences() && calls.iter().any(GatheredCall::is_command) {
        sequences::learn_level(api).await?;
    }
    let turns: Vec<_> =
        calls.iter().map(|call| call.turn(api, sequence)).collect::<Result<_, _>>()?;
    let (api, sender) = (Arc::clone(api), request.sender.clone());
    let session = request.headers.get(SESSION_HEADER).cloned();
    let at_once = if sender.is_client() { CALLS_MAX } else { USER_CALLS_AT_ONCE };
    let gathering = Arc::new(Gathering {
        api: Arc::clone(&api),
        sender,
        session,
        earlier_sender: EarlierSender::of(request.headers),
        _reserved: reserved,
    });
    let lines = futures::stream::iter(calls.into_iter().zip(turns).enumerate())
        .map(move |(position, (call, turn))| Arc::clone(&gathering).line(position, call, turn))
        .buffer_unordered(at_once)
        .take_until(async move { api.after(REQUEST_TIME_MAX, STOP_TIME_MAX).await })
        .ready_chunks(CALLS_MAX)
        .map(|lines| Ok::<_, Infallible>(Bytes::from(lines.concat())));
    // The head waits for the first line, so that a lone call costs one packet.
    let (first, rest) = Box::pin(lines).into_future().await;
    let lines = futures::stream::iter(first).chain(rest);
    let content_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((content_type, UNBUFFERED, Body::from_stream(lines)).into_response())
}

impl Gathering {
    /// Runs a call, and returns its line of the response.
    async fn line(
        self: Arc<Self>,
        position: usize,
        call: GatheredCall,
        turn: Option<Turn>,
    ) -> String {
        let began = self.api.driver.now();
        let label = routes::metrics_label(call.path.split('?').next().unwrap_or_default());
        let (status, index, json) = match self.answer(&call, turn).await {
            Ok(Answer { index, json }) => (StatusCode::OK, format!(r#""index":"{index}","#), json),
            Err(problem) => {
                let mut problem = self.sender.visible(problem);
                if label == "call" && (call.key.is_some() || call.number.is_some()) {
                    problem = problem.after_earlier_attempts(self.earlier_sender);
                }
                let json = serde_json::to_string(&problem).expect("a problem has JSON");
                (problem.status(), String::new(), json)
            }
        };
        routes::count_request(&self.api, label, status, began);
        // Within strings, JSON has no line breaks.
        let (status, json) = (status.as_u16(), json.replace(['\n', '\r'], " "));
        format!("{{\"call\":{position},\"status\":{status},{index}\"body\":{json}}}\n")
    }

    async fn answer(&self, call: &GatheredCall, turn: Option<Turn>) -> Result<Answer, Problem> {
        let Self { api, sender, session, .. } = self;
        // The requests of visitors have a limit of their own.
        let running = sender.visitors().is_none().then(|| api.gathered_calls.try_acquire());
        let _running = running.transpose().map_err(|_| {
            let detail = format!("this node runs {RUNNING_CALLS_MAX} gathered calls already");
            api.refuse_at_limit("too-many-calls", "the node has too many calls", &detail)
        })?;
        let (path, params) = call.path.split_once('?').unzip();
        let route = Route::of(path.unwrap_or(&call.path));
        let Some((route @ (Route::Call | Route::Query), name)) = route else {
            return Err(Problem::invalid("`path` must be that of a command or a query"));
        };
        let mut headers = HeaderMap::new();
        if let Some(key) = &call.key {
            let key = HeaderValue::try_from(key.trim()).map_err(Problem::invalid)?;
            headers.insert(KEY_HEADER, key);
        }
        if let Some(session) = session {
            headers.insert(SESSION_HEADER, session.clone());
        }
        let name = routes::decoded_name(name)?;
        let body = call.body.as_deref().map_or("", RawValue::get).as_bytes();
        let request =
            &ApiRequest { sender, name: name.as_deref(), params, headers: &headers, body };
        if route == Route::Call {
            calls::call(api, request, turn).await
        } else {
            calls::query(api, request).await
        }
    }
}
