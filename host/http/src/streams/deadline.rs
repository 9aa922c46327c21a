//! `/v1/deadline`: tells a reader for how long its session certainly does not expire.
//!
//! Only the leader knows that, so any node passes the question on. The node makes a single attempt, because the reader
//! has little time, and may reach the leader sooner through a different node.

use std::time::Duration;

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use quorate_gateway::reserved::deadline_query;
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome};

use crate::api::Api;
use crate::problem::Problem;
use crate::routes::ApiRequest;
use crate::session_header::{SESSION_HEADER, read_session};

const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) async fn deadline(api: &Api, request: &ApiRequest<'_>) -> Result<Response, Problem> {
    let link = &api.started()?.link;
    let client = request.sender.require_client()?;
    client.require(|caller| caller.may_query)?;
    let claim = read_session(request.headers.get(SESSION_HEADER))?;
    let claim = claim.ok_or_else(|| Problem::invalid("the header Quorate-Session is missing"))?;

    let message = |correlation| {
        let consistency = Consistency::Linearizable;
        ClientMessage::Query { correlation, consistency, payload: deadline_query(claim.session) }
            .encode()
    };
    let attempt = async {
        let connection = link.for_calls(&client.acting_for()).await.ok()?;
        let has_majority = || link.cluster.lost_majority().is_none();
        Some(connection.ask(message, || {}, has_majority).await.ok()?.outcome)
    };
    let leader = link.cluster.consensus.leadership().leader;
    let outcome = tokio::select! {
        biased;
        outcome = attempt => outcome,
        () = link.cluster.wait_for_new_leader(leader) => None,
        () = link.cluster.driver.sleep(ANSWER_TIME_MAX) => None,
    };
    let Some(Outcome::Success { payload }) = outcome else {
        return Err(Problem::unavailable("no leader has confirmed the session"));
    };
    let milliseconds: u64 = serde_json::from_slice(&payload)
        .map_err(|_| Problem::session_ended("the session has ended"))?;
    let body = format!("{{\"milliseconds\":{milliseconds}}}\n");
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}
