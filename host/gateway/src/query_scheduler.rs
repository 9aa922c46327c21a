//! Runs queries on a few threads, in batches. Their sources [take turns](crate::turns) by their time. A running query
//! cannot be interrupted, so the last free threads are kept for others.
//!
//! A query starts only when its reader has [room](crate::answer_budget) for the answer. Visitors have a pool of threads
//! to themselves, so they take no turn from clients and users.
//!
//! The queries of a batch share one thread and one view of the data, which is much faster. In return,
//! the first slow query after many quick ones delays the rest of its batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::module::ModuleHash;
use quorate_core::state::StateView;
use quorate_protocol::SessionId;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{RequestKind, Slug, observe};

use super::GatewayDeps;
use super::answer_budget::{AnswerBudget, answer_bytes};
use super::client_socket::ConnectionId;
use super::local_queries::LocalRecipient;
use super::module_queries::{Asker, QueryRequest};
use super::monitor::{FunctionId, RequestName, TracedCall};
use super::source::{Source, short_hash};
use super::turns::{Cost, Forecast, Turns, share};
use super::wire::Correlation;

/// Maximum number of threads that run the queries of clients and users at the same time.
const THREADS_MAX: usize = 8;
const VISITOR_THREADS_MAX: usize = 4;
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
    pub(super) recipient: Recipient,
    pub(super) session: Option<SessionId>,
    /// The sender, as the module sees it.
    pub(super) asker: Asker,
    /// `None` while the node knows no functions.
    pub(super) function: Option<FunctionId>,
    pub(super) name: Option<RequestName>,
    pub(super) traced: Option<Box<TracedCall>>,
    pub(super) payload: Vec<u8>,
    pub(super) arrived_at: Instant,
}

impl PendingQuery {
    fn source(&self) -> Source {
        let function = self.function;
        match self.recipient.connection() {
            Some(connection) => Source::of_calls(connection, &self.asker, function),
            None => Source::LocalQueries { caller: short_hash(&self.asker), function },
        }
    }

    fn expected_bytes(&self, budget: &AnswerBudget) -> usize {
        self.function.map_or(0, |function| budget.sizes().expected(function))
    }

    /// A local query never waits here, because many readers share its source.
    fn has_room(&self, budget: &AnswerBudget) -> bool {
        let connection = self.recipient.connection();
        connection.is_none_or(|id| budget.may_start(id, self.expected_bytes(budget)))
    }
}

/// The party that waits for the answer to a query.
#[derive(Debug)]
pub(super) enum Recipient {
    /// The client recognises the answer by the correlation.
    Connection(ConnectionId, Correlation),
    Local(LocalRecipient),
}

impl Recipient {
    pub(super) fn connection(&self) -> Option<ConnectionId> {
        match self {
            Self::Connection(id, _) => Some(*id),
            Self::Local(_) => None,
        }
    }

    pub(super) fn has_given_up(&self) -> bool {
        matches!(self, Self::Local(local) if local.reply.is_closed())
    }

    /// See [`LocalRecipient::admit`].
    fn admit(self, active: Option<ModuleHash>, expected_bytes: usize) -> Option<Self> {
        match self {
            Self::Connection(..) => Some(self),
            Self::Local(local) => local.admit(active, expected_bytes).map(Self::Local),
        }
    }
}

pub(super) struct QueryScheduler {
    /// The pool of clients and users, and that of visitors.
    pools: [QueryPool; 2],
    running: FuturesUnordered<BoxFuture<'static, CompletedBatch>>,
    batches_completed: u64,
}

/// Threads, and the queries that wait for them.
struct QueryPool {
    free_threads: usize,
    /// Expected time of a query. Rises at once after a slow batch, and falls slowly.
    query_time: Duration,
    ready: Turns<Source, PendingQuery>,
    /// In microseconds.
    forecast: Forecast<Source>,
    /// The number of queries that each source has in the running batches.
    running_by_source: BTreeMap<Source, usize>,
}

pub(super) struct CompletedBatch {
    /// The position in [`QueryScheduler::pools`].
    pool: usize,
    /// The connection of each query that was answered over one, and the size of its payload.
    answered: Vec<(ConnectionId, usize)>,
    /// Queries for which there was no time, or no room.
    not_run: Vec<(Source, PendingQuery)>,
    /// The source of each query in the batch.
    sources: Vec<Source>,
    /// The microseconds of the answered queries.
    costs: Vec<(Source, FunctionId, u64)>,
    /// Mean time of the answered queries.
    query_time: Duration,
}

