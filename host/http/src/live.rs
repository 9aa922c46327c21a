//! `/v1/live`: the answers of queries as server-sent events, again whenever they change (docs/call/live-queries.md).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use quorate_core::records::half_hash;
use quorate_engine::PayloadKind;
use quorate_gateway::live_queries::{End, Reservation, Share, Subscription, Update};
use quorate_runtime::drive::Instant;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::api::{Api, StartedApi};
use crate::calls::{answer_json, unavailable};
use crate::limits::Counted;
use crate::payloads::{RequestError, RequestJson};
use crate::problem::Problem;
use crate::routes::{ApiRequest, UNBUFFERED};
use crate::sender::Sender;
use crate::server::Detached;
use crate::users::{Place, Use};

const QUERIES_MAX: usize = 64;
/// Time to catch up with the leader, and again to encode the queries.
const SUBSCRIBE_TIME_MAX: Duration = Duration::from_secs(5);
const ENCODE_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A silent stream gets a comment after this time. Clients expect one within five seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
/// A stream whose queries wait this long for their run ends, so that its reader does not trust old answers.
const WAITING_TIME_MAX: Duration = Duration::from_secs(10);
const CUT_OFF: &str = "no leader confirms that this node has the newest data; use another node";

pub(crate) async fn open(api: Arc<Api>, request: &ApiRequest<'_>) -> Result<Response, Problem> {
    let ApiRequest { sender, name, params, body, .. } = *request;
    sender.require(|caller| caller.may_query)?;
    let started = api.started()?;
    if let Some(params) = params.filter(|params| !params.is_empty()) {
        return Err(Problem::invalid(format!(
            "`?{params}` is unknown; live queries have no options"
        )));
    }
    let queries = read_queries(sender, name, body)?;
    let of_user = sender.user().map(|user| api.users.quotas.take(user, Use::Stream)).transpose()?;
    let (of_stream, of_queries) = match sender.visitors() {
        Some(visitors) => {
            let (of_stream, of_queries) = visitors.take_stream(&api, queries.len())?;
            ((of_stream, Counted::new(&api.metrics().http_streams)), of_queries)
        }
        None => (started.streams.take_place(&api)?, take_places(&api, sender, queries.len())?),
    };
    let share = match sender {
        Sender::Client(_) => Share::of_client(api.driver.now()),
        Sender::User(user) => api.users.quotas.live_share(user),
        Sender::Visitor(_) => Share::of_visitor(api.driver.now()),
    };
    // The stream keeps the JSON, and the task keeps the payloads.
    let memory = reserve(&api, &share, 2 * body.len(), queries.len())?;
    catch_up(&api).await?;
    let (subscription, refusals) = subscribe(&api, sender, &share, &queries).await?;
    if let (Some(_), [(_, problem)]) = (name, &refusals[..]) {
        return Err(problem.clone());
    }
    let stream = LiveStream {
        clients_changed: api.clients_changed(),
        api,
        sender: sender.clone(),
        share,
        queries,
        subscription,
        refusals,
        index: 0,
        event_memory: None,
        _held: (of_user, of_stream, of_queries, memory),
    };
    let events = futures::stream::unfold(Some(Box::new(stream)), async |stream| {
        let mut stream = stream?;
        let (event, stream) = match stream.next().await {
            Ok(event) => (event, Some(stream)),
            Err(problem) => (format!("event: end\ndata: {}\n\n", stream.json_of(problem)), None),
        };
        Some((Ok::<_, Infallible>(event), stream))
    });
    let content_type = [(header::CONTENT_TYPE, "text/event-stream")];
    let mut response = (content_type, UNBUFFERED, Body::from_stream(events)).into_response();
    response.extensions_mut().insert(Detached);
    Ok(response)
}

/// Waits until this node has applied every command that was acknowledged before.
pub(crate) async fn catch_up(api: &Api) -> Result<(), Problem> {
    let live_queries = &api.started()?.cluster.live_queries;
    tokio::select! {
        biased;
        () = live_queries.catch_up() => Ok(()),
        () = api.after(SUBSCRIBE_TIME_MAX, Duration::ZERO) => Err(api.gave_up(CUT_OFF)),
    }
}

/// Takes a place for each query. Users leave an eighth of all places to clients.
fn take_places(
    api: &Api,
    sender: &Sender,
    queries: usize,
) -> Result<OwnedSemaphorePermit, Problem> {
    let (places, limit) = (&api.started()?.live_places, api.options.live_queries_max);
    let left = if sender.user().is_some() { limit / 8 } else { 0 };
    let taken = Arc::clone(places).try_acquire_many_owned(queries as u32).ok();
    taken.filter(|_| places.available_permits() >= left).ok_or_else(|| {
        too_many(api, &format!("this node serves at most {limit}; see `http.live-queries-max`"))
    })
}

struct Query {
    /// The client's name for the query, as a JSON string. `None` for the query in a path.
    label: Option<String>,
    request: RequestJson,
    /// Hash of the JSON that was sent last.
    sent: Option<[u8; 16]>,
}

