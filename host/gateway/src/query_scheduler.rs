//! Runs queries on a few threads, in batches. Connections take turns, so that a client with slow
//! queries delays others only a little.
//!
//! The queries of a batch share one instance of the module and one view of the data, which is much faster. In return,
//! a query can see what an earlier one left in the memory of the module, and the first slow query after many quick
//! ones delays the rest of its batch.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::state::StateView;
use quorate_protocol::SessionId;
use quorate_protocol::v2::Outcome;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{RequestKind, Slug, observe};

use super::GatewayDeps;
use super::client_socket::ConnectionId;
use super::module_queries::Asker;
use super::wire::Correlation;

/// Maximum number of threads that run queries at the same time.
const THREADS_MAX: usize = 8;
/// Maximum number of queries in one batch. A thread runs them one after the other.
const BATCH_QUERIES_MAX: usize = 64;
/// After this time a thread begins no further query of its batch.
const BATCH_TIME: Duration = Duration::from_millis(50);
/// Each batch costs a thread and a WebAssembly instance. That pays off only for at least this much work, so quick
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
    /// The id by which the client recognises the answer.
    pub(super) correlation: Correlation,
    pub(super) payload: Vec<u8>,
    pub(super) arrived_at: Instant,
}

pub(super) struct QueryScheduler {
    /// Expected time of a query. Rises at once after a slow batch, and falls slowly.
    query_time: Duration,
    ready: QueryQueue,
    running: FuturesUnordered<BoxFuture<'static, CompletedBatch>>,
}

pub(super) struct CompletedBatch {
    /// The connection of each query that was answered, and the size of its payload.
    answered: Vec<(ConnectionId, usize)>,
    /// Queries for which there was no time.
    not_run: Vec<PendingQuery>,
    /// Mean time of the answered queries.
    query_time: Duration,
}

impl Default for QueryScheduler {
    fn default() -> Self {
        Self {
            // Until a batch has been measured, assume that one query is enough work for a thread.
            query_time: BATCH_WORK_MIN,
            ready: QueryQueue::default(),
            running: FuturesUnordered::new(),
        }
    }
}

impl QueryScheduler {
    /// Queues a query that may run now.
    pub(super) fn push(&mut self, query: PendingQuery) {
        self.ready.push(query);
    }

    /// Distributes queued queries over free threads. `time_us` is the current replicated time.
    pub(super) fn start(&mut self, deps: &GatewayDeps, time_us: u64) {
        while self.ready.len > 0 && self.running.len() < THREADS_MAX {
            let free = THREADS_MAX - self.running.len();
            let batch = self.ready.take(batch_size(self.ready.len, free, self.query_time));
            let driver = deps.driver.clone();
            let deps = deps.clone();
            self.running.push(Box::pin(async move {
                driver.blocking(move || run_batch(&deps, batch, time_us)).await
            }));
        }
    }

    /// Waits for the end of a batch. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<CompletedBatch> {
        self.running.next().await
    }

    /// Requeues the queries of a batch that were not run. Returns the connection and the size of each query that was
    /// answered, so that the caller can release its quota.
    pub(super) fn completed(&mut self, batch: CompletedBatch) -> Vec<(ConnectionId, usize)> {
        self.ready.put_back(batch.not_run);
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

/// Runs queries over one view for up to [`BATCH_TIME`], and sends their answers. Blocks.
fn run_batch(deps: &GatewayDeps, batch: Vec<PendingQuery>, time_us: u64) -> CompletedBatch {
    let view = deps.state.view();
    let index = view.applied_index();
    let view: Arc<dyn StateView> = view;
    let mut runner = deps.queries.over(&view, index, time_us);
    let mut answered = Vec::with_capacity(batch.len());
    let kind = RequestKind { kind: Slug("query") };
    let durations = deps.metrics.client_request_duration.get_or_create(&kind).clone();
    // Hold the answers back. Sent one by one, each would wake the task of its connection, and take a system call.
    let mut held = Vec::with_capacity(batch.len());
    let mut held_bytes = 0;
    let respond =
        |(id, correlation, outcome)| deps.respond_to_query(id, correlation, index, outcome);
    let began = deps.driver.now();
    let mut now = began;
    let mut remaining = batch.into_iter();
    while now < began + BATCH_TIME
        && let Some(query) = remaining.next()
    {
        let outcome = runner.answer(query.session, &query.asker, &query.payload);
        now = deps.driver.now();
        observe(&durations, now.saturating_duration_since(query.arrived_at));
        if let Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } = &outcome {
            held_bytes += payload.len();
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
    CompletedBatch { answered, not_run: remaining.collect(), query_time }
}

/// Queued queries. Connections take turns.
#[derive(Debug, Default)]
struct QueryQueue {
    queries: HashMap<ConnectionId, VecDeque<PendingQuery>>,
    /// Connections with queued queries, in the order of their turns.
    turns: VecDeque<ConnectionId>,
    /// Queries of all connections.
    len: usize,
}

impl QueryQueue {
    fn push(&mut self, query: PendingQuery) {
        let queue = self.queries.entry(query.connection).or_default();
        if queue.is_empty() {
            self.turns.push_back(query.connection);
        }
        queue.push_back(query);
        self.len += 1;
    }

    /// Takes at most `count` queries, one of each connection in turn.
    fn take(&mut self, count: usize) -> Vec<PendingQuery> {
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some(connection) = self.turns.pop_front()
        {
            let Entry::Occupied(mut queue) = self.queries.entry(connection) else { continue };
            taken.extend(queue.get_mut().pop_front());
            if queue.get().is_empty() {
                queue.remove();
            } else {
                self.turns.push_back(connection);
            }
        }
        self.len -= taken.len();
        taken
    }

    /// Puts queries back that were taken and not run. Their connections get the first turns, in
    /// this order. Otherwise a connection with slow queries would be first each time.
    fn put_back(&mut self, queries: Vec<PendingQuery>) {
        self.len += queries.len();
        for query in queries.into_iter().rev() {
            let connection = query.connection;
            self.queries.entry(connection).or_default().push_front(query);
            self.turns.retain(|other| *other != connection);
            self.turns.push_front(connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(connection: u64, arrived_at: Instant) -> PendingQuery {
        PendingQuery {
            connection: ConnectionId::Socket(connection),
            session: None,
            asker: Asker::Client(None),
            correlation: Correlation::V2(1),
            payload: Vec::new(),
            arrived_at,
        }
    }

    fn connections(queries: &[PendingQuery]) -> Vec<u64> {
        queries.iter().map(|query| query.connection.number()).collect()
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
    fn connections_take_turns_however_many_queries_one_has() {
        let now = quorate_runtime::drive::Driver::simulation(0, 0).now();
        let mut queue = QueryQueue::default();
        [1, 1, 1, 1, 2, 3, 3].into_iter().for_each(|id| queue.push(query(id, now)));
        let mut taken = queue.take(4);
        assert_eq!(connections(&taken), [1, 2, 3, 1]);
        // The first query was slow, and there was no time for the others.
        taken.remove(0);
        queue.put_back(taken);
        assert_eq!(queue.len, 6);
        // The three queries that were put back come first, in their old order.
        assert_eq!(connections(&queue.take(100)), [2, 3, 1, 3, 1, 1]);
        assert_eq!((queue.len, queue.take(1).len()), (0, 0));
    }
}