impl Default for QueryScheduler {
    fn default() -> Self {
        Self {
            pools: [THREADS_MAX, VISITOR_THREADS_MAX].map(QueryPool::new),
            running: FuturesUnordered::new(),
            batches_completed: 0,
        }
    }
}

impl QueryScheduler {
    /// Queues a query that may run now.
    pub(super) fn push(&mut self, query: PendingQuery) {
        self.pools[usize::from(query.asker == Asker::Visitor)].push(query);
    }

    /// Removes and returns the selected queries of those that wait for a thread.
    pub(super) fn remove(
        &mut self,
        is_selected: impl Fn(&PendingQuery) -> bool,
    ) -> Vec<PendingQuery> {
        self.pools.iter_mut().flat_map(|pool| pool.ready.remove_items(&is_selected)).collect()
    }

    /// Distributes queued queries over free threads. `time_us` is the current replicated time.
    pub(super) fn start(&mut self, deps: &GatewayDeps, time_us: u64) {
        for (position, pool) in self.pools.iter_mut().enumerate() {
            while let Some(batch) = pool.next_batch(&deps.answer_budget) {
                let driver = deps.driver.clone();
                let deps = deps.clone();
                self.running.push(Box::pin(async move {
                    driver.blocking(move || run_batch(&deps, position, batch, time_us)).await
                }));
            }
        }
    }

    /// Returns the number of completed batches, or `None` if no batch runs.
    pub(super) fn waits_after(&self) -> Option<u64> {
        if self.running.is_empty() { None } else { Some(self.batches_completed) }
    }

    /// Returns true if queries wait for a thread.
    pub(super) fn has_queued(&self) -> bool {
        self.pools.iter().any(|pool| pool.ready.len() > 0)
    }

    /// Waits for the end of a batch. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<CompletedBatch> {
        self.running.next().await
    }

    /// Requeues the queries of a batch that were not run. Returns the connection and the size of each query that was
    /// answered, so that the caller can release its quota.
    pub(super) fn completed(&mut self, batch: CompletedBatch) -> Vec<(ConnectionId, usize)> {
        self.batches_completed += 1;
        let pool = &mut self.pools[batch.pool];
        pool.free_threads += 1;
        for source in batch.sources {
            pool.running_by_source.entry(source).and_modify(|count| *count -= 1);
        }
        pool.running_by_source.retain(|_, count| *count > 0);
        for (source, query) in batch.not_run.into_iter().rev() {
            pool.ready.put_back(source, query);
        }
        pool.forecast.learn(&batch.costs);
        // The estimate falls by at most an eighth with each batch.
        pool.query_time = batch.query_time.max(pool.query_time * 7 / 8);
        batch.answered
    }
}

impl QueryPool {
    fn new(threads: usize) -> Self {
        Self {
            free_threads: threads,
            // Until a batch has been measured, assume that one query is enough work for a thread.
            query_time: BATCH_WORK_MIN,
            ready: Turns::default(),
            forecast: Forecast::default(),
            running_by_source: BTreeMap::new(),
        }
    }

    fn push(&mut self, query: PendingQuery) {
        self.ready.push(query.source(), query);
    }

