//! Errors of the API: `application/problem+json` (RFC 9457), with the field `applied`, which tells if the command has
//! taken effect.
//!
//! A client may send one command in several requests, its *attempts*. Suppose that the response to the first attempt is
//! lost, and a busy node refuses the second. The second had no effect, but the first may have run. The problem then has
//! `applied: unknown` for the command, and `attempt: not-applied` for this one request.
//!
//! The field `type` ends with a *slug*, a short name such as `too-large`. Generated clients decide by it, so a released
//! slug never changes.

use std::fmt::Display;
use std::ops::RangeInclusive;

use axum::Json;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_layout::codes;
use quorate_protocol::v2::TraceId;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub(crate) const MODULE_TRAPPED: &str = "module-trapped";
/// The reason for a refusal counts as *new* for this long, in microseconds. A browser or proxy may have sent a copy of
/// the request before the reason arose. Generated clients themselves distrust a refusal that takes over two seconds.
pub(crate) const NEW_REASON_US: u64 = 10_000_000;
const TYPE_PREFIX: &str = "urn:quorate:";
/// The codes of the SDK's errors about the stored data. Their messages may contain keys and values.
const DATA_ERRORS: RangeInclusive<u32> = codes::MALFORMED_STATE..=codes::INVALID_CAPABILITY;

/// Tells a client if its command has taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Applied {
    /// The command was not applied, and never will be.
    No,
    Yes,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum AttemptEffect {
    NotApplied,
}

/// The party that may have sent the same command before, with an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierSender {
    /// The client, in another request.
    Client,
    /// A browser or proxy, which may have sent this request before without telling the client.
    Intermediary,
    /// This node, for this request.
    Node,
}

impl EarlierSender {
    /// Returns the sender that may have repeated a request with these headers.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        // Browsers add the first of these headers, and proxies add the others.
        let traces = ["origin", "via", "forwarded", "x-forwarded-for"];
        let is_indirect = traces.into_iter().any(|name| headers.contains_key(name));
        if is_indirect { Self::Intermediary } else { Self::Client }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Problem {
    /// `urn:quorate:` and a stable slug.
    #[serde(rename = "type")]
    kind: Box<str>,
    #[serde(serialize_with = "serialize_status")]
    status: StatusCode,
    title: &'static str,
    /// The id by which an operator finds the request in the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<Box<str>>,
    detail: String,
    applied: Applied,
    /// `not-applied` if this request had no effect, although `applied` is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<AttemptEffect>,
    /// The cluster has looked the idempotency key up, so `applied` covers all attempts with it.
    #[serde(skip)]
    covers_all_attempts: bool,
    /// The reason lasts, but may be [new](NEW_REASON_US), as a deployment or the expiry of a token.
    #[serde(skip)]
    has_new_reason: bool,
    /// Error code of the module.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u32>,
    /// The name and fields of the module's error, if it has them.
    #[serde(flatten)]
    named: Option<Box<NamedError>>,
    /// Idempotency key with which the client can repeat the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Box<str>>,
    /// Set if the request is refused because this cluster has been split. Boxed, so that every result with a problem
    /// stays small.
    #[serde(flatten)]
    new_partitions: Option<Box<NewPartitions>>,
}

/// The partitions that were split off this cluster. The oldest comes first.
#[derive(Debug, Clone, Serialize)]
struct NewPartitions {
    splits: Vec<NewPartition>,
}

/// A partition that a split has created: it is number `partition` of `count`. `http` has the URLs of its HTTP API.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct NewPartition {
    pub(crate) partition: u32,
    pub(crate) count: u32,
    pub(crate) http: Vec<String>,
}

/// The name and the fields in the payload of a module's error (docs/internals/module-abi.md).
#[derive(Debug, Clone, Serialize, Deserialize)]
struct NamedError {
    error: String,
    /// Not parsed, so that large numbers stay exact.
    fields: Box<RawValue>,
}

