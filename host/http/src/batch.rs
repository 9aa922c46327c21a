//! `/v1/calls`: a batch of commands and queries in one request. Generated clients send their calls this way.
//!
//! ```text
//! request    [{"path":"/v1/call/add","key":"k1","body":5},{"path":"/v1/query/get"}]
//! response   {"call":1,"status":200,"index":"41","body":7}
//!            {"call":0,"status":200,"index":"42","body":12}
//! ```
//!
//! `call` is the position in the request. `index` is the log entry of a command, or the last one that a query has seen.
//!
//! Each element becomes a [`Call`], with its own idempotency key, rights and limits. Each result is one line of the
//! response, and is sent as soon as it is ready, so a slow call delays no other.
//!
//! The calls run concurrently. If commands must take effect in order, the client numbers them in a
//! [sequence](crate::sequences). A numbered command waits for its [`Turn`], which comes when this node has sent the
//! preceding command to the leader.
//!
//! A call with a large answer waits until the reader has room for it (`room.rs`). A call that has started goes on even if
//! the reader takes no lines, so no answer lies uncounted in a call that nobody polls.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::{Stream, StreamExt as _, stream};
use quorate_core::function::FunctionKind;
use quorate_gateway::answer_budget::{Reader, SMALL_BYTES};
use quorate_network::server::REQUEST_TIME_MAX;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use crate::api::Api;
use crate::calls::{Answer, Call, CallKind, CommandOptions};
use crate::handler::STOP_TIME_MAX;
use crate::idempotency_key::KEY_HEADER;
use crate::limits::RequestPermits;
use crate::payloads::on_one_line;
use crate::place::NamedPlace;
use crate::problem::{EarlierSender, Problem};
use crate::room::{CallRoom, RequestRoom};
use crate::routes::{ApiPath, ApiRequest, Route, UNBUFFERED};
use crate::sender::Sender;
use crate::sequences::{SequenceParams, Turn};
use crate::session_header::SESSION_HEADER;
use crate::trace::Trace;

/// Maximum number of calls in one batch.
pub(crate) const CALLS_MAX: usize = 256;
/// Maximum number of batched calls that a node runs at the same time. Single calls need no such limit, because each
/// takes a connection.
pub(crate) const RUNNING_CALLS_MAX: usize = 4096;
/// Maximum number of running calls in the batch of a user (a signed-in person) or a visitor (an anonymous one). Further
/// calls wait. All users together may have 512 running requests, so their batches take at most half of
/// [`RUNNING_CALLS_MAX`].
const USER_CALLS_AT_ONCE: usize = 4;
/// Maximum number of started calls with large answers in one batch. Most of them would only wait for room, and a started
/// call takes far more memory than one that is not.
const LARGE_CALLS_AT_ONCE: usize = 32;

/// An element of the request's body. Unknown fields are refused, because a later client may use a new field to ask for
/// a guarantee.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchedCall {
    /// The path that the call would have as a request of its own, with its parameters.
    path: String,
    /// The idempotency key of a command.
    key: Option<String>,
    /// The number of a command in the sequence of the request.
    number: Option<u64>,
    /// The number of the command that must be executed before this one.
    after: Option<u64>,
    /// Not parsed, so that the module gets the bytes that the client wrote.
    #[serde(default, deserialize_with = "keep_null")]
    body: Option<Box<RawValue>>,
}

/// Reads `null` as a body. serde would read it as `None`.
fn keep_null<'de, D: Deserializer<'de>>(body: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(body).map(Some)
}

/// A call that waits to be started.
struct QueuedCall {
    /// The position in the batch, from 0. The line of the response repeats it.
    position: usize,
    call: BatchedCall,
    turn: Option<Turn>,
}

