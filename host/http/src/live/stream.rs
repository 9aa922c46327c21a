//! The body of a response of `/v1/live`: server-sent events with the answers that have changed.
//!
//! ```text
//! id: 42                                                     the log index of the answers
//! data: {"a":{"answer":7},"b":{"problem":{...}}}             by the label of their query
//!
//! : index 57                                                 a keep-alive: nothing has changed up to here
//!
//! event: end                                                 the last event, with the reason
//! data: {...}
//! ```
//!
//! The *reader* is the HTTP client. The stream must never let it trust old answers. So it ends if the node is cut off
//! or overloaded. It also ends if the reader loses its rights, if the partition is split, or if the node stops. After a
//! deployment, it subscribes again by itself.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use futures::StreamExt as _;
use quorate_core::function::FunctionKind;
use quorate_core::records::half_hash;
use quorate_gateway::answer_budget::SMALL_BYTES;
use quorate_gateway::live_queries::{
    Answer, AnswerJson, End, Reservation, Share, Subscription, Update,
};
use quorate_protocol::v2::TraceId;
use quorate_runtime::drive::Instant;
use quorate_schema::function_name;
use tokio::sync::watch;

use super::queries::{Query, Refusal, Subscribed, subscribe};
use super::{LivePermits, check_splits, no_memory, reserve_memory, too_many};
use crate::api::{Api, CUT_OFF, StartedApi};
use crate::outcomes::answer_json;
use crate::payloads::on_one_line;
use crate::place::NamedPlace;
use crate::problem::Problem;
use crate::routes::ApiRequest;
use crate::sender::Sender;
use crate::sse::{EventText, KEEP_ALIVE, guarded};
use crate::trace::Trace;

/// A silent stream gets a keep-alive after this time: an SSE comment, which is a line that begins with a colon. Clients
/// expect one within five seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
/// A stream ends if its queries have waited this long to be run, which shows that the node is overloaded.
const WAITING_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) struct LiveStream {
    api: Arc<Api>,
    sender: Sender,
    request: TraceId,
    /// The partition that the reader expects this cluster to be.
    place: NamedPlace,
    /// The memory and the running time that the reader's queries may use.
    share: Share,
    queries: Vec<Query>,
    subscription: Subscription,
    /// The queries that the module has refused. Their errors go out with the first answers of the subscription.
    refusals: Vec<Refusal>,
    /// The newest log index that the reader was told. 0 before the first event.
    index: u64,
    /// Signals a change of the list of clients, after which the reader's rights are checked again.
    clients_changed: watch::Receiver<()>,
    /// The memory of the event that is being written to the connection, apart from the JSON that streams share.
    event_memory: Option<Reservation>,
    /// Counts the stream and its queries against the limits of the node.
    _permits: LivePermits,
    /// The memory that the queries themselves take.
    _query_memory: Reservation,
}

/// The answer or problem of one query.
struct QueryResult<'a> {
    /// The position of the query in the stream.
    position: usize,
    json: &'a AnswerJson,
    /// True if the query has run for this stream, so that a failure already has its line in the log.
    is_logged: bool,
}

