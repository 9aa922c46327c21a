//! Runs queries on a few threads, in batches. Connections take turns, so that a client with slow
//! queries delays others only a little.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::state::StateView;
use quorate_protocol::SessionId;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{RequestKind, Slug, observe};

use super::GatewayDeps;
use super::client_socket::ConnectionId;
use super::wire::Correlation;

/// Threads that run queries at the same time.
const THREADS_MAX: usize = 8;
/// Queries of one batch. A thread runs them one after the other.
const BATCH_QUERIES_MAX: usize = 64;
/// After this time a thread begins no further query of its batch.
const BATCH_TIME: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct PendingQuery {
    pub(super) connection: ConnectionId,
    pub(super) session: Option<SessionId>,
    /// Name of the client, if it has one.
    pub(super) client: Option<String>,
    pub(super) correlation: Correlation,
    pub(super) payload: Vec<u8>,
    pub(super) arrived_at: Instant,
}

#[derive(Default)]
pub(super) struct QueryScheduler {
    ready: QueryQueue,
    running: FuturesUnordered<BoxFuture<'static, CompletedBatch>>,
}

pub(super) struct CompletedBatch {
    /// The connection of each query that was answered, and the size of its payload.
    answered: Vec<(ConnectionId, usize)>,
    /// Queries for which there was no time.
    not_run: Vec<PendingQuery>,
}

impl QueryScheduler {
    /// Queues a query that may run now.
    pub(super) fn push(&mut self, query: PendingQuery) {
        self.ready.push(query);
    }

    /// Distributes queued queries over free threads. `time_us` is the replicated time of now.
    pub(super) fn start(&mut self, deps: &GatewayDeps, time_us: u64) {
        while self.ready.len > 0 && self.running.len() < THREADS_MAX {
            let free = THREADS_MAX - self.running.len();
            let batch = self.ready.take(self.ready.len.div_ceil(free).min(BATCH_QUERIES_MAX));
            let (driver, deps) = (deps.driver.clone(), deps.clone());
            self.running.push(Box::pin(async move {
                driver.blocking(move || run_batch(&deps, batch, time_us)).await
            }));
        }
    }

    /// Waits for the end of a batch. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<CompletedBatch> {
        self.running.next().await
    }

    /// Queues again the queries of a batch that were not run. Returns the connection and the size
    /// of each query that was answered.
    pub(super) fn completed(&mut self, batch: CompletedBatch) -> Vec<(ConnectionId, usize)> {
        self.ready.put_back(batch.not_run);
        batch.answered
    }
}

fn run_batch(deps: &GatewayDeps, batch: Vec<PendingQuery>, time_us: u64) -> CompletedBatch {
    let view = deps.state.view();
    let index = view.applied_index();
    let view: Arc<dyn StateView> = view;
    let mut runner = deps.queries.over(&view, index, time_us);
    let mut answered = Vec::with_capacity(batch.len());
    let end = deps.driver.now() + BATCH_TIME;
    let mut batch = batch.into_iter();
    while deps.driver.now() < end
        && let Some(query) = batch.next()
    {
        let outcome = runner.answer(query.session, query.client, &query.payload);
        let elapsed = deps.driver.now().saturating_duration_since(query.arrived_at);
        let kind = RequestKind { kind: Slug("query") };
        observe(&deps.metrics.client_request_duration.get_or_create(&kind), elapsed);
        deps.respond_to_query(query.connection, query.correlation, index, outcome);
        answered.push((query.connection, query.payload.len()));
    }
    CompletedBatch { answered, not_run: batch.collect() }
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
            connection: ConnectionId(connection),
            session: None,
            client: None,
            correlation: Correlation::V2(1),
            payload: Vec::new(),
            arrived_at,
        }
    }

    fn connections(queries: &[PendingQuery]) -> Vec<u64> {
        queries.iter().map(|query| query.connection.0).collect()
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
        assert_eq!(connections(&queue.take(100)), [2, 3, 1, 3, 1, 1]);
        assert_eq!((queue.len, queue.take(1).len()), (0, 0));
    }
}