/// The parts of a request that all its calls share.
struct Batch {
    api: Arc<Api>,
    sender: Sender,
    trace: Trace,
    /// The header `Quorate-Session`, which names the session in which the commands run.
    session: Option<HeaderValue>,
    /// The partition that the sender expects this cluster to be.
    place: NamedPlace,
    /// Says whether a browser or proxy may have sent this request before, without telling the client. An error must
    /// allow for that when it says whether a command was applied.
    earlier_sender: EarlierSender,
    room: RequestRoom,
    /// Has [`LARGE_CALLS_AT_ONCE`] permits.
    large_calls: Semaphore,
    /// Counts the request against the limits until the connection has taken its last line.
    _permits: RequestPermits,
}

/// Starts the calls of a batch in their order, and returns a response that streams their results.
pub(crate) async fn run(
    api: &Arc<Api>,
    request: &ApiRequest<'_>,
    room: RequestRoom,
    permits: RequestPermits,
) -> Result<Response, Problem> {
    let calls = queue_calls(api, request).await?;
    let calls_at_once = if request.sender.is_client() { CALLS_MAX } else { USER_CALLS_AT_ONCE };
    let batch = Arc::new(Batch {
        api: Arc::clone(api),
        sender: request.sender.clone(),
        trace: request.trace.clone(),
        session: request.headers.get(SESSION_HEADER).cloned(),
        place: request.place,
        earlier_sender: EarlierSender::of(request.headers),
        room,
        large_calls: Semaphore::new(LARGE_CALLS_AT_ONCE),
        _permits: permits,
    });
    let api = Arc::clone(api);
    // The response ends after `REQUEST_TIME_MAX`, or `STOP_TIME_MAX` after the node begins to stop. Calls that have not
    // ended by then get no line.
    let time_is_up = async move { api.after(REQUEST_TIME_MAX, STOP_TIME_MAX).await };
    let call_count = calls.len();
    let for_calls = Arc::clone(&batch);
    let lines = stream::iter(calls)
        // tokio would interrupt this task after a few dozen calls, which would then get a log entry of their own.
        .map(move |call| unconstrained(Arc::clone(&for_calls).run_to_line(call)))
        .buffer_unordered(calls_at_once)
        .take_until(time_is_up);
    let body = body_of(batch, lines, call_count).await;
    let content_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((content_type, UNBUFFERED, body).into_response())
}

/// Waits for the first lines, so that they go out in one packet with the head of the response.
async fn body_of(
    batch: Arc<Batch>,
    lines: impl Stream<Item = Bytes> + Send + 'static,
    line_count: usize,
) -> Body {
    let (first, mut rest) = Box::pin(lines.ready_chunks(CALLS_MAX)).into_future().await;
    let first = first.unwrap_or_default();
    let reader = batch.room.reader.clone();
    let first_chunks = into_chunks(&first, &reader);
    // All lines are ready, so the body has a known length. Unlike a stream, it needs no further packet for its end.
    if first.len() == line_count
        && let [only] = &first_chunks[..]
    {
        return Body::from(only.clone());
    }
    // The budget for answers limits this queue.
    let (sender, mut later_chunks) = mpsc::unbounded_channel();
    batch.api.driver.task(async move {
        loop {
            let lines = tokio::select! {
                biased;
                () = sender.closed() => return,
                lines = rest.next() => lines,
            };
            let Some(lines) = lines else { return };
            for chunk in into_chunks(&lines, &reader) {
                // Fails if the connection has ended.
                let _ = sender.send(chunk);
            }
        }
    });
    let later_chunks = stream::poll_fn(move |cx| {
        let _keeps_permits = &batch;
        later_chunks.poll_recv(cx)
    });
    Body::from_stream(stream::iter(first_chunks).chain(later_chunks).map(Ok::<_, Infallible>))
}

/// Joins neighbouring small lines, and counts them against the budget. A large line counts already, and is not copied.
fn into_chunks(lines: &[Bytes], reader: &Reader) -> Vec<Bytes> {
    let is_small = |line: &Bytes| line.len() <= SMALL_BYTES;
    let groups = lines.chunk_by(|line, next| is_small(line) && is_small(next));
    let to_chunk = |group: &[Bytes]| match group {
        [line] if !is_small(line) => line.clone(),
        small_lines => reader.unsent(small_lines.concat().into()),
    };
    groups.map(to_chunk).collect()
}

