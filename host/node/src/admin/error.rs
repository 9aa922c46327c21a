//! The error response of the admin API.

use std::fmt;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quorate_admin_api::{ApiError, ErrorBody, ErrorCode, Objection};
use quorate_core::state::Fault;
use quorate_raft::NotLeader;

/// The result of a handler that answers with JSON.
pub(super) type Reply<T> = Result<Json<T>, HttpError>;

/// An HTTP status with its JSON body. The handlers map every error of the node to this type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpError {
    status: StatusCode,
    body: Box<ErrorBody>,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, code: ErrorCode, message: impl fmt::Display) -> Self {
        Self::with_code(status, code.as_str(), message)
    }

    /// For a failed upload, check or activation of a module. Such an error brings its own code, and needs no
    /// [`ErrorCode`].
    pub(super) fn of_module(status: StatusCode, error: &quorate_deployment::Error) -> Self {
        match error {
            quorate_deployment::Error::Objections(refusal) => {
                Self { status, body: refusal.clone() }
            }
            _ => Self::with_code(status, error.code(), error),
        }
    }

    fn with_code(status: StatusCode, code: &str, message: impl fmt::Display) -> Self {
        let (code, message) = (code.to_owned(), message.to_string());
        Self { status, body: Box::new(ErrorBody { code, message, ..ErrorBody::default() }) }
    }

    /// The request itself is wrong.
    pub(super) fn invalid(message: impl fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, message)
    }

    pub(super) fn conflict(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self::new(StatusCode::CONFLICT, code, message)
    }

    /// The node cannot serve the request now.
    pub(super) fn unavailable(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, message)
    }

    pub(super) fn not_running() -> Self {
        Self::unavailable(ErrorCode::NotRunning, "the node is still starting, or has stopped")
            .hint("try again")
    }

    /// Adds advice for the operator.
    pub(super) fn hint(mut self, hint: &str) -> Self {
        self.body.hint = Some(hint.to_owned());
        self
    }

    /// Adds a reason for the refusal that a repeated request can accept by its name.
    pub(super) fn objection(mut self, objection: Objection) -> Self {
        self.body.objections.push(objection);
        self
    }

    pub fn code(&self) -> &str {
        &self.body.code
    }

    /// Admin address of the leader, if the request must go there.
    pub fn leader(&self) -> Option<&str> {
        self.body.leader.as_deref()
    }
}

impl From<NotLeader> for HttpError {
    fn from(error: NotLeader) -> Self {
        let mut not_leader =
            Self::new(StatusCode::MISDIRECTED_REQUEST, ErrorCode::NotLeader, &error);
        not_leader.body.leader = error.admin;
        not_leader
    }
}

impl From<Fault> for HttpError {
    fn from(fault: Fault) -> Self {
        let message = format!("internal error: {fault}");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Fault, message)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.status, Json(ApiError { error: *self.body })).into_response()
    }
}
