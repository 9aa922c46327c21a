//! Runs queries on a few threads, in batches. Their sources [take turns](crate::turns) by their time. A running query
//! cannot be interrupted, so the last free threads are kept for others.
//!
//! A query starts only when its connection has [room](crate::answer_budget) for the answer.
//!
//! The queries of a batch share one thread and one view of the data, which is much faster. In return,
//! the first slow query after many quick ones delays the rest of its batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::state::StateView;
use quorate_protocol::SessionId;
use quorate_protocol::v2::TraceId;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{RequestKind, Slug, observe};

use super::GatewayDeps;
use super::answer_budget::{AnswerBudget, SMALL_BYTES, answer_bytes};
use super::client_socket::ConnectionId;
use super::forwarded_calls::HeldRoom;
use super::module_queries::{Asker, QueryRequest};
use super::monitor::{FunctionId, RequestName};
use super::source::Source;
use super::turns::{Cost, Forecast, Turns, share};
use super::wire::Correlation;

/// Maximum number of threads that run queries at the same time.
const THREADS_MAX: usize = 8;
/// This many threads are kept for sources without a running query. The last one also runs no query that is known to
/// be slow.
const THREADS_KEPT: usize = 2;
/// Maximum number of queries in one batch. A thread runs them one after the other.
const BATCH_QUERIES_MAX: usize = 64;
/// After this time a thread begins no further query of its batch.
const BATCH_TIME: Duration = Duration::from_millis(50);
/// The same holds after this many bytes of answers, because the connections may have no room for more.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Each batch costs a change of thread. That pays off only for at least this much work, so quick
/// queries are not divided into smaller batches.
const BATCH_WORK_MIN: Duration = Duration::from_micros(500);
/// A batch holds its answers back and sends them together: at its end, or whenever they reach this many bytes.
const HELD_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct PendingQuery {
    pub(super) connection: ConnectionId,
    pub(super) session: Option<SessionId>,
    /// The sender, as the module sees it.
    pub(super) asker: Asker,
    /// `None` while the node knows no functions.
    pub(super) function: Option<FunctionId>,
    pub(super) trace: Option<TraceId>,
    /// The id by which the client recognises the answer.
    pub(super) correlation: Correlation,
    pub(super) payload: Vec<u8>,
    pub(super) arrived_at: Instant,
    pub(super) room: HeldRoom,
}

impl PendingQuery {
    /// Returns true for a query of the HTTP API.
    pub(super) fn is_forwarded(&self) -> bool {
        self.trace.is_some()
    }

    fn has_room(&self, budget: &AnswerBudget) -> bool {
        // The node that forwards a query has already found room for its answer.
        budget.may_start(self.connection, self.function.filter(|_| !self.is_forwarded()))
    }

    fn name(&self) -> Option<RequestName> {
        match (&self.trace, &self.correlation) {
            (Some(trace), _) => Some(RequestName::Http(trace.clone())),
            (None, Correlation::V2(number)) => Some(RequestName::Numbered(self.session, *number)),
            (None, Correlation::V1(_)) => self.session.map(RequestName::Session),
        }
    }
}

pub(super) struct QueryScheduler {
    /// Expected time of a query. Rises at once after a slow batch, and falls slowly.
    query_time: Duration,
    ready: Turns<Source, PendingQuery>,
    /// In microseconds.
    forecast: Forecast<Source>,
    /// The number of queries that each source has in the running batches.
    running_by_source: BTreeMap<Source, usize>,
    running: FuturesUnordered<BoxFuture<'static, CompletedBatch>>,
    batches_completed: u64,
}

pub(super) struct CompletedBatch {
    /// The connection of each query that was answered, and the size of its payload.
    answered: Vec<(ConnectionId, usize)>,
    /// Queries for which there was no time, or no room.
    not_run: Vec<(Source, PendingQuery)>,
    /// The source of each query in the batch.
    sources: Vec<Source>,
    /// The microseconds of the answered queries.
    costs: Vec<(Source, FunctionId, u64)>,
    /// Mean time of the answered queries.
    query_time: Duration,
    pub(super) has_large_answer: bool,
}

impl Default for QueryScheduler {
    fn default() -> Self {
        Self {
            // Until a batch has been measured, assume that one query is enough work for a thread.
            query_time: BATCH_WORK_MIN,
            ready: Turns::default(),
            forecast: Forecast::default(),
            running_by_source: BTreeMap::new(),
            running: FuturesUnordered::new(),
            batches_completed: 0,
        }
    }
}

impl QueryScheduler {
    /// Queues a query that may run now.
    pub(super) fn push(&mut self, query: PendingQuery) {
        self.ready.push(Source::of_calls(query.connection, &query.asker, query.function), query);
    }

