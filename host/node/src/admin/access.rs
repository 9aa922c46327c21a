//! Checks the rights of operators, and writes the audit log.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use quorate_admin_api::{ErrorBody, ErrorCode, compat};
use quorate_core::access::ClientKey;
use serde::Deserialize;
use tokio::sync::watch;

use super::error::HttpError;
use crate::access::Certificate;
use crate::identity::CurveAccess;

/// Target of the lines in the log, for `log.filter`.
const AUDIT: &str = "audit";
/// These paths change nothing. They have the method POST only because they need a body.
const CONVERT_PATHS: [&str; 2] = ["/v1/payloads/convert", compat::VIEW_PATH];
/// A node answers for these paths even before it has the replicated list of clients.
const STATUS_PATHS: [&str; 4] = ["/livez", "/metrics", "/readyz", "/v1/status"];

/// The sender of a request.
#[derive(Debug, Clone)]
pub(super) struct Operator {
    certificate: Certificate,
    rights: Rights,
    remote: SocketAddr,
    /// The list of clients, which must contain the operator. `None` without encryption.
    access: Option<watch::Receiver<Arc<CurveAccess>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rights {
    Nothing,
    Read,
    /// Only the status, the list of members, the log, snapshots, and its reports.
    Backup,
    Everything,
}

impl Operator {
    /// Returns the operator of a connection without encryption, who may do everything.
    pub(super) fn unproven(remote: SocketAddr) -> Self {
        Self {
            certificate: Certificate::new("-", &[]),
            rights: Rights::Everything,
            remote,
            access: None,
        }
    }

    /// `names` are those of the certificate.
    pub(super) fn named(
        names: &[String],
        remote: SocketAddr,
        access: watch::Receiver<Arc<CurveAccess>>,
    ) -> Self {
        let access = Some(access);
        let roles = [
            (".admin", Rights::Everything),
            (".viewer", Rights::Read),
            (".backup", Rights::Backup),
        ];
        let found = names.iter().find_map(|name| {
            roles.iter().find_map(|(role, rights)| Some((name.strip_suffix(role)?, *rights)))
        });
        let all = names.join(",");
        let (name, rights) = found.unwrap_or((&all, Rights::Nothing));
        Self { certificate: Certificate::new(name, names), rights, remote, access }
    }

    pub(super) fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns true if the list of clients gives the operator a right. A certificate cannot be taken back,
    /// so it never gives more than the list.
    fn is_listed(&self, right: fn(&ClientKey) -> bool) -> bool {
        self.access.as_ref().is_none_or(|access| {
            let CurveAccess { clients, revoked_names, .. } = &**access.borrow();
            clients.values().any(|it| self.certificate.belongs_to(it, revoked_names) && right(it))
        })
    }

