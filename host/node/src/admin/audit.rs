//! The audit log: one line in the node's log for each request that changes something, or that reads sensitive data.
//!
//! A line has the target `audit`. It names the operator (`-` if the cluster is not secure), the address, the method,
//! the path and the result. It also has the log index if the answer names one, and the action of a split. It never has
//! a key of the module's data. Requests that would flood the log leave no line: the successful steps and parcels of a
//! split, and those of [`AuditLine::is_noise`].

use std::net::SocketAddr;

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use quorate_admin_api::ErrorBody;
use serde::Deserialize;

use super::backup;

/// Target of the lines in the log, for `log.filter`.
const AUDIT: &str = "audit";

/// A handler adds this to its response if the path does not say what the request has done.
#[derive(Clone, Copy)]
pub(super) struct AuditedAction {
    pub(super) name: &'static str,
    /// True for an action that one command of an operator repeats thousands of times. Only its failures get a line.
    pub(super) is_routine: bool,
}

/// The line for one request. It is written on drop, so that it exists even if the operator disconnects before the
/// response. The change may still happen then.
pub(super) struct AuditLine {
    operator: String,
    remote: SocketAddr,
    method: Method,
    path: String,
    action: Option<&'static str>,
    /// `ok`, an error code or HTTP status, or `no-answer` if the request ended before its response.
    result: String,
    /// The log entry that made the change.
    index: Option<String>,
    /// No line is written, because the request is routine, or [noise](AuditLine::is_noise).
    is_suppressed: bool,
}

/// The fields of a response that the audit log shows.
#[derive(Default, Deserialize)]
struct Outcome {
    index: Option<String>,
    error: Option<ErrorBody>,
}

impl AuditLine {
    pub(super) fn new(operator: &str, remote: SocketAddr, request: &Request) -> Self {
        Self {
            operator: operator.to_owned(),
            remote,
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            action: None,
            result: "no-answer".to_owned(),
            index: None,
            is_suppressed: false,
        }
    }

    /// Writes the line with the outcome of `response`, and returns the response unchanged.
    pub(super) async fn finish(mut self, response: Response) -> Response {
        let (parts, body) = response.into_parts();
        let action = parts.extensions.get::<AuditedAction>().copied();
        self.action = action.map(|action| action.name);
        let is_routine =
            action.is_some_and(|action| action.is_routine) && parts.status.is_success();
        self.is_suppressed = is_routine || self.is_noise(parts.status);
        // The body needs no limit, because all audited responses are in memory already.
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let outcome: Outcome = serde_json::from_slice(&body).unwrap_or_default();
        self.index = outcome.index;
        self.result = match outcome.error {
            Some(error) => error.code,
            None if parts.status.is_success() => "ok".to_owned(),
            None => parts.status.as_str().to_owned(),
        };
        Response::from_parts(parts, body.into())
    }

    /// Returns true for a request without an effect, whose lines could flood the log.
    fn is_noise(&self, status: StatusCode) -> bool {
        // Anybody can send such requests to the port `listen.health`, which needs no certificate.
        let has_no_route =
            [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED].contains(&status);
        // A backup asks every few seconds, even if there are no new entries.
        let is_empty_log_read = self.path == "/v1/log"
            && [StatusCode::NO_CONTENT, StatusCode::GATEWAY_TIMEOUT].contains(&status);
        // `quorate backup` reports how its copies have ended. A node keeps these reports only in memory.
        let is_backup_report = self.path == backup::PATH && status.is_success();
        // The download of a snapshot takes many requests. The line for its first chunk stands for all of them.
        let is_rest_of_download = self.method == Method::GET
            && self.path.starts_with("/v1/snapshots/")
            && !self.path.ends_with("/0")
            && status.is_success();
        has_no_route || is_empty_log_read || is_backup_report || is_rest_of_download
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        if self.is_suppressed {
            return;
        }
        let Self { operator: name, remote, method, path, result, index, .. } = &*self;
        let index = index.as_deref();
        let action = self.action;
        tracing::info!(target: AUDIT, name, %remote, %method, path, action, result, index, "request");
    }
}
