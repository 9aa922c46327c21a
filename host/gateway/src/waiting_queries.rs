//! The query `{"quorate.after":INDEX}`, which waits for the next log entry. With it, a relay need not poll a cluster
//! at rest.

use std::time::Duration;

use quorate_protocol::v2::Outcome;

use super::Gateway;
use super::module_queries::Asker;
use super::query_scheduler::PendingQuery;

/// Shorter than the time after which a client repeats a query.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Queries that wait for the entry after `index`. The oldest comes first.
#[derive(Debug, Default)]
pub(super) struct WaitingQueries {
    index: u64,
    queries: Vec<PendingQuery>,
}

fn known_index(payload: &[u8]) -> Option<u64> {
    let number = payload.strip_prefix(br#"{"quorate.after":"#)?.strip_suffix(b"}")?;
    str::from_utf8(number).ok()?.parse().ok()
}

impl Gateway {
    /// Queues a query that may run now, or holds it if it waits for an entry.
    pub(super) fn accept_query(&mut self, query: PendingQuery) {
        let known = known_index(&query.payload).filter(|_| matches!(query.asker, Asker::Client(_)));
        let Some(known) = known else { return self.queries.push(query) };
        self.end_waits();
        let index = self.deps.state.view().applied_index();
        if known != index {
            return self.end_wait(query, index);
        }
        if self.waiting.queries.is_empty() {
            self.waiting.index = index;
        }
        self.waiting.queries.push(query);
    }

    /// Answers all waiting queries if an entry was applied, or if the oldest has waited long enough.
    pub(super) fn end_waits(&mut self) {
        let Some(oldest) = self.waiting.queries.first() else { return };
        let index = self.deps.state.view().applied_index();
        if index != self.waiting.index || self.deps.driver.now() >= oldest.arrived_at + WAIT_MAX {
            for query in std::mem::take(&mut self.waiting.queries) {
                self.end_wait(query, index);
            }
        }
    }

    fn end_wait(&mut self, query: PendingQuery, index: u64) {
        self.clients.connections.query_done(query.connection, query.payload.len());
        let outcome = Outcome::Success { payload: b"null".to_vec() };
        self.deps.respond_to_query(query.connection, query.correlation, index, outcome);
    }
}