    /// Takes a thread, and returns its queries. Returns `None` if no query may start.
    fn next_batch(&mut self, budget: &AnswerBudget) -> Option<Vec<(Source, PendingQuery)>> {
        let free_threads = self.free_threads;
        if self.ready.len() == 0 || free_threads == 0 {
            return None;
        }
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
        if batch.is_empty() {
            return None;
        }
        self.free_threads -= 1;
        for (source, _) in &batch {
            *self.running_by_source.entry(*source).or_default() += 1;
        }
        Some(batch)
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
    pool: usize,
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
    let mut run_count: u32 = 0;
    let respond = |(recipient, outcome)| deps.respond_to_query(recipient, index, outcome);
    let began = deps.driver.now();
    let mut now = began;
    let mut remaining = batch.into_iter();
    while now < began + BATCH_TIME
        && batch_bytes < BATCH_BYTES_MAX
        && let Some((source, query)) = remaining.next()
    {
        let expected_bytes = query.expected_bytes(&deps.answer_budget);
        let Some(recipient) = query.recipient.admit(runner.module(), expected_bytes) else {
            continue;
        };
        run_count += 1;
        let request = QueryRequest {
            session: query.session,
            name: query.name,
            traced: query.traced,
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
            if let Some(function) = query.function {
                deps.answer_budget.sizes().learn(function, bytes);
            }
        }
        answered.extend(recipient.connection().map(|id| (id, query.payload.len())));
        held.push((recipient, outcome));
        if held_bytes >= HELD_BYTES_MAX {
            held.drain(..).for_each(respond);
            held_bytes = 0;
        }
    }
    held.into_iter().for_each(respond);
    let query_time = (now - began) / run_count.max(1);
    let not_run = remaining.collect();
    CompletedBatch { pool, answered, not_run, sources, costs, query_time }
}

#[cfg(test)]
mod tests {
    use quorate_core::function::{FunctionKind, FunctionName};

    use super::*;

    fn function(name: &str) -> FunctionId {
        FunctionId::of(&FunctionName::new(FunctionKind::Query, name))
    }

    fn over_socket(socket: u64) -> Recipient {
        Recipient::Connection(ConnectionId::Socket(socket), Correlation::V2(1))
    }

    /// All users share one connection.
    fn query(user: u32, name: &str) -> PendingQuery {
        PendingQuery {
            recipient: over_socket(1),
            session: None,
            asker: Asker::User(user.to_string().into()),
            function: Some(function(name)),
            name: None,
            traced: None,
            payload: name.into(),
            arrived_at: quorate_runtime::drive::Driver::simulation(0, 0).now(),
        }
    }

    fn budget() -> AnswerBudget {
        AnswerBudget::new(64 << 20)
    }

    /// Starts all batches that may start, and returns the number of threads that stay free.
    fn fill_threads(pool: &mut QueryPool) -> usize {
        while pool.next_batch(&budget()).is_some() {}
        pool.free_threads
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
        let unsent = budget.socket_reader(1, Some(Arc::new(|| {}))).unsent(vec![0; 4 << 20].into());
        let mut pool = QueryPool::new(THREADS_MAX);
        pool.push(query(1, "get"));
        pool.push(PendingQuery { recipient: over_socket(2), ..query(1, "get") });
        let mut started = || -> Vec<_> {
            let batch = pool.next_batch(&budget).unwrap_or_default();
            batch.iter().filter_map(|(_, query)| query.recipient.connection()).collect()
        };
        assert_eq!(started(), [ConnectionId::Socket(2)]);
        assert_eq!(started(), []);
        drop(unsent);
        assert_eq!(started(), [ConnectionId::Socket(1)]);
    }

    #[test]
    fn flood_of_one_caller_leaves_threads_for_another() {
        let mut pool = QueryPool::new(THREADS_MAX);
        (0..1000).for_each(|_| pool.push(query(1, "scan")));
        assert_eq!(fill_threads(&mut pool), THREADS_KEPT);
        pool.push(query(2, "scan"));
        assert_eq!(pool.next_batch(&budget()).unwrap()[0].1.asker, query(2, "scan").asker);
    }

    #[test]
    fn slow_query_of_many_callers_leaves_a_thread_for_other_queries() {
        let mut pool = QueryPool::new(THREADS_MAX);
        pool.forecast.learn(&[(Source::Timers, function("scan"), 2_000_000)]);
        (0..1000).for_each(|user| pool.push(query(user, "scan")));
        assert_eq!(fill_threads(&mut pool), 1);
        pool.push(query(1, "get"));
        assert_eq!(pool.next_batch(&budget()).unwrap()[0].1.payload, b"get");
    }

    #[test]
    fn visitors_take_no_thread_from_clients_and_users() {
        let mut scheduler = QueryScheduler::default();
        for name in 0..1000 {
            scheduler.push(PendingQuery { asker: Asker::Visitor, ..query(0, &name.to_string()) });
        }
        assert_eq!(scheduler.pools.each_mut().map(fill_threads), [THREADS_MAX, 0]);
    }
}