fn read_queries(sender: &Sender, name: Option<&str>, body: &[u8]) -> Result<Vec<Query>, Problem> {
    let query = |label, name, body| {
        let request = RequestJson::read(PayloadKind::Query, name, body)?.of(sender);
        Ok(Query { label, request, sent: None })
    };
    if name.is_some() {
        return Ok(vec![query(None, name, body)?]);
    }
    let body = quorate_protocol::text::without_byte_order_mark(body);
    let labelled: BTreeMap<String, &RawValue> = serde_json::from_slice(body).map_err(|error| {
        Problem::invalid(format!("the body is not an object with a query for each name: {error}"))
    })?;
    let count = labelled.len();
    if !(1..=QUERIES_MAX).contains(&count) {
        return Err(Problem::invalid(format!(
            "a stream has 1 to {QUERIES_MAX} queries, not {count}"
        )));
    }
    let labelled = labelled.into_iter().map(|(label, json)| (Value::from(label).to_string(), json));
    labelled.map(|(label, json)| query(Some(label), None, json.get().as_bytes())).collect()
}

/// Problems of queries that the active module does not take, by their position.
type Refusals = Vec<(usize, Problem)>;

/// Encodes the queries for the active module, and subscribes to those that it takes.
async fn subscribe(
    api: &Api,
    sender: &Sender,
    share: &Share,
    queries: &[Query],
) -> Result<(Subscription, Refusals), Problem> {
    let cluster = &api.started()?.cluster;
    let active = || {
        let active = cluster.converter.active_module(&cluster.state.view());
        active.map(|it| (it.module.hash, it.module.index)).map_err(|error| error.to_string())
    };
    let deadline = api.driver.now() + SUBSCRIBE_TIME_MAX;
    loop {
        let attempt = async {
            let module = active()?;
            let (mut payloads, mut refusals) = (Vec::new(), Vec::new());
            for (position, query) in queries.iter().enumerate() {
                match cluster.encode(&query.request).await {
                    Ok((_, payload)) => payloads.push((position, payload)),
                    Err(RequestError::Refused(problem)) => refusals.push((position, problem)),
                    Err(RequestError::NotNow(reason)) => return Err(reason),
                }
            }
            if active()? != module {
                return Err("the module has changed".to_owned());
            }
            Ok((
                cluster.live_queries.subscribe(sender.asker(), share.clone(), module.0, payloads),
                refusals,
            ))
        };
        match attempt.await {
            Ok(subscribed) => return Ok(subscribed),
            Err(reason) if api.driver.now() > deadline => return Err(api.gave_up(&reason)),
            Err(_) => api.driver.sleep(ENCODE_RETRY_PAUSE).await,
        }
    }
}

fn reserve(api: &Api, share: &Share, bytes: usize, queries: usize) -> Result<Reservation, Problem> {
    api.started()?.cluster.live_queries.reserve(share, bytes, queries).ok_or_else(|| no_memory(api))
}

fn no_memory(api: &Api) -> Problem {
    too_many(api, "their queries and unsent answers need too much memory")
}

fn too_many(api: &Api, detail: &str) -> Problem {
    api.refuse_at_limit("too-many-live-queries", "the node has too many live queries", detail)
}

struct LiveStream {
    api: Arc<Api>,
    sender: Sender,
    share: Share,
    queries: Vec<Query>,
    subscription: Subscription,
    /// Problems that go out with the first answers of the subscription.
    refusals: Refusals,
    /// The newest index that the reader was told. 0 before the first event.
    index: u64,
    clients_changed: watch::Receiver<()>,
    /// For the event that is being written to the connection.
    event_memory: Option<Reservation>,
    _held: (Option<Place>, (OwnedSemaphorePermit, Counted), OwnedSemaphorePermit, Reservation),
}

