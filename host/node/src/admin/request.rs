//! Reads the parameters and bodies of requests. An invalid one becomes an [`HttpError`] in JSON.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::error::HttpError;

/// Longest JSON body in bytes. It has room for a module's payload of 1 MiB, written in hexadecimal or as JSON.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;

/// Parameters after the `?` of a path.
pub(super) struct Params<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        let params = Query::try_from_uri(&parts.uri);
        let Query(params) = params.map_err(|error| HttpError::invalid(error.body_text()))?;
        Ok(Self(params))
    }
}

/// The parameter `?stale=true` of the requests that read data.
#[derive(Deserialize)]
pub(super) struct Freshness {
    /// Accepts the data that the node has, without asking a majority.
    #[serde(default)]
    pub(super) stale: bool,
}

/// A JSON body. An empty body counts as `{}`.
pub(super) struct JsonBody<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Self, HttpError> {
        let body = Bytes::from_request(request, state).await;
        let body = body.map_err(|error| HttpError::invalid(error.body_text()))?;
        let body = quorate_protocol::text::without_byte_order_mark(&body);
        let json: &[u8] = if body.is_empty() { b"{}" } else { body };
        serde_json::from_slice(json).map(Self).map_err(HttpError::invalid)
    }
}

/// Checks the `limit` of a request for a page. The default is `max`.
pub(super) fn page_limit(limit: Option<usize>, max: usize) -> Result<usize, HttpError> {
    let limit = Some(limit.unwrap_or(max)).filter(|limit| (1..=max).contains(limit));
    limit.ok_or_else(|| HttpError::invalid(format!("limit must be between 1 and {max}")))
}

/// Converts the `wait-ms` of a request: how long the node may take to answer.
pub(super) fn wait_time(milliseconds: u64) -> Duration {
    const WAIT_MAX: Duration = Duration::from_secs(30);
    Duration::from_millis(milliseconds).min(WAIT_MAX)
}