/// Reads the calls of a request, and gives each numbered command its turn. An error refuses the whole batch.
async fn queue_calls(api: &Api, request: &ApiRequest<'_>) -> Result<Vec<QueuedCall>, Problem> {
    let body = quorate_protocol::text::without_byte_order_mark(request.body);
    let calls: Vec<BatchedCall> = serde_json::from_slice(body)
        .map_err(|error| Problem::invalid(format!("the body is not a list of calls: {error}")))?;
    if calls.len() > CALLS_MAX {
        return Err(Problem::too_large(format!("at most {CALLS_MAX} calls are allowed")));
    }
    // The header `Idempotency-Key` could identify only one command.
    if request.headers.contains_key(KEY_HEADER) {
        return Err(Problem::invalid("each call needs its own `key`"));
    }
    // The only parameters of a batch are those of a sequence: `?sequence=ID&pending=NUMBER`.
    // `pending` is the lowest number whose response the client still waits for.
    let sequence = match request.params {
        Some(params) => Some(SequenceParams::read(params, request.sender)?),
        None => None,
    };
    if !api.has_data() && calls.iter().any(BatchedCall::is_command) {
        wait_for_data(api).await?;
    }
    let mut queued = Vec::with_capacity(calls.len());
    for (position, call) in calls.into_iter().enumerate() {
        let turn = call.take_turn(api, sequence)?;
        queued.push(QueuedCall { position, call, turn });
    }
    Ok(queued)
}

/// Fails if the node is starting, or gets no data within a moment. The client then tries another node with its whole
/// batch, instead of waiting until each command fails.
async fn wait_for_data(api: &Api) -> Result<(), Problem> {
    const WAIT_MAX: Duration = Duration::from_secs(1);
    match timeout(WAIT_MAX, api.started()?.cluster.catch_up()).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => {
            Err(Problem::unavailable("this node does not have the data of its cluster yet"))
        }
    }
}

impl BatchedCall {
    fn path_without_params(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    fn params(&self) -> Option<&str> {
        self.path.split_once('?').map(|(_, params)| params)
    }

    /// Returns the route that the path names. Parameters do not change it.
    fn route(&self) -> Option<Route> {
        Route::named_by(self.path_without_params())
    }

    fn is_command(&self) -> bool {
        self.route() == Some(Route::Call)
    }

    fn body(&self) -> &[u8] {
        self.body.as_deref().map(RawValue::get).unwrap_or_default().as_bytes()
    }

    fn room<'a>(&self, batch: &'a Batch) -> CallRoom<'a> {
        let kind = if self.is_command() { FunctionKind::Command } else { FunctionKind::Query };
        // `to_call` refuses an invalid path.
        let path = ApiPath::parse(self.path_without_params());
        let name = path.and_then(|path| path.decoded_name().ok().flatten());
        batch.room.for_call(&batch.api, kind, name.as_deref(), self.body())
    }

    /// Returns the turn of a numbered command, and `None` for any other call.
    fn take_turn(
        &self,
        api: &Api,
        sequence: Option<SequenceParams>,
    ) -> Result<Option<Turn>, Problem> {
        if self.number.is_none() && self.after.is_none() {
            return Ok(None);
        }
        match (self.number, sequence) {
            (Some(number), Some(sequence)) if self.is_command() => {
                let has_key = self.key.is_some();
                let position_in_sequence = sequence.position(number, self.after, has_key)?;
                Ok(Some(api.turns.join(position_in_sequence)))
            }
            _ => Err(Problem::invalid(
                "`after` needs `number`, which needs a command and `?sequence`",
            )),
        }
    }

    /// Returns the idempotency key. The rules of the header apply, so that both forms of a call accept the same keys.
    fn key(&self) -> Result<Option<&str>, Problem> {
        let Some(key) = &self.key else { return Ok(None) };
        let key = key.trim();
        if key.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
            return Err(Problem::invalid("`key` contains a control character"));
        }
        Ok(Some(key))
    }

    fn to_call<'a>(&'a self, batch: &'a Batch, turn: Option<Turn>) -> Result<Call<'a>, Problem> {
        let wrong_path = || Problem::invalid("`path` must be that of a command or a query");
        let path = ApiPath::parse(self.path_without_params()).ok_or_else(wrong_path)?;
        let kind = match path.route {
            Route::Call => CallKind::Command(CommandOptions {
                key: self.key()?,
                session: batch.session.as_ref(),
                turn,
            }),
            Route::Query => {
                // A query ignores its key, but a malformed one is still refused.
                self.key()?;
                CallKind::Query { params: self.params() }
            }
            _ => return Err(wrong_path()),
        };
        Ok(Call {
            sender: &batch.sender,
            trace: &batch.trace,
            name: path.decoded_name()?,
            body: self.body(),
            place: batch.place,
            kind,
        })
    }
}