fn serialize_status<S: serde::Serializer>(
    status: &StatusCode,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

impl Problem {
    /// Describes a request that had no effect.
    pub(crate) fn new(
        status: StatusCode,
        slug: &str,
        title: &'static str,
        detail: impl Display,
    ) -> Self {
        Self {
            kind: format!("{TYPE_PREFIX}{slug}").into(),
            status,
            title,
            detail: detail.to_string(),
            applied: Applied::No,
            attempt: None,
            covers_all_attempts: false,
            has_new_reason: false,
            code: None,
            named: None,
            key: None,
            request: None,
            new_partitions: None,
        }
    }

    /// Refuses a malformed request.
    ///
    /// Generated clients since release 0.1.3 depend on the slugs `invalid-request` and `too-large`. If a stream of
    /// several live queries is refused with one of these slugs, the clients search for the query that is at fault.
    pub(crate) fn invalid(detail: impl Display) -> Self {
        let title = "the request is not valid";
        Self::new(StatusCode::BAD_REQUEST, "invalid-request", title, detail)
    }

    pub(crate) fn unauthorized(detail: impl Display) -> Self {
        let title = "the token is missing or wrong";
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", title, detail)
    }

    pub(crate) fn forbidden(detail: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", "the user may not do this", detail)
    }

    pub(crate) fn closed_to_users() -> Self {
        Self::forbidden("the module is not open to users")
    }

    /// Refuses one of the operator's programs. For a person who has signed in, use [`Problem::forbidden`].
    pub(crate) fn not_allowed(detail: &str) -> Self {
        Self::new(StatusCode::FORBIDDEN, "not-allowed", "the client may not do this", detail)
    }

    pub(crate) fn too_large(detail: String) -> Self {
        let title = "the command or query is too large";
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", title, detail)
    }

    pub(crate) fn unavailable(reason: &str) -> Self {
        let title = "the cluster cannot do this now";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", title, reason)
    }

    pub(crate) fn session_ended(detail: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "session-ended", "there is no such session", detail)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn slug(&self) -> &str {
        &self.kind[TYPE_PREFIX.len()..]
    }

    /// Replaces a detail that may name addresses, files, traps or stored data. Every problem for a user or a visitor
    /// passes through here. Only the operator's own programs see the full detail.
    pub(crate) fn without_internals(self) -> Self {
        let Some(detail) = self.replacement_for_detail() else { return self };
        Self { detail: detail.to_owned(), ..self }
    }

    /// Returns `None` if users may see the detail as it is.
    fn replacement_for_detail(&self) -> Option<&'static str> {
        let may_show_data = self.code.is_some_and(|code| DATA_ERRORS.contains(&code));
        if may_show_data {
            return Some("`code` names the cause");
        }
        match self.status {
            // The detail of `too-many-users` is written for users.
            StatusCode::SERVICE_UNAVAILABLE if self.slug() == "too-many-users" => None,
            StatusCode::SERVICE_UNAVAILABLE => Some("try again later"),
            StatusCode::GATEWAY_TIMEOUT => Some("send a command again with its Idempotency-Key"),
            StatusCode::INTERNAL_SERVER_ERROR => Some("the details are not shown to users"),
            _ => None,
        }
    }

    pub(crate) fn applied(self, applied: Applied) -> Self {
        Self { applied, ..self }
    }

    /// Adds the code of a module's error, and its name and fields if the payload has them.
    pub(crate) fn module_error(self, code: u32, payload: &str) -> Self {
        // Only an object counts. serde would also read a list as a `NamedError`.
        let named =
            if payload.starts_with('{') { serde_json::from_str(payload).ok() } else { None };
        Self { code: Some(code), named, ..self }
    }

    pub(crate) fn key(self, key: &str) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    pub(crate) fn in_request(self, id: &TraceId) -> Self {
        Self { request: Some(id.as_str().into()), ..self }
    }

    /// If the module has trapped, names the command that replays the log entry `index`.
    pub(crate) fn in_entry(mut self, index: u64) -> Self {
        if self.slug() == MODULE_TRAPPED && index > 0 {
            self.detail += &format!("; `quorate replay save {index}` turns the call into a test");
        }
        self
    }

    /// Returns true for a trap, an error of the module, or the refusal of a paused function.
    pub(crate) fn is_answer_of_module(&self) -> bool {
        self.code.is_some() || self.slug() == MODULE_TRAPPED
    }

    /// Adds the field `splits`, unless the list is empty.
    pub(crate) fn with_new_partitions(self, splits: Vec<NewPartition>) -> Self {
        if splits.is_empty() {
            return self;
        }
        Self { new_partitions: Some(Box::new(NewPartitions { splits })), ..self }
    }

    /// Marks `applied` as final, so that [`Problem::after_earlier_attempts`] does not change it.
    pub(crate) fn covering_all_attempts(self) -> Self {
        Self { covers_all_attempts: true, ..self }
    }

    pub(crate) fn with_new_reason(self, has_new_reason: bool) -> Self {
        Self { has_new_reason, ..self }
    }

    /// Corrects `applied` for a command that `sender` may have sent before with the same idempotency key. Only the
    /// cluster can tell that no attempt was applied, so `no` becomes `unknown` unless the cluster has said so.
    pub(crate) fn after_earlier_attempts(self, sender: EarlierSender) -> Self {
        if self.applied != Applied::No || self.covers_all_attempts {
            return self;
        }
        // The field `attempt` can still tell the client that this one request had no effect. That is harder to know if
        // the request was repeated without the client's knowledge, because each of these copies counts.
        let had_no_effect = match sender {
            // The client makes a new request for each attempt, so this request has no copies.
            EarlierSender::Client => true,
            // A lasting reason, such as malformed JSON, has stopped earlier copies too. With a temporary reason, such
            // as an overloaded node, an earlier copy may have run.
            EarlierSender::Intermediary => !self.is_transient(),
            // This node has sent the command for this very request, and got no answer.
            EarlierSender::Node => false,
        };
        let attempt = if had_no_effect { Some(AttemptEffect::NotApplied) } else { None };
        Self { applied: Applied::Unknown, attempt, ..self }
    }

    /// Returns true if another node, or this one a moment ago, may have accepted the same request.
    pub(crate) fn is_transient(&self) -> bool {
        let statuses = [
            StatusCode::CONFLICT,
            StatusCode::LOCKED,
            StatusCode::TOO_MANY_REQUESTS,
            StatusCode::SERVICE_UNAVAILABLE,
        ];
        // `new_partitions` means that this cluster has been split. Before that, it may have accepted the request.
        statuses.contains(&self.status) || self.new_partitions.is_some() || self.has_new_reason
    }

    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.applied == Applied::Unknown
    }
}

