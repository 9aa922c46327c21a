//! The response to one request of the console's page.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use hyper::{Response, StatusCode};

pub(super) const JSON: &str = "application/json";

pub(super) struct Answer {
    status: StatusCode,
    content_type: &'static str,
    body: Bytes,
}

impl Answer {
    pub(super) fn ok(content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self { status: StatusCode::OK, content_type, body: body.into() }
    }

    pub(super) fn json(value: &serde_json::Value) -> Self {
        Self::ok(JSON, value.to_string())
    }

    /// `json` has the form of the admin API's errors.
    pub(super) fn error(status: StatusCode, json: String) -> Self {
        Self { status, content_type: JSON, body: json.into() }
    }

    pub(super) fn into_response(self) -> Response<Full<Bytes>> {
        Response::builder()
            .status(self.status)
            .header(CONTENT_TYPE, self.content_type)
            .header(CACHE_CONTROL, "no-store")
            .header(CONTENT_SECURITY_POLICY, "default-src 'self'")
            .body(Full::new(self.body))
            .expect("the headers are valid")
    }
}
