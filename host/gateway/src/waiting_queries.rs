//! Answers the query `{"quorate.after":INDEX}`, a long poll for the next log entry. The module never sees it.
//!
//! A relay carries messages between services. With this query, it learns of a change at once, and need not keep polling
//! an idle cluster. The answer is `null`. It comes as soon as the applied index of this node differs from `INDEX`, or
//! after [`WAIT_MAX`]. The query must be written without spaces. A client passes the applied index of each answer in
//! its next query.

use std::time::Duration;

use quorate_layout::calls::index_in_after_query;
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

impl Gateway {
    /// Takes a query that is ready to run. Passes it on to the module, unless it is a client's `quorate.after`.
    pub(super) fn accept_query(&mut self, query: PendingQuery) {
        // The other askers are users and visitors. Their queries always go on to the module.
        let is_from_client = matches!(query.asker, Asker::Client(_));
        match index_in_after_query(&query.payload) {
            Some(known_index) if is_from_client => self.wait_for_entry(query, known_index),
            _ => self.queries.push(query),
        }
    }

    fn wait_for_entry(&mut self, query: PendingQuery, known_index: u64) {
        // All queries in the list share one index, so first answer those that wait for an older one.
        self.answer_waiting_queries();
        let applied_index = self.deps.state.view().applied_index();
        if known_index != applied_index {
            return self.answer_after_query(query, applied_index);
        }
        if self.waiting_queries.queries.is_empty() {
            self.waiting_queries.index = applied_index;
        }
        self.waiting_queries.queries.push(query);
    }

    /// Answers all waiting queries if an entry was applied, or if the oldest has waited long enough.
    pub(super) fn answer_waiting_queries(&mut self) {
        let Some(oldest) = self.waiting_queries.queries.first() else { return };
        let applied_index = self.deps.state.view().applied_index();
        let has_new_entry = applied_index != self.waiting_queries.index;
        let has_timed_out = self.deps.driver.now() >= oldest.arrived_at + WAIT_MAX;
        if has_new_entry || has_timed_out {
            for query in std::mem::take(&mut self.waiting_queries.queries) {
                self.answer_after_query(query, applied_index);
            }
        }
    }

    fn answer_after_query(&mut self, query: PendingQuery, index: u64) {
        self.clients.answer_query(query, index, Outcome::Success { payload: b"null".to_vec() });
    }
}
