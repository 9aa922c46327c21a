//! The query `{"quorate.deadline":"SESSION"}`, which asks for how long a session certainly does not expire.
//!
//! The answer is a number of milliseconds, or `null` if the session has ended. A ReadIndex precedes the answer. So a
//! later leader takes over only after the query was sent, and then waits at least as long as this one would have.

use std::time::Duration;

use quorate_core::query;
use quorate_core::state::Fault;
use quorate_layout::names::WORKER_CAPABILITY;
use quorate_protocol::SessionId;
use quorate_protocol::v2::Outcome;

use super::leader::{Leader, WORKER_RETURN_TIME};
use super::query_scheduler::PendingQuery;

impl Leader<'_> {
    /// Call this only after a ReadIndex.
    pub(super) fn answer_deadline_query(&mut self, query: PendingQuery, session: SessionId) {
        let answer = match self.time_to_deadline(session) {
            Ok(Some(time)) => time.as_millis().to_string(),
            Ok(None) => "null".to_owned(),
            Err(fault) => return self.deps.consensus.fail(fault),
        };
        let outcome = Outcome::Success { payload: answer.into_bytes() };
        let applied_index = self.deps.state.view().applied_index();
        self.clients.answer_query(query, applied_index, outcome);
    }

    fn time_to_deadline(&self, session: SessionId) -> Result<Option<Duration>, Fault> {
        let stored = query::session(&*self.deps.state.view(), session)?;
        let (Some((profile, _)), Some(live)) = (stored, self.state.sessions.get(session)) else {
            return Ok(None);
        };
        if live.is_expiring {
            return Ok(Some(Duration::ZERO));
        }
        // This leader may have postponed the expiry, but a keep-alive or a new leader grants only the timeout.
        let time =
            live.deadline.saturating_duration_since(self.deps.driver.now()).min(live.timeout);
        // A worker's connection can close at any moment, without the worker noticing.
        let is_worker = profile.capabilities.contains_key(WORKER_CAPABILITY);
        Ok(Some(if is_worker { time.min(WORKER_RETURN_TIME) } else { time }))
    }
}