    /// Removes and returns the selected queries of those that wait for a thread.
    pub(super) fn remove(
        &mut self,
        is_selected: impl FnMut(&mut PendingQuery) -> bool,
    ) -> Vec<PendingQuery> {
        self.ready.remove_items(is_selected)
    }

    /// Distributes queued queries over free threads. `time_us` is the current replicated time.
    pub(super) fn start(&mut self, deps: &GatewayDeps, time_us: u64) {
        while self.ready.len() > 0 && self.running.len() < THREADS_MAX {
            let batch = self.next_batch(THREADS_MAX - self.running.len(), &deps.answer_budget);
            if batch.is_empty() {
                return;
            }
            let driver = deps.driver.clone();
            let deps = deps.clone();
            self.running.push(Box::pin(async move {
                driver.blocking(move || run_batch(&deps, batch, time_us)).await
            }));
        }
    }

    fn next_batch(
        &mut self,
        free_threads: usize,
        budget: &AnswerBudget,
    ) -> Vec<(Source, PendingQuery)> {
        let size = batch_size(self.ready.len(), free_threads, self.query_time);
        let batch_us = BATCH_TIME.as_micros() as u64;
        let batch = self.ready.take(|source, query| {
            if free_threads <= THREADS_KEPT && self.running_by_source.contains_key(&source) {
                return None;
            }
            if !query.has_room(budget) {
                return None;
            }
            match query.function.and_then(|function| self.forecast.of(source, function)) {
                Some(time_us) if time_us > batch_us && free_threads == 1 => None,
                Some(time_us) => {
                    Some(Cost::Share(share(time_us, batch_us).max(share(1, size as u64))))
                }
                None => Some(Cost::Unknown),
            }
        });
        for (source, _) in &batch {
            *self.running_by_source.entry(*source).or_default() += 1;
        }
        batch
    }

    /// Returns the number of completed batches, or `None` if no batch runs.
    pub(super) fn waits_after(&self) -> Option<u64> {
        if self.running.is_empty() { None } else { Some(self.batches_completed) }
    }

    /// Returns true if queries wait for a thread.
    pub(super) fn has_queued(&self) -> bool {
        self.ready.len() > 0
    }

    /// Waits for the end of a batch. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<CompletedBatch> {
        self.running.next().await
    }

    /// Requeues the queries of a batch that were not run. Returns the connection and the size of each query that was
    /// answered, so that the caller can release its quota.
    pub(super) fn completed(&mut self, batch: CompletedBatch) -> Vec<(ConnectionId, usize)> {
        self.batches_completed += 1;
        for source in batch.sources {
            self.running_by_source.entry(source).and_modify(|count| *count -= 1);
        }
        self.running_by_source.retain(|_, count| *count > 0);
        for (source, query) in batch.not_run.into_iter().rev() {
            self.ready.put_back(source, query);
        }
        self.forecast.learn(&batch.costs);
        // The estimate falls by at most an eighth with each batch.
        self.query_time = batch.query_time.max(self.query_time * 7 / 8);
        batch.answered
    }
}

/// Divides the `ready` queries evenly among the free threads, but gives each at least [`BATCH_WORK_MIN`] of work.
fn batch_size(ready: usize, free_threads: usize, query_time: Duration) -> usize {
    let even_share = ready.div_ceil(free_threads);
    let size_min = (BATCH_WORK_MIN.as_nanos() / query_time.as_nanos().max(1)) as usize;
    even_share.max(size_min).min(BATCH_QUERIES_MAX)
}

/// Runs queries over one view for up to [`BATCH_TIME`] and [`BATCH_BYTES_MAX`], and sends their answers. Blocks.
fn run_batch(
    deps: &GatewayDeps,
    batch: Vec<(Source, PendingQuery)>,
    time_us: u64,
) -> CompletedBatch {
    let view = deps.state.view();
    let index = view.applied_index();
    let view: Arc<dyn StateView> = view;
    let mut runner = deps.queries.over(&view, index, time_us);
    let mut answered = Vec::with_capacity(batch.len());
    let sources = batch.iter().map(|(source, _)| *source).collect();
    let mut costs = Vec::with_capacity(batch.len());
    let kind = RequestKind { kind: Slug("query") };
    let durations = deps.metrics.client_request_duration.get_or_create(&kind).clone();
    // Hold the answers back. Sent one by one, each would wake the task of its connection, and take a system call.
    let mut held = Vec::with_capacity(batch.len());
    let mut held_bytes = 0;
    let mut batch_bytes = 0;
    let mut has_large_answer = false;
    let respond =
        |(id, correlation, outcome)| deps.respond_to_query(id, correlation, index, outcome);
    let began = deps.driver.now();
    let mut now = began;
    let mut remaining = batch.into_iter();
    while now < began + BATCH_TIME
        && batch_bytes < BATCH_BYTES_MAX
        && let Some((source, query)) = remaining.next()
    {
        let request = QueryRequest {
            session: query.session,
            name: query.name(),
            arrived_at: Some(query.arrived_at),
        };
        let outcome = runner.answer(request, &query.asker, &query.payload);
        let query_began = std::mem::replace(&mut now, deps.driver.now());
        if let Some(function) = query.function {
            costs.push((source, function, (now - query_began).as_micros() as u64));
        }
        observe(&durations, now.saturating_duration_since(query.arrived_at));
        if let Some(bytes) = answer_bytes(&outcome) {
            held_bytes += bytes;
            batch_bytes += bytes;
            has_large_answer |= bytes > SMALL_BYTES;
            if let Some(function) = query.function {
                deps.answer_budget.sizes().learn(function, bytes);
            }
        }
        held.push((query.connection, query.correlation, outcome));
        if held_bytes >= HELD_BYTES_MAX {
            held.drain(..).for_each(respond);
            held_bytes = 0;
        }
        answered.push((query.connection, query.payload.len()));
    }
    held.into_iter().for_each(respond);
    let query_time = (now - began) / answered.len().max(1) as u32;
    let not_run = remaining.collect();
    CompletedBatch { answered, not_run, sources, costs, query_time, has_large_answer }
}

