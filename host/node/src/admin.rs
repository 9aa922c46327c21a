//! The admin API: HTTP with JSON, for operators, their tools and monitoring. docs/internals/admin.md lists
//! the paths.
//!
//! `quorate-admin-api` has the JSON types. Most files below serve one kind of resource: they have its
//! handlers, and map its errors to [`HttpError`].

mod access;
mod application;
mod audit;
mod backup;
mod clients;
mod corrections;
mod data;
mod disks;
mod error;
mod hash;
mod levels;
mod limits;
mod log;
mod members;
mod module_log;
mod module_overview;
mod modules;
mod pauses;
mod payloads;
mod readiness;
mod request;
mod server;
mod service;
mod sessions;
mod snapshots;
mod split;
mod state;
mod status;
mod tunnel;

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use quorate_admin_api::ErrorCode;
use quorate_runtime::metrics::{CLASSIC_CONTENT_TYPE, CONTENT_TYPE};

pub use error::HttpError;
pub use hash::hash_router;
pub use log::read_log;
pub use quorate_network::server::HttpServer;
pub use server::serve;
pub(crate) use server::{CONNECTIONS_MAX, serve_at_most};
use state::Admin;
pub(crate) use state::AdminState;

use quorate_network::identity::seconds_left;

/// Serves metrics and health checks.
pub(crate) fn health_router(state: Arc<AdminState>) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readiness::readyz))
        .with_state(state)
}

/// Serves the whole admin API.
pub(crate) fn router(state: Arc<AdminState>) -> Router {
    let health = health_router(Arc::clone(&state));
    // `/v1/hash` has a router of its own, so that tests can serve it without a node.
    let hashes = hash_router(Arc::clone(&state.apply_status), state.driver.clone());
    Router::new()
        .route("/v1/status", get(status::status))
        .route(readiness::PATH, get(readiness::show))
        .route(disks::PATH, post(disks::compare))
        .route("/v1/service", get(service::show))
        .route("/v1/split", get(split::show).post(split::change))
        .route("/v1/split/check", post(split::check))
        .route(split::PARCEL_PATH, get(split::send_parcel).post(split::take_parcel))
        .route("/v1/payloads/convert", post(payloads::convert))
        .route("/v1/sessions", get(sessions::list))
        .route("/v1/sessions/{id}", get(sessions::show))
        .route("/v1/sessions/{id}/close", post(sessions::close))
        .route("/v1/sessions/{id}/expire", post(sessions::expire))
        .route("/v1/data", get(data::collections))
        .route("/v1/data/sizes", get(data::sizes))
        .route("/v1/data/entries", get(data::entries))
        .route("/v1/data/catalog", get(application::catalog))
        .route("/v1/data/rows", get(application::rows))
        .route("/v1/data/search", get(application::search))
        .route("/v1/data/jobs", get(application::jobs))
        .route("/v1/data/timers", get(application::timers))
        .route("/v1/data/corrections", post(corrections::correct))
        .route("/v1/access", get(clients::show).post(clients::change))
        .route("/v1/limits", get(limits::show).post(limits::set))
        .route("/v1/pauses", post(pauses::change))
        .route("/v1/members", get(members::list))
        .route("/v1/members/{id}/remove", post(members::remove))
        .route("/v1/seats/{seat}/open", post(members::open_seat))
        .route("/v1/form", get(members::founders).post(members::form))
        .route("/v1/members/{id}/lead", post(members::lead))
        .route("/v1/drain", post(members::drain))
        .route("/v1/modules", get(module_overview::show).post(modules::upload))
        .route("/v1/modules/dry-run", post(modules::dry_run))
        .route("/v1/modules/log", get(module_log::show))
        .route("/v1/modules/{hash}/activate", post(modules::activate))
        .route("/v1/modules/{hash}/check", post(modules::check))
        .route("/v1/modules/{hash}/code", get(modules::code))
        .route("/v1/modules/{hash}/schema", get(modules::schema))
        .route(tunnel::PATH, get(tunnel::open).post(tunnel::open))
        .route("/v1/log", get(log::log))
        .route("/v1/archive", get(log::archive))
        .route(backup::PATH, post(backup::receive))
        .route("/v1/snapshots", post(snapshots::begin))
        .route("/v1/snapshots/{id}", get(snapshots::show).delete(snapshots::end))
        .route("/v1/snapshots/{id}/{chunk}", get(snapshots::chunk))
        .with_state(state)
        .merge(health)
        .merge(hashes)
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
}

async fn unknown_path() -> HttpError {
    let hint = "the paths are /metrics, /livez, /readyz, /v1/status, /v1/status/readiness, \
                /v1/hash, /v1/hash/disks, /v1/payloads/convert, \
                /v1/sessions, /v1/sessions/ID, /v1/sessions/ID/close, /v1/access, /v1/limits, \
                /v1/members, /v1/members/ID/remove, /v1/members/ID/lead, /v1/drain, \
                /v1/seats/SEAT/open, /v1/form, /v1/service, /v1/pauses, /v1/data/corrections, \
                /v1/split, /v1/split/check, /v1/split/parcel, /v1/modules/HASH/code, \
                /v1/modules, /v1/modules/dry-run, /v1/modules/log, /v1/data, /v1/data/entries, \
                /v1/data/catalog, /v1/data/rows, /v1/data/jobs, /v1/data/timers, /v1/data/sizes, \
                /v1/data/search, /v1/modules/HASH/check, /v1/modules/HASH/activate, \
                /v1/modules/HASH/schema, /v1/snapshots, /v1/snapshots/ID, \
                /v1/snapshots/ID/CHUNK, /v1/log, /v1/archive, /v1/backup";
    HttpError::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, "no such path").hint(hint)
}

async fn wrong_method() -> HttpError {
    let message = "the path does not accept this method";
    HttpError::new(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::MethodNotAllowed, message)
}

/// Updates the metrics that are measured only on demand, and returns all metrics in the format that the scraper wants.
async fn metrics(admin: Admin, headers: HeaderMap) -> impl IntoResponse {
    let metrics = &admin.metrics;
    admin.client_socket.measure(metrics);
    if let Some(seconds) = admin.certificate().and_then(|tls| seconds_left(&tls, &admin.driver)) {
        metrics.certificate_expires.get_or_create(&[]).set(seconds);
    }
    metrics.identity_unusable.set(admin.identity_problem().is_some().into());
    backup::measure(&admin);
    admin.module_log.measure(metrics);
    status::measure(&admin);
    // A failed node may be waiting for this last scrape before it exits.
    admin.note_scrape();
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    // The classic format is Prometheus's text format from before OpenMetrics.
    let wants_classic_format = accepted
        .is_some_and(|types| types.contains("text/plain") && !types.contains("openmetrics"));
    if wants_classic_format {
        ([(header::CONTENT_TYPE, CLASSIC_CONTENT_TYPE)], metrics.encode_classic())
    } else {
        ([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics.encode())
    }
}

#[cfg(test)]
mod admin_test;