impl LiveStream {
    /// Returns the next event or comment. Fails if the stream must end.
    async fn next(&mut self) -> Result<String, Problem> {
        self.event_memory = None;
        let api = Arc::clone(&self.api);
        let comment_at = api.driver.now() + KEEP_ALIVE_INTERVAL;
        let mut stopping = api.stopping();
        loop {
            let wake_at = self.check()?.min(comment_at);
            let next = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return Err(api.gave_up("it ends its streams")),
                Ok(()) = self.clients_changed.changed() => {
                    self.clients_changed.mark_changed();
                    None
                }
                next = self.subscription.next() => Some(next),
                () = tokio::time::sleep_until(wake_at) => None,
            };
            self.check()?;
            // Boxed, because thousands of streams wait above.
            if let Some(next) = next
                && let Some(event) = Box::pin(self.handle(next)).await?
            {
                return Ok(event);
            }
            if api.driver.now() >= comment_at {
                return Ok(self.comment());
            }
        }
    }

    /// Fails if the reader must get no more answers. Otherwise returns the time at which this may change.
    fn check(&mut self) -> Result<Instant, Problem> {
        let (api, now) = (&self.api, self.api.driver.now());
        let cut_off_at = api.started()?.cluster.live_queries.cut_off_at();
        if now >= cut_off_at {
            return Err(unavailable(CUT_OFF));
        }
        if self.subscription.waiting_since().is_some_and(|since| now >= since + WAITING_TIME_MAX) {
            return Err(too_many(
                api,
                "the queries of this stream have waited too long for their run",
            ));
        }
        let has_changed = self.clients_changed.borrow_and_update().has_changed();
        match &self.sender {
            Sender::User(user) => {
                let left =
                    Duration::from_micros(user.expires_us.saturating_sub(api.driver.wall_us()));
                if left.is_zero() {
                    return Err(Problem::unauthorized("the token has expired"));
                }
                Ok(cut_off_at.min(now + left.min(KEEP_ALIVE_INTERVAL)))
            }
            Sender::Client(client) => {
                if has_changed && !api.is_current(client) {
                    return Err(Problem::unauthorized("the rights of the client have changed"));
                }
                Ok(cut_off_at)
            }
            Sender::Visitor(_) => Ok(cut_off_at),
        }
    }

    fn comment(&mut self) -> String {
        if self.index == 0 {
            return ":\n\n".to_owned();
        }
        self.index = self.index.max(self.subscription.unchanged_until().unwrap_or(0));
        format!(": index {}\n\n", self.index)
    }

    /// Returns an event, unless the reader has the answers already.
    async fn handle(&mut self, next: Result<Update, End>) -> Result<Option<String>, Problem> {
        match next {
            Ok(update) => self.event(update).await,
            Err(End::ModuleChanged) => {
                (self.subscription, self.refusals) =
                    subscribe(&self.api, &self.sender, &self.share, &self.queries).await?;
                Ok(None)
            }
            Err(End::NoMemory) => Err(no_memory(&self.api)),
            Err(End::TooSlow) => Err(Problem::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "too-slow",
                "the queries take too long",
                "the queries of this stream have needed more than two seconds, twice in a minute",
            )),
        }
    }

    async fn event(
        &mut self,
        Update { index, answers }: Update,
    ) -> Result<Option<String>, Problem> {
        let api = Arc::clone(&self.api);
        let StartedApi { cluster, streams, .. } = api.started()?;
        let refusals = std::mem::take(&mut self.refusals).into_iter();
        let refusals = refusals.map(|(position, it)| (position, with_hash(Err(self.json_of(it)))));
        let refusals: Vec<_> = refusals.collect();
        let mut changed: Vec<_> =
            refusals.iter().map(|(position, json)| (*position, json)).collect();
        for (position, answer) in &answers {
            let convert = || async {
                // Visitors have a limit of their own.
                let _converting = match self.sender.visitors() {
                    Some(_) => None,
                    None => Some(streams.conversions.acquire().await),
                };
                let json = answer_json(cluster, &self.sender, index, answer.outcome.clone()).await;
                with_hash(json.map(|json| one_line(&json)).map_err(|it| self.json_of(it)))
            };
            changed.push((*position, answer.json.get_or_init(convert).await));
        }
        changed.retain(|(position, (_, hash))| {
            self.queries[*position].sent.replace(*hash) != Some(*hash)
        });
        self.index = index;
        if changed.is_empty() {
            return Ok(None);
        }
        // Many queries can have the same large answer, so reserve the memory before copying it.
        let parts =
            changed.iter().flat_map(|(position, (json, _))| self.queries[*position].parts(json));
        let parts: Vec<_> = parts.collect();
        let bytes = parts.iter().map(|part| part.len()).sum();
        self.event_memory = Some(reserve(&api, &self.share, bytes, self.queries.len())?);
        let data = parts.concat();
        Ok(Some(match data.strip_prefix(',') {
            Some(fields) => format!("id: {index}\ndata: {{{fields}}}\n\n"),
            None => format!("id: {index}\n{data}\n\n"),
        }))
    }

    fn json_of(&self, problem: Problem) -> String {
        one_line(&serde_json::to_string(&self.sender.visible(problem)).expect("a problem has JSON"))
    }
}

/// In JSON, the end of a line is only white space. In an event, it would end the data.
fn one_line(json: &str) -> String {
    json.trim().replace(['\n', '\r'], " ")
}

/// The JSON of an answer or of a problem, and its hash.
type HashedJson = (Result<String, String>, [u8; 16]);

fn with_hash(result: Result<String, String>) -> HashedJson {
    let (Ok(json) | Err(json)) = &result;
    let hash = half_hash(json.as_bytes());
    (result, hash)
}

impl Query {
    /// Returns the text for an answer or problem: a field after a comma if the query has a label, and otherwise the
    /// lines of an event.
    fn parts<'a>(&'a self, result: &'a Result<String, String>) -> [&'a str; 5] {
        match (&self.label, result) {
            (Some(label), Ok(json)) => [",", label, r#":{"answer":"#, json, "}"],
            (Some(label), Err(json)) => [",", label, r#":{"problem":"#, json, "}"],
            (None, Ok(json)) => ["data: ", json, "", "", ""],
            (None, Err(json)) => ["event: problem\ndata: ", json, "", "", ""],
        }
    }
}