#[cfg(test)]
mod tests {
    use quorate_core::function::{FunctionKind, FunctionName};

    use super::*;

    fn function(name: &str) -> FunctionId {
        FunctionId::of(&FunctionName::new(FunctionKind::Query, name))
    }

    /// All users share one connection, as they do behind the HTTP API.
    fn query(user: u32, name: &str) -> PendingQuery {
        PendingQuery {
            connection: ConnectionId::Socket(1),
            session: None,
            asker: Asker::User(user.to_string().into()),
            function: Some(function(name)),
            trace: None,
            correlation: Correlation::V2(1),
            payload: name.into(),
            arrived_at: quorate_runtime::drive::Driver::simulation(0, 0).now(),
            room: None,
        }
    }

    fn budget() -> AnswerBudget {
        AnswerBudget::new(64 << 20)
    }

    /// Starts all batches that may start, and returns the number of threads that stay free.
    fn fill_threads(scheduler: &mut QueryScheduler) -> usize {
        (1..=THREADS_MAX)
            .rev()
            .find(|free| scheduler.next_batch(*free, &budget()).is_empty())
            .unwrap_or(0)
    }

    #[test]
    fn quick_queries_share_a_thread_and_slow_ones_do_not() {
        // The batch size for `ready` queries of `micros` each, with 8 free threads.
        let size = |ready, micros| batch_size(ready, 8, Duration::from_micros(micros));
        // Together, 40 quick queries are less than `BATCH_WORK_MIN`. Slow ones are divided evenly among the threads.
        assert!(size(40, 5) >= 40);
        assert_eq!((size(40, 1000), size(2, 1000)), (5, 1));
        assert_eq!(size(1000, 0), BATCH_QUERIES_MAX);
    }

    #[test]
    fn queries_wait_until_their_connection_has_taken_its_answers() {
        let budget = budget();
        let unsent = budget.socket_reader(1, None).unsent(vec![0; 4 << 20].into());
        let mut scheduler = QueryScheduler::default();
        scheduler.push(query(1, "get"));
        scheduler.push(PendingQuery { connection: ConnectionId::Socket(2), ..query(1, "get") });
        let mut started = || -> Vec<_> {
            let batch = scheduler.next_batch(THREADS_MAX, &budget);
            batch.iter().map(|(_, query)| query.connection).collect()
        };
        assert_eq!(started(), [ConnectionId::Socket(2)]);
        assert_eq!(started(), []);
        drop(unsent);
        assert_eq!(started(), [ConnectionId::Socket(1)]);
    }

    #[test]
    fn flood_of_one_caller_leaves_threads_for_another() {
        let mut scheduler = QueryScheduler::default();
        (0..1000).for_each(|_| scheduler.push(query(1, "scan")));
        assert_eq!(fill_threads(&mut scheduler), THREADS_KEPT);
        scheduler.push(query(2, "scan"));
        assert_eq!(
            scheduler.next_batch(THREADS_KEPT, &budget())[0].1.asker,
            query(2, "scan").asker
        );
    }

    #[test]
    fn slow_query_of_many_callers_leaves_a_thread_for_other_queries() {
        let mut scheduler = QueryScheduler::default();
        scheduler.forecast.learn(&[(Source::Timers, function("scan"), 2_000_000)]);
        (0..1000).for_each(|user| scheduler.push(query(user, "scan")));
        assert_eq!(fill_threads(&mut scheduler), 1);
        scheduler.push(query(1, "get"));
        assert_eq!(scheduler.next_batch(1, &budget())[0].1.payload, b"get");
    }
}
