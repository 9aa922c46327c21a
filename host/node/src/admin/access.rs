//! Decides whether the sender of a request to the admin API may send it.
//!
//! In a secure cluster, the sender has a certificate with a DNS name `NAME.ROLE`, such as `alice.viewer`. The role says
//! which paths are open. Without encryption, everybody may do everything.
//!
//! A certificate cannot be revoked, but an entry in the *list of clients* can. Each entry is a public key with a name
//! and rights. So the sender must also have a key in this list, and never gets more rights than that key has. The list
//! combines two sources: the node's file `clients`, and a replicated list that `quorate access` changes.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use quorate_admin_api::ErrorCode;
use quorate_core::access::ClientKey;
use tokio::sync::watch;

use super::audit::AuditLine;
use super::error::HttpError;
use super::{backup, disks, split, tunnel};
use crate::access::Certificate;
use crate::identity::CurveAccess;

/// These paths have the method POST, but change no data and no setting.
const HARMLESS_PATHS: [&str; 2] = ["/v1/payloads/convert", disks::PATH];
/// A node answers for these paths even before it has the replicated list of clients.
const STATUS_PATHS: [&str; 5] =
    ["/livez", "/metrics", "/readyz", "/v1/status", super::readiness::PATH];

/// The hint for an operator whose role does not allow a request.
const USE_FULL_OPERATOR: &str = "use the identity of an operator without --viewer or --backup";

/// The sender of a request.
#[derive(Debug, Clone)]
pub(super) struct Operator {
    certificate: Certificate,
    /// `None` if the certificate is not that of an operator.
    role: Option<Role>,
    remote: SocketAddr,
    /// The list of clients, which must contain the operator. `None` without encryption.
    access: Option<watch::Receiver<Arc<CurveAccess>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// May do everything.
    Admin,
    /// May look at the cluster, but not at its data or its log.
    Viewer,
    /// May use only the paths of [`is_for_backup`].
    Backup,
}

const ROLE_SUFFIXES: [(&str, Role); 3] =
    [(".admin", Role::Admin), (".viewer", Role::Viewer), (".backup", Role::Backup)];

impl Operator {
    /// Returns the operator of a connection without encryption, who may do everything.
    pub(super) fn unauthenticated(remote: SocketAddr) -> Self {
        // The audit log shows `-` as the name.
        let certificate = Certificate::new("-", &[]);
        Self { certificate, role: Some(Role::Admin), remote, access: None }
    }

    /// `dns_names` are all names in the certificate. The first one with a role counts.
    pub(super) fn with_certificate(
        dns_names: &[String],
        remote: SocketAddr,
        access: watch::Receiver<Arc<CurveAccess>>,
    ) -> Self {
        let access = Some(access);
        for dns_name in dns_names {
            for (suffix, role) in ROLE_SUFFIXES {
                if let Some(name) = dns_name.strip_suffix(suffix) {
                    let certificate = Certificate::new(name, dns_names);
                    return Self { certificate, role: Some(role), remote, access };
                }
            }
        }
        let certificate = Certificate::new(&dns_names.join(","), dns_names);
        Self { certificate, role: None, remote, access }
    }

    pub(super) fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns the operator's name, or `None` without encryption.
    pub(super) fn authenticated_name(&self) -> Option<&str> {
        if self.access.is_some() { Some(&self.certificate.name) } else { None }
    }

    /// An admin whose key may not send commands counts as a viewer.
    pub(super) fn may_change(&self) -> bool {
        self.role == Some(Role::Admin) && self.has_listed_key(|client| client.rights.may_command())
    }

    fn is_listed(&self) -> bool {
        self.has_listed_key(|_| true)
    }

    /// Returns true if the list of clients has a key that belongs to this operator, and that meets `condition`. Always
    /// true without encryption.
    fn has_listed_key(&self, condition: fn(&ClientKey) -> bool) -> bool {
        let Some(access) = &self.access else {
            return true;
        };
        let access = access.borrow();
        let is_own =
            |client: &ClientKey| self.certificate.belongs_to(client, &access.revoked_names);
        access.clients.values().any(|client| is_own(client) && condition(client))
    }