/// The response also carries the problem as an extension, so that the handler can still correct `applied`.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status;
        let mut response = (status, Json(&self)).into_response();
        response.extensions_mut().insert(self);
        let headers = response.headers_mut();
        let content_type = HeaderValue::from_static("application/problem+json");
        headers.insert(header::CONTENT_TYPE, content_type);
        if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_see_neither_addresses_nor_stored_data() {
        let detail = |status, code: Option<u32>| {
            let problem = Problem { code, ..Problem::new(status, "any", "title", "secret") };
            problem.without_internals().detail
        };
        for status in [500, 503, 504] {
            assert_ne!(detail(StatusCode::from_u16(status).unwrap(), None), "secret");
        }
        // The first code is one of `DATA_ERRORS`. The second is the module's own.
        assert_ne!(detail(StatusCode::UNPROCESSABLE_ENTITY, Some(0xffff_0002)), "secret");
        assert_eq!(detail(StatusCode::UNPROCESSABLE_ENTITY, Some(7)), "secret");
    }

    /// A proxy may have sent the request before, without telling the client, when this cluster was not split yet.
    #[test]
    fn hidden_repeat_may_have_run_before_a_split() {
        let attempt = |splits| {
            let problem = Problem::new(StatusCode::PRECONDITION_FAILED, "any", "title", "detail");
            let problem = problem.with_new_partitions(splits);
            problem.after_earlier_attempts(EarlierSender::Intermediary).attempt
        };
        assert_eq!(attempt(Vec::new()), Some(AttemptEffect::NotApplied));
        assert_eq!(attempt(vec![NewPartition { partition: 2, count: 2, http: Vec::new() }]), None);
    }

    #[test]
    fn named_error_keeps_its_exact_fields() {
        let json = |payload| {
            let problem = Problem::invalid("no").module_error(4, payload);
            serde_json::to_string(&problem).expect("a problem has JSON")
        };
        let named =
            r#"{"error":"too-much","message":"no","fields":{"most":100000000000000000001}}"#;
        let end = r#""code":4,"error":"too-much","fields":{"most":100000000000000000001}}"#;
        assert!(json(named).ends_with(end), "{}", json(named));
        for other in ["text", r#"["too-much",{}]"#, r#"{"error":"too-much","mess"#] {
            assert!(json(other).ends_with(r#""code":4}"#), "{other}");
        }
    }
}
