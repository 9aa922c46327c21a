//! `/v1/hash`: the hash of the state at one entry, for comparing nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use quorate_admin_api::{ErrorCode, HashAt};
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::Driver;
use serde::Deserialize;

use super::error::{HttpError, Reply};
use super::request::{Params, wait_time};

/// Serves the hashes of `apply_status`. Tests of the command line use this route without a node.
pub fn hash_router(apply_status: Arc<ApplyStatus>, driver: Driver) -> Router {
    Router::new().route("/v1/hash", get(hash)).with_state((apply_status, driver))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct HashParams {
    /// Defaults to the newest applied entry.
    index: Option<u64>,
    /// Time to wait until this node has applied the entry.
    #[serde(default)]
    wait_ms: u64,
}

async fn hash(
    State((apply_status, driver)): State<(Arc<ApplyStatus>, Driver)>,
    Params(params): Params<HashParams>,
) -> Reply<HashAt> {
    let mut applied = apply_status.applied();
    let index = match params.index {
        Some(0) => return Err(HttpError::invalid("the first entry has index 1")),
        Some(index) => index,
        None => *applied.borrow(),
    };
    let is_applied = tokio::select! {
        reached = applied.wait_for(|applied| *applied >= index) => reached.is_ok(),
        () = driver.sleep(wait_time(params.wait_ms)) => false,
    };
    if !is_applied {
        let newest = *apply_status.applied().borrow();
        let message = format!("entry {index} is not applied yet; the newest is {newest}");
        let error = HttpError::new(StatusCode::GATEWAY_TIMEOUT, ErrorCode::NotAppliedYet, message);
        return Err(error.hint("the node is behind; ask again, or with a longer wait-ms"));
    }
    // A node remembers only the hashes of recent entries.
    let Some(hash) = apply_status.hash_at(index) else {
        let message = format!("the hash at entry {index} is no longer known");
        let error = HttpError::new(StatusCode::GONE, ErrorCode::HashForgotten, message);
        return Err(error.hint("ask for a newer index"));
    };
    Ok(Json(HashAt { index, hash: hex::encode(hash) }))
}