    fn check(&self, request: &Request) -> Result<(), HttpError> {
        let name = &self.certificate.name;
        // The list may have revoked an operator of the file, or may admit others.
        if self.access.as_ref().is_some_and(|access| access.borrow().version.is_none())
            && !(STATUS_PATHS.contains(&request.uri().path()) && self.is_listed(|_| true))
        {
            return Err(HttpError::not_running());
        }
        let has_no_list = self.access.as_ref().is_some_and(|it| it.borrow().version == Some(0));
        let (message, hint) = match self.rights {
            Rights::Everything | Rights::Read | Rights::Backup
                if has_no_list && !self.is_listed(|_| true) =>
            {
                (
                    format!(
                        "{name} is not in the list of clients and operators: this node has only its file `clients`"
                    ),
                    "a node that has lost its data knows nobody from `quorate access`; its log says what it waits for",
                )
            }
            Rights::Everything | Rights::Read | Rights::Backup if !self.is_listed(|_| true) => (
                format!("{name} is not in the list of clients and operators"),
                "another operator can look with `quorate access list`",
            ),
            Rights::Everything if self.is_listed(|client| client.rights.may_command()) => {
                return Ok(());
            }
            Rights::Backup if is_for_backup(request) => return Ok(()),
            Rights::Backup => (
                format!("{name} may only make backups"),
                "use the identity of an operator without --viewer or --backup",
            ),
            Rights::Everything | Rights::Read if reads_all_data(request) => (
                format!("{name} may look at the cluster, but not read its data or its log"),
                "use the identity of an operator without --viewer or --backup",
            ),
            Rights::Everything | Rights::Read if !is_change(request) => return Ok(()),
            Rights::Everything | Rights::Read => (
                format!("{name} may look, but not change anything"),
                "use the identity of an operator without --viewer or --backup",
            ),
            Rights::Nothing => (
                format!("the certificate is that of {name}, and not that of an operator"),
                "`quorate access add --operator` generates an identity for this",
            ),
        };
        Err(HttpError::new(StatusCode::FORBIDDEN, ErrorCode::NotAllowed, message).hint(hint))
    }
}

fn is_change(request: &Request) -> bool {
    !matches!(*request.method(), Method::GET | Method::HEAD)
        && !CONVERT_PATHS.contains(&request.uri().path())
}

/// The data and the log have the payloads of all clients, and the keys of invited nodes.
fn reads_all_data(request: &Request) -> bool {
    is_below(request, "/v1/log") || is_below(request, "/v1/data")
}

fn is_for_backup(request: &Request) -> bool {
    let paths = ["/v1/status", "/v1/service", "/v1/log", "/v1/snapshots", super::backup::PATH];
    paths.iter().any(|path| is_below(request, path))
        || (["/v1/members", super::tunnel::PATH].contains(&request.uri().path())
            && !is_change(request))
}

/// Returns true if the request is for `path`, or for a path below it.
fn is_below(request: &Request, path: &str) -> bool {
    let rest = request.uri().path().strip_prefix(path);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Refuses requests that the operator may not send. Logs each request that changes something, or that reads
/// the data or the log.
pub(super) async fn authorize(
    Extension(operator): Extension<Operator>,
    request: Request,
    next: Next,
) -> Response {
    let (allowed, is_read) = (operator.check(&request), !is_change(&request));
    let line = (is_change(&request) || reads_all_data(&request)).then(|| AuditLine {
        operator: operator.clone(),
        method: request.method().clone(),
        path: request.uri().path().to_owned(),
        result: "no-answer".to_owned(),
        index: None,
        is_needed: true,
    });
    let response = match allowed {
        Ok(()) => match next.run(request).await {
            // A long poll may outlast the operator's rights.
            _ if is_read && !operator.is_listed(|_| true) => {
                let message = format!("{} was revoked meanwhile", operator.certificate.name);
                HttpError::new(StatusCode::FORBIDDEN, ErrorCode::NotAllowed, message)
                    .into_response()
            }
            response => response,
        },
        Err(refused) => refused.into_response(),
    };
    match line {
        Some(line) => line.finish(response).await,
        None => response,
    }
}

/// A line of the audit log. It is written on drop, so that it exists even if the operator disconnects
/// early. The change may still happen then.
struct AuditLine {
    operator: Operator,
    method: Method,
    path: String,
    /// `ok` or the code of an error.
    result: String,
    /// The log entry that made the change.
    index: Option<String>,
    /// False if the request had no effect.
    is_needed: bool,
}

/// The fields of a response that the audit log shows.
#[derive(Default, Deserialize)]
struct Outcome {
    index: Option<String>,
    error: Option<ErrorBody>,
}

impl AuditLine {
    async fn finish(mut self, response: Response) -> Response {
        let (parts, body) = response.into_parts();
        // Strangers can send requests to `listen.health`, but only for paths that do not exist.
        let without_effect = [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED];
        // A backup asks every few seconds, also if there are no new entries.
        let is_empty_read = self.path == "/v1/log"
            && [StatusCode::NO_CONTENT, StatusCode::GATEWAY_TIMEOUT].contains(&parts.status);
        let is_report = self.path == super::backup::PATH && parts.status.is_success();
        self.is_needed = !without_effect.contains(&parts.status) && !is_empty_read && !is_report;
        // These responses are in memory already.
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
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        if !self.is_needed {
            return;
        }
        let Self { operator, method, path, result, index, .. } = self;
        let (name, remote) = (&operator.certificate.name, operator.remote);
        let index = index.as_deref();
        tracing::info!(target: AUDIT, name, %remote, %method, path, result, index, "request");
    }
}
