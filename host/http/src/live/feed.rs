//! `/v1/feed/NAME`: the events of a feed as server-sent events (docs/call/http.md).
//!
//! ```text
//! id: 7-1767225600000000       the position, which a reader sends back as `Last-Event-ID`
//! data: {"cents":5}
//!
//! id: 9-1767225600000150       a position without an event, such as the one that `now` stands for
//! ```
//!
//! The stream reads a page with an ordinary query whenever the connection has taken the previous one. So a slow reader
//! costs at most one page. After the last event, a live query for the position `now` wakes the stream. That query also
//! brings the limits of a live stream, its keep-alives, and its reasons to end.

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use futures::StreamExt as _;
use percent_encoding::percent_decode_str;
use quorate_core::function::FunctionKind;
use quorate_gateway::answer_budget::Reader;
use quorate_gateway::live_queries::ROUND_INTERVAL;
use quorate_layout::feeds::{NOW, RawPage, arguments_after};
use quorate_protocol::text::without_byte_order_mark;
use quorate_protocol::v2::TraceId;
use tokio::time::timeout;

use super::stream::LiveStream;
use super::{EVENT_STREAM, event_response, open_stream};
use crate::api::Api;
use crate::calls::{Call, CallKind};
use crate::payloads::on_one_line;
use crate::place::NamedPlace;
use crate::problem::Problem;
use crate::room::RequestRoom;
use crate::routes::ApiRequest;
use crate::sender::Sender;
use crate::sse::KEEP_ALIVE;
use crate::trace::Trace;

/// Serves a request for `/v1/feed`. The body of the response is the stream.
pub(crate) async fn open(
    api: Arc<Api>,
    request: &ApiRequest<'_>,
    reader: Reader,
) -> Result<Response, Problem> {
    let name =
        request.name.ok_or_else(|| Problem::invalid("the path needs the name of a query"))?;
    let mut arguments = read_arguments(request)?;
    if let Some(position) = request.headers.get("last-event-id") {
        arguments = with_position(&arguments, &String::from_utf8_lossy(position.as_bytes()))?;
    }
    let body = with_position(&arguments, NOW)?;
    // This waits until the node is up to date. It then knows each position that another node has given out.
    let newest =
        open_stream(Arc::clone(&api), &ApiRequest { body: &body, params: None, ..*request })
            .await?;
    let mut stream = Box::new(FeedStream {
        api,
        sender: request.sender.clone(),
        request: request.trace.id.clone(),
        place: request.place,
        reader,
        name: name.to_owned(),
        arguments,
        after: None,
        is_caught_up: false,
        newest,
    });
    // Read the first page now, so that a refused position becomes the status of the response.
    let first_page = stream.read_page().await?;
    // The state of `unfold` is `None` once the event `end` has been sent.
    let rest = futures::stream::unfold(Some(stream), async |stream| {
        let mut stream = stream?;
        Some(match stream.next().await {
            Ok(text) => (text, Some(stream)),
            Err(problem) => (stream.newest.end_event(problem), None),
        })
    });
    let texts = futures::stream::iter(first_page).chain(rest);
    Ok(event_response(Body::from_stream(texts.map(Ok::<_, Infallible>))))
}

/// Returns true if a request for `/v1/feed` comes from a browser's `EventSource`, and a refusal with this status ends
/// by itself.
pub(crate) fn event_source_should_retry(head: &Parts, status: StatusCode) -> bool {
    let transient = [
        StatusCode::LOCKED,
        StatusCode::TOO_MANY_REQUESTS,
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::GATEWAY_TIMEOUT,
    ];
    transient.contains(&status)
        && head.method == Method::GET
        && head.headers.get(header::ACCEPT).is_some_and(|accept| accept == EVENT_STREAM)
}

