//! Calls without a session: for `ClientBuilder`, for the HTTP API of a node, and for the CLI.
//!
//! All of them use a [`CallConnection`]. This file sends the two requests that any node answers, even without a leader:
//! a query that may be stale, and the question who the leader and the members are (the *topology*).
//!
//! This module is internal: its API may change in any release.

mod answer;
mod connection;

use std::{future::pending, sync::Arc, time::Duration};

use quorate_layout::calls::{DESCRIBE_QUERY, is_reserved};
use quorate_layout::place::{ExpectedPlace, Place};
use quorate_protocol::{Nonce, RequestId, v2::Consistency};
use quorate_zmtp::tcp::first_success;
use serde_json::Value;
use tokio::time::{Instant, timeout};

pub use self::answer::{FailedAttempt, FailureKind, LEADER_CHANGING, NodeAnswer};
pub use self::connection::{ANSWER_TIME_MAX, Call, CallConnection, ENDED, Frame, SILENT};
use crate::{
    AttemptError, CallError, ConnectError, QueryAnswer, StaleQueryError, Topology, Transport,
};

pub(crate) struct SessionlessClient {
    pub(crate) endpoints: Vec<String>,
    /// Time to connect to one node and get its answer. It starts again while that answer is arriving.
    pub(crate) attempt_timeout: Duration,
    /// Limits even an attempt whose answer keeps arriving.
    pub(crate) call_timeout: Duration,
    pub(crate) transport: Arc<dyn Transport>,
}

impl SessionlessClient {
    pub(crate) async fn topology(&self, nonce: Nonce) -> Result<Topology, ConnectError> {
        let topology = self.ask_any(|node| async move { node.topology(nonce).await });
        topology.await.map_err(|last| ConnectError::TimedOut { last })
    }

    /// Fails if the cluster is not at the `expected` place. A session has that check at its start.
    pub(crate) async fn query(
        &self,
        correlation: u64,
        request_id: Option<RequestId>,
        payload: Vec<u8>,
        expected: Option<ExpectedPlace>,
    ) -> Result<QueryAnswer, StaleQueryError> {
        let checked_answer = self.ask_any(|node| {
            let payload = payload.clone();
            async move {
                let needs_place = !is_reserved(&payload);
                let answer =
                    node.query(correlation, request_id, Consistency::Stale, payload).await?;
                if answer.is_err() || !needs_place {
                    return Ok(answer.map_err(StaleQueryError::Refused));
                }
                // The question follows the answer, so it sees each split that the answer has seen.
                let next = correlation.wrapping_add(1);
                let described =
                    node.query(next, None, Consistency::Stale, DESCRIBE_QUERY.to_vec()).await?;
                Ok(check_place(described, expected).and_then(|()| Ok(answer?)))
            }
        });
        checked_answer.await?
    }

    /// Asks one node, and one more node every 250 ms. Returns the first answer.
    async fn ask_any<T, F: Future<Output = Result<T, FailedAttempt>>>(
        &self,
        ask: impl Fn(Arc<CallConnection>) -> F,
    ) -> Result<T, AttemptError> {
        let ask = &ask;
        let attempts = self.endpoints.iter().cloned().map(|endpoint| async move {
            let start = Instant::now();
            let connecting =
                timeout(self.attempt_timeout, self.transport.connect(endpoint.clone()));
            let Ok(connection) = connecting.await else {
                return Err(AttemptError::NoAnswer { endpoint });
            };
            let node = Arc::new(CallConnection::spawn(connection?));
            let asking = async {
                match ask(Arc::clone(&node)).await {
                    // The attempt uses up its time, so that a caller's loop does not flood a busy node.
                    Err(failure) if failure.kind == FailureKind::Refused => pending().await,
                    result => result.ok(),
                }
            };
            let attempt = node.unless_silent(start, self.attempt_timeout, asking);
            let time_max = self.call_timeout.max(self.attempt_timeout);
            let answer: Option<T> = timeout(time_max, attempt).await.ok().flatten().flatten();
            answer.ok_or(AttemptError::NoAnswer { endpoint })
        });
        // `first_success` returns `None` only for an empty list of endpoints.
        first_success(attempts).await.unwrap_or(Err(AttemptError::Pending))
    }
}

fn check_place(
    described: Result<QueryAnswer, CallError>,
    expected: Option<ExpectedPlace>,
) -> Result<(), StaleQueryError> {
    let description: Value = serde_json::from_slice(&described?.answer).unwrap_or_default();
    let stored: Option<Place> = serde_json::from_value(description["place"].clone()).ok();
    let whole_service = ExpectedPlace { partition: 1, count: 1 };
    let checked = expected.unwrap_or(whole_service).check(stored.as_ref());
    checked.map_err(|reason| StaleQueryError::WrongPlace { reason })
}