impl Batch {
    /// Runs a call, counts it in the metrics, and returns its line of the response.
    async fn run_to_line(self: Arc<Self>, queued: QueuedCall) -> Bytes {
        let QueuedCall { position, call, turn } = queued;
        let began = self.api.driver.now();
        let route = call.route();
        let mut room = call.room(&self);
        let _large_call_permit =
            if room.is_needed() { self.large_calls.acquire().await.ok() } else { None };
        let (status, line) = match Box::pin(self.run_call(&call, turn, &mut room)).await {
            Ok(answer) => (StatusCode::OK, answer_line(position, &answer)),
            Err(problem) => {
                self.trace.log_failure(
                    &self.api,
                    Some(&self.sender),
                    call.path_without_params(),
                    &problem,
                );
                // Users and visitors must not see internal details.
                let mut problem = self.sender.visible(problem).in_request(&self.trace.id);
                let may_be_repeat = call.key.is_some() || call.number.is_some();
                if route == Some(Route::Call) && may_be_repeat {
                    // This attempt may have had no effect, but an earlier request may have applied the command.
                    problem = problem.after_earlier_attempts(self.earlier_sender);
                }
                (problem.status(), problem_line(position, &problem))
            }
        };
        self.api.count_request(route, status, began);
        if line.len() > SMALL_BYTES { room.into_unsent(line.into()) } else { line.into() }
    }

    async fn run_call<'a>(
        &'a self,
        call: &BatchedCall,
        turn: Option<Turn>,
        room: &mut CallRoom<'a>,
    ) -> Result<Answer, Problem> {
        // The budget for answers limits the calls that need room.
        if !room.is_needed() {
            room.running = self.take_call_permit()?;
        }
        call.to_call(self, turn)?.run(&self.api, room).await
    }

    /// Takes one of the node's [`RUNNING_CALLS_MAX`] permits. Visitors need none: they have a limit of their own.
    fn take_call_permit(&self) -> Result<Option<SemaphorePermit<'_>>, Problem> {
        if self.sender.visitors().is_some() {
            return Ok(None);
        }
        let Ok(permit) = self.api.batched_calls.try_acquire() else {
            let detail = format!("this node is already running {RUNNING_CALLS_MAX} batched calls");
            return Err(self.api.refuse_at_limit(
                "too-many-calls",
                "the node has too many calls",
                &detail,
            ));
        };
        Ok(Some(permit))
    }
}

/// Returns a line such as `{"call":1,"status":200,"index":"41","body":7}`.
fn answer_line(position: usize, answer: &Answer) -> String {
    let index = answer.index;
    let body = on_one_line(&answer.json);
    let head = format!("{{\"call\":{position},\"status\":200,\"index\":\"{index}\",\"body\":");
    // `concat` allocates no more than the line needs.
    [&*head, &*body, "}\n"].concat()
}

/// Returns a line such as `{"call":1,"status":400,"body":{...}}`.
fn problem_line(position: usize, problem: &Problem) -> String {
    let status = problem.status().as_u16();
    let json = serde_json::to_string(problem).expect("a problem has JSON");
    let body = on_one_line(&json);
    format!("{{\"call\":{position},\"status\":{status},\"body\":{body}}}\n")
}