/// Turns a refusal into a stream that has only the event `end`, with the JSON of the problem. An `EventSource`
/// reconnects after a stream, but gives up for good at any other status than 200.
pub(crate) fn refuse_as_event(response: &mut Response, problem: &[u8]) {
    *response.status_mut() = StatusCode::OK;
    *response.body_mut() = [&b"event: end\ndata: "[..], problem, &b"\n\n"[..]].concat().into();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

/// Returns the JSON of the query's arguments. A browser's `EventSource` has no body, and passes them as `?args=`.
fn read_arguments(request: &ApiRequest<'_>) -> Result<Vec<u8>, Problem> {
    let Some(params) = request.params.filter(|params| !params.is_empty()) else {
        return Ok(without_byte_order_mark(request.body).to_vec());
    };
    match params.strip_prefix("args=") {
        Some(json) if request.body.is_empty() => {
            Ok(percent_decode_str(&json.replace('+', " ")).collect())
        }
        _ => Err(Problem::invalid("the only option is `?args=JSON`, in place of a body")),
    }
}

fn with_position(arguments: &[u8], position: &str) -> Result<Vec<u8>, Problem> {
    let json = arguments_after(arguments, position);
    json.map(String::into_bytes)
        .ok_or_else(|| Problem::invalid("the arguments are not a JSON object"))
}

struct FeedStream {
    api: Arc<Api>,
    sender: Sender,
    request: TraceId,
    /// The partition that the reader expects this cluster to be.
    place: NamedPlace,
    /// Counts the unsent page.
    reader: Reader,
    /// The name of the query, and its arguments for the next page.
    name: String,
    arguments: Vec<u8>,
    /// The position in `arguments`. It is unknown before the first page.
    after: Option<String>,
    is_caught_up: bool,
    /// The live query whose answer is the position of the newest event.
    newest: LiveStream,
}

impl FeedStream {
    /// Returns the next events, or a keep-alive. Fails if the stream must end.
    async fn next(&mut self) -> Result<Bytes, Problem> {
        // The reads are boxed, so that this future stays small. Thousands of idle streams wait in it.
        if !self.is_caught_up
            && let Some(events) = Box::pin(self.read_after_events()).await?
        {
            return Ok(events);
        }
        let has_changed = self.newest.wait_for_change().await?;
        let events = if has_changed { Box::pin(self.read_page()).await? } else { None };
        Ok(events.unwrap_or_else(|| KEEP_ALIVE.into()))
    }

    /// Reads the page that follows some events. If it is empty, the live query could report the next event only in its
    /// next round. So until then, this waits for one more log entry, and reads again.
    async fn read_after_events(&mut self) -> Result<Option<Bytes>, Problem> {
        // Subscribe before the read, so that no entry falls between the two.
        let mut applied = self.api.started()?.cluster.apply_status.applied();
        let events = self.read_page().await?;
        // Thousands of users may follow one feed, so they must share the rounds.
        if events.is_some() || !matches!(self.sender, Sender::Client(_)) {
            return Ok(events);
        }
        if timeout(ROUND_INTERVAL, applied.changed()).await.is_err() {
            return Ok(None);
        }
        self.read_page().await
    }

    /// Returns the text of the next page, or `None` if the feed has nothing new.
    async fn read_page(&mut self) -> Result<Option<Bytes>, Problem> {
        let api = &*self.api;
        if *api.stopping().borrow() {
            return Err(api.gave_up("it ends its streams"));
        }
        let trace = Trace { id: self.request.clone(), began: api.driver.now(), span: None };
        let request_room = RequestRoom::new(self.reader.clone(), &self.sender, trace.began);
        let mut room =
            request_room.for_call(api, FunctionKind::Query, Some(&self.name), &self.arguments);
        let call = Call {
            sender: &self.sender,
            trace: &trace,
            name: Some(Cow::Borrowed(&self.name)),
            body: &self.arguments,
            place: self.place,
            // This node has applied at least the entry that has woken the stream.
            kind: CallKind::Query { params: Some("stale") },
        };
        let json = call.run(api, &mut room).await?.json;
        self.newest.check_may_continue()?;

        let page: RawPage<'_> = serde_json::from_str(&json)
            .map_err(|_| Problem::invalid("this query does not return the page of a feed"))?;
        self.is_caught_up = self.after.as_deref() == Some(page.next);
        if self.is_caught_up {
            return Ok(None);
        }
        self.arguments = with_position(&self.arguments, page.next)?;
        self.after = Some(page.next.to_owned());
        Ok(Some(room.into_unsent(events_of(&page, json.len()).into())))
    }
}

/// The events are shorter than the JSON of their page, which has `json_bytes`.
fn events_of(page: &RawPage<'_>, json_bytes: usize) -> String {
    let mut text = String::with_capacity(json_bytes);
    for event in &page.events {
        text.extend(["id: ", event.position, "\ndata: ", &*on_one_line(event.event.get()), "\n\n"]);
    }
    if page.events.last().is_none_or(|last| last.position != page.next) {
        text.extend(["id: ", page.next, "\n\n"]);
    }
    text
}