impl QueryResult<'_> {
    /// Adds the JSON to an event, after the text for an `answer`, or that for a `problem`.
    fn add_to(&self, event: &mut EventText, answer: &str, problem: &str, request: &TraceId) {
        match &self.json.text {
            Ok(json) => {
                event.push(answer);
                event.push_shared(json.clone());
            }
            // Streams share the JSON of a problem, so each adds its own request id after the first brace.
            Err(json) => {
                let request = serde_json::Value::from(request.as_str());
                event.push(format!(r#"{problem}{{"request":{request},"#));
                event.push_shared(json.slice(1..));
            }
        }
    }
}

impl LiveStream {
    pub(super) fn new(
        api: Arc<Api>,
        request: &ApiRequest<'_>,
        share: Share,
        queries: Vec<Query>,
        subscribed: Subscribed,
        permits: LivePermits,
        query_memory: Reservation,
    ) -> Self {
        Self {
            clients_changed: api.clients_changed(),
            api,
            sender: request.sender.clone(),
            request: request.trace.id.clone(),
            place: request.place,
            share,
            queries,
            subscription: subscribed.subscription,
            refusals: subscribed.refusals,
            index: 0,
            event_memory: None,
            _permits: permits,
            _query_memory: query_memory,
        }
    }

    pub(super) fn into_body(self) -> Body {
        // The state of `unfold` is the stream itself, or `None` once the event `end` has been sent.
        let events = futures::stream::unfold(Some(Box::new(self)), async |stream| {
            let mut stream = stream?;
            let (event, rest) = match stream.next().await {
                Ok(event) => (event, Some(stream)),
                Err(problem) => (vec![stream.end_event(problem)], None),
            };
            Some((event, rest))
        });
        Body::from_stream(events.flat_map(futures::stream::iter).map(Ok::<_, Infallible>))
    }

    /// Returns the last event of a stream that ends for this reason.
    pub(super) fn end_event(&self, problem: Problem) -> Bytes {
        if !problem.is_answer_of_module() {
            let only_query = if let [query] = &self.queries[..] { Some(query) } else { None };
            self.log_failure(only_query, problem.slug());
        }
        format!("event: end\ndata: {}\n\n", self.json_of(problem.in_request(&self.request))).into()
    }

    /// Waits for a new result of the first query, and discards its event. Returns false if a keep-alive is due first.
    pub(super) async fn wait_for_change(&mut self) -> Result<bool, Problem> {
        let hash_before = self.queries[0].sent_hash;
        self.next().await?;
        Ok(self.queries[0].sent_hash != hash_before)
    }

    /// Returns the pieces of the next event or keep-alive. Fails if the stream must end.
    async fn next(&mut self) -> Result<Vec<Bytes>, Problem> {
        // The connection asks for an event only after it has taken the previous one, so release that event's memory.
        self.event_memory = None;
        let api = Arc::clone(&self.api);
        let keep_alive_at = api.driver.now() + KEEP_ALIVE_INTERVAL;
        let mut stopping = api.stopping();
        // Wakes the loop when a split of this partition moves on, so that `check_may_continue` runs again.
        let mut splits = api.started()?.cluster.apply_status.watch_splits();
        loop {
            let check_again_at = self.check_may_continue()?;
            let wake_at = check_again_at.min(keep_alive_at);
            // `news` is an update of the subscription, or its end. It is `None` if something else has woken the loop.
            let news = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return Err(api.gave_up("it ends its streams")),
                Ok(()) = self.clients_changed.changed() => {
                    // `changed` has marked the change as seen. Undo that, so that `check_may_continue` sees it.
                    self.clients_changed.mark_changed();
                    None
                }
                Ok(()) = splits.changed() => None,
                news = self.subscription.next() => Some(news),
                () = tokio::time::sleep_until(wake_at) => None,
            };
            // Check again before anything is sent, because the wait may have been long.
            self.check_may_continue()?;
            // Boxed, so that this future stays small. Thousands of idle streams wait in it.
            if let Some(news) = news
                && let Some(event) = Box::pin(self.handle(news)).await?
            {
                return Ok(event);
            }
            if api.driver.now() >= keep_alive_at {
                return Ok(vec![self.keep_alive().into()]);
            }
        }
    }

    /// Fails if the reader must get no more answers. Otherwise returns the time at which to check again.
    pub(super) fn check_may_continue(&mut self) -> Result<Instant, Problem> {
        let api = &self.api;
        let cluster = &api.started()?.cluster;
        check_splits(cluster, self.place)?;
        let now = api.driver.now();
        // The node counts as cut off from the cluster from this time on. The time moves forward whenever a leader
        // confirms that this node's data is current.
        let cut_off_at = cluster.live_queries.cut_off_at();
        if now >= cut_off_at {
            return Err(Problem::unavailable(CUT_OFF));
        }
        let is_overloaded =
            self.subscription.waiting_since().is_some_and(|since| now >= since + WAITING_TIME_MAX);
        if is_overloaded {
            let detail = "the queries of this stream have waited too long for their run";
            return Err(too_many(api, detail));
        }
        match self.check_rights()? {
            Some(check_in) => Ok(cut_off_at.min(now + check_in)),
            None => Ok(cut_off_at),
        }
    }

    /// Fails if the reader has lost its rights. For a user, whose token expires, returns the delay until the next check.
    fn check_rights(&mut self) -> Result<Option<Duration>, Problem> {
        let api = &self.api;
        let have_clients_changed = self.clients_changed.borrow_and_update().has_changed();
        match &self.sender {
            Sender::User(user) => {
                let valid_for_us = user.expires_us.saturating_sub(api.driver.wall_us());
                if valid_for_us == 0 {
                    return Err(Problem::unauthorized("the token has expired"));
                }
                // Check again when the token expires, or with the next keep-alive if that comes first.
                Ok(Some(Duration::from_micros(valid_for_us).min(KEEP_ALIVE_INTERVAL)))
            }
            Sender::Client(client) if have_clients_changed && !api.is_current(client) => {
                Err(Problem::unauthorized("the rights of the client have changed"))
            }
            Sender::Client(_) | Sender::Visitor(_) => Ok(None),
        }
    }

    /// Returns a keep-alive. After the first event, it has the log index up to which the answers are still valid.
    fn keep_alive(&mut self) -> String {
        if self.index == 0 {
            return KEEP_ALIVE.to_owned();
        }
        if let Some(index) = self.subscription.unchanged_until() {
            self.index = self.index.max(index);
        }
        format!(": index {}\n\n", self.index)
    }

    /// Returns the event for the news of the subscription, or `None` if the reader need not hear of it.
    async fn handle(&mut self, news: Result<Update, End>) -> Result<Option<Vec<Bytes>>, Problem> {
        match news {
            Ok(update) => self.event_for(update).await,
            Err(End::ModuleChanged) => {
                let subscribed =
                    subscribe(&self.api, &self.sender, &self.request, &self.share, &self.queries)
                        .await?;
                self.subscription = subscribed.subscription;
                self.refusals = subscribed.refusals;
                Ok(None)
            }
            Err(End::NoMemory) => Err(no_memory(&self.api)),
            // Keep the name `too-slow`. When generated clients since release 0.1.3 see it, they search for the query
            // that is at fault.
            Err(End::TooSlow) => Err(Problem::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "too-slow",
                "the queries take too long",
                "the queries of this stream have needed more than two seconds, twice in a minute",
            )),
        }
    }

    /// Returns the event with the answers of an update, and with any refusals that are not sent yet. Returns `None` if
    /// the reader already has them all.
    async fn event_for(&mut self, update: Update) -> Result<Option<Vec<Bytes>>, Problem> {
        let Update { index, answers } = update;
        let api = Arc::clone(&self.api);
        let started = api.started()?;
        // After a split, the answers may cover only a part of the data that the reader has meant.
        self.place.check_answer(&started.cluster, index).await?;
        let mut refusals = Vec::new();
        for Refusal { position, problem } in std::mem::take(&mut self.refusals) {
            refusals.push((position, self.problem_json(problem)?));
        }
        let mut results = Vec::new();
        for (position, json) in &refusals {
            results.push(QueryResult { position: *position, json, is_logged: false });
        }
        for (position, answer) in &answers {
            // Streams with the same query share an answer, and only the first one converts it.
            let json = answer.json.get_or_try_init(|| self.convert(started, index, answer)).await?;
            let is_logged = answer.request == self.request;
            results.push(QueryResult { position: *position, json, is_logged });
        }
        // Send only the results that differ from those which the reader has. After a new subscription, many do not.
        results.retain(|result| self.mark_as_sent(result));
        for result in results.iter().filter(|result| !result.is_logged) {
            if let Some(slug) = &result.json.slug {
                self.log_failure(Some(&self.queries[result.position]), slug);
            }
        }
        self.index = index;
        if results.is_empty() {
            return Ok(None);
        }
        self.format_event(index, &results).map(Some)
    }

    /// Records a result as the last one of its query that the reader gets. Returns false if the reader has it already.
    fn mark_as_sent(&mut self, result: &QueryResult<'_>) -> bool {
        let query = &mut self.queries[result.position];
        let is_new = query.sent_hash != Some(result.json.hash);
        query.sent_hash = Some(result.json.hash);
        is_new
    }

    /// Converts an answer over the data at `index` to JSON.
    async fn convert(
        &self,
        started: &StartedApi,
        index: u64,
        answer: &Answer,
    ) -> Result<AnswerJson, Problem> {
        // Limit the conversions that run at once, or an answer for thousands of streams would take all threads. For
        // visitors, `answer_json` takes a permit from a separate pool.
        let _conversion_permit = match self.sender.visitors() {
            Some(_) => None,
            None => Some(started.streams.conversions.acquire().await),
        };
        match answer_json(&started.cluster, &self.sender, index, answer.outcome.clone()).await {
            Ok(json) => {
                let text = self.counted(on_one_line(&json).into_owned())?;
                Ok(AnswerJson { hash: half_hash(&text), text: Ok(text), slug: None })
            }
            Err(problem) => self.problem_json(problem),
        }
    }

    /// Returns the pieces of an event, and reserves the memory for it.
    ///
    /// A stream either has labelled queries, whose results become the fields of one JSON object, or it has a single
    /// query without a label, whose result is the whole event.
    fn format_event(
        &mut self,
        index: u64,
        results: &[QueryResult<'_>],
    ) -> Result<Vec<Bytes>, Problem> {
        let mut event = EventText::default();
        event.push(format!("id: {index}\n"));
        for (number, result) in results.iter().enumerate() {
            let Some(label) = &self.queries[result.position].label else {
                result.add_to(&mut event, "data: ", "event: problem\ndata: ", &self.request);
                continue;
            };
            event.push(if number == 0 { "data: {" } else { "," });
            event.push(label);
            result.add_to(&mut event, r#":{"answer":"#, r#":{"problem":"#, &self.request);
            event.push(if number + 1 == results.len() { "}}" } else { "}" });
        }
        self.event_memory =
            Some(reserve_memory(&self.api, &self.share, event.copied_bytes, self.queries.len())?);
        Ok(event.into_pieces())
    }

    /// Reserves the memory of a JSON that events will share, for as long as one of them is unsent.
    fn counted(&self, json: String) -> Result<Bytes, Problem> {
        if json.len() <= SMALL_BYTES {
            return Ok(json.into());
        }
        // All visitors share a JSON, so the one who happens to convert it must not pay for the slow ones.
        let share = match self.sender {
            Sender::Visitor(_) => Share::of_visitor(self.api.driver.now()),
            Sender::Client(_) | Sender::User(_) => self.share.clone(),
        };
        let memory = reserve_memory(&self.api, &share, json.len(), 1)?;
        Ok(guarded(json.into(), memory))
    }

    fn log_failure(&self, query: Option<&Query>, slug: &str) {
        let name = query.and_then(|query| function_name(&query.request.json)).unwrap_or_default();
        let trace = Trace { id: self.request.clone(), began: self.api.driver.now(), span: None };
        trace.log(&self.api, Some(&self.sender), FunctionKind::Query, &name, slug);
    }

    fn problem_json(&self, problem: Problem) -> Result<AnswerJson, Problem> {
        let slug = Some(problem.slug().to_owned());
        let text = self.counted(self.json_of(problem))?;
        Ok(AnswerJson { hash: half_hash(&text), text: Err(text), slug })
    }

    /// Returns a problem as the reader may see it.
    fn json_of(&self, problem: Problem) -> String {
        let problem = self.sender.visible(problem);
        on_one_line(&serde_json::to_string(&problem).expect("a problem has JSON")).into_owned()
    }
}