    /// Fails unless the operator is in the list of clients, and has a role that allows the request.
    fn check(&self, request: &Request) -> Result<(), HttpError> {
        let name = &self.certificate.name;
        // `version` is `None` until the node has the replicated list, which may revoke an operator of the file
        // `clients`. Until then, the node serves only its status, and only to the operators of that file.
        let waits_for_list =
            self.access.as_ref().is_some_and(|access| access.borrow().version.is_none());
        if waits_for_list {
            let is_status_request = STATUS_PATHS.contains(&request.uri().path());
            if !is_status_request || !self.is_listed() {
                return Err(HttpError::not_running());
            }
        }
        let Some(role) = self.role else {
            let message = format!("the certificate is that of {name}, and not that of an operator");
            let hint = "`quorate access add --operator` generates an identity for this";
            return Err(forbidden(message).hint(hint));
        };
        if !self.is_listed() {
            return Err(self.not_listed());
        }
        match self.why_role_forbids(role, request) {
            Some(message) => Err(forbidden(message).hint(USE_FULL_OPERATOR)),
            None => Ok(()),
        }
    }

    /// Returns `None` if the role allows the request.
    fn why_role_forbids(&self, role: Role, request: &Request) -> Option<String> {
        let name = &self.certificate.name;
        match role {
            Role::Backup if is_for_backup(request) => None,
            Role::Backup => Some(format!("{name} may only make backups")),
            Role::Admin if self.may_change() => None,
            Role::Admin | Role::Viewer => why_viewer_may_not(name, request),
        }
    }

    fn not_listed(&self) -> HttpError {
        let name = &self.certificate.name;
        let message = format!("{name} is not in the list of clients and operators");
        // Version 0 is the replicated list before its first change.
        let is_list_empty =
            self.access.as_ref().is_some_and(|access| access.borrow().version == Some(0));
        if is_list_empty {
            let hint = "a node that has lost its data knows nobody from `quorate access`; its log says what it waits for";
            forbidden(format!("{message}: this node has only its file `clients`")).hint(hint)
        } else {
            forbidden(message).hint("another operator can look with `quorate access list`")
        }
    }
}

/// The middleware that refuses requests which the operator may not send. It also writes the audit log, for each request
/// that changes something, or that reads the data or the log.
pub(super) async fn authorize(
    Extension(operator): Extension<Operator>,
    request: Request,
    next: Next,
) -> Response {
    if !is_change(&request) && !reads_data_or_log(&request) {
        return run_if_allowed(&operator, request, next).await;
    }
    let audit_line = AuditLine::new(&operator.certificate.name, operator.remote, &request);
    let response = run_if_allowed(&operator, request, next).await;
    audit_line.finish(response).await
}

async fn run_if_allowed(operator: &Operator, request: Request, next: Next) -> Response {
    if let Err(refusal) = operator.check(&request) {
        return refusal.into_response();
    }
    let is_read = !is_change(&request);
    let response = next.run(request).await;
    // A read may take long, as a long poll does. Withhold its result if the operator was revoked meanwhile.
    if is_read && !operator.is_listed() {
        let message = format!("{} was revoked meanwhile", operator.certificate.name);
        return forbidden(message).into_response();
    }
    response
}

/// Returns `None` if the viewer `name` may send the request.
fn why_viewer_may_not(name: &str, request: &Request) -> Option<String> {
    if reads_data_or_log(request) {
        Some(format!("{name} may look at the cluster, but not read its data or its log"))
    } else if is_change(request) {
        Some(format!("{name} may look, but not change anything"))
    } else {
        None
    }
}

fn forbidden(message: String) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, ErrorCode::NotAllowed, message)
}

fn is_change(request: &Request) -> bool {
    !matches!(*request.method(), Method::GET | Method::HEAD)
        && !HARMLESS_PATHS.contains(&request.uri().path())
}

/// The data and the log are sensitive: they have the payloads of all clients, and the keys with which new nodes may
/// join. Snapshots, the parcels of a split and the code of modules count as data.
fn reads_data_or_log(request: &Request) -> bool {
    let is_code = is_below(request, "/v1/modules") && request.uri().path().ends_with("/code");
    let paths = ["/v1/log", "/v1/data", "/v1/snapshots", split::PARCEL_PATH];
    is_code || paths.iter().any(|path| is_below(request, path))
}

/// Returns true for the requests that `quorate backup` and `quorate service list` need.
fn is_for_backup(request: &Request) -> bool {
    let any_method = ["/v1/status", "/v1/service", "/v1/log", "/v1/snapshots", backup::PATH];
    if any_method.iter().any(|path| is_below(request, path)) {
        return true;
    }
    let read_only = ["/v1/access", "/v1/members", tunnel::PATH];
    read_only.contains(&request.uri().path()) && !is_change(request)
}

/// Returns true if the request is for `path`, or for a path below it.
fn is_below(request: &Request, path: &str) -> bool {
    let rest = request.uri().path().strip_prefix(path);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
