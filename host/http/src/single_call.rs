//! `/v1/call` and `/v1/query`: a request with a single command or query. Its response is the JSON of the module.
//!
//! `routes.rs` uses this file to turn such a request into a [`Call`], and the answer into an HTTP response.

use std::borrow::Cow;

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use quorate_core::function::FunctionKind;

use crate::api::Api;
use crate::calls::{Answer, Call, CallKind, CommandOptions};
use crate::idempotency_key::key_in;
use crate::limits::RequestPermits;
use crate::problem::Problem;
use crate::room::RequestRoom;
use crate::routes::ApiRequest;
use crate::session_header::SESSION_HEADER;

/// The index of the log entry that the answer reflects.
const INDEX_HEADER: HeaderName = HeaderName::from_static("quorate-index");
/// The name and version of the active module.
const MODULE_HEADER: HeaderName = HeaderName::from_static("quorate-module");

impl<'a> ApiRequest<'a> {
    /// Reads a request for `/v1/call`.
    pub(crate) fn to_command(&self) -> Call<'a> {
        self.to_call(CallKind::Command(CommandOptions {
            key: key_in(self.headers),
            session: self.headers.get(SESSION_HEADER),
            // Only the commands of a batch can be ordered after one another.
            turn: None,
        }))
    }

    /// Reads a request for `/v1/query`.
    pub(crate) fn to_query(&self) -> Call<'a> {
        self.to_call(CallKind::Query { params: self.params })
    }

    fn to_call(&self, kind: CallKind<'a>) -> Call<'a> {
        Call {
            sender: self.sender,
            trace: self.trace,
            name: self.name.map(Cow::Borrowed),
            body: self.body,
            place: self.place,
            kind,
        }
    }
}

/// Runs the only call of a request, and returns the response.
pub(crate) async fn run(
    api: &Api,
    call: Call<'_>,
    room: &RequestRoom,
    permits: RequestPermits,
) -> Result<Response, Problem> {
    let kind = match call.kind {
        CallKind::Command(_) => FunctionKind::Command,
        CallKind::Query { .. } => FunctionKind::Query,
    };
    let mut room = room.for_call(api, kind, call.name.as_deref(), call.body);
    let Answer { index, mut json } = call.run(api, &mut room).await?;
    let cluster = &api.started()?.cluster;
    // End the body with a line break, for people who read it in a terminal. `push` alone would double the capacity.
    json.reserve_exact(1);
    json.push('\n');
    let body = room.into_unsent(Bytes::from_owner(UnsentJson { json, _permits: permits }));
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(INDEX_HEADER, index.into());
    if let Some(module) = cluster.module_name_and_version()
        && let Ok(module) = HeaderValue::try_from(module)
    {
        headers.insert(MODULE_HEADER, module);
    }
    Ok(response)
}

/// The body of a response. It holds the request's permits, so the request counts against the limits of running
/// requests until the body has been sent.
struct UnsentJson {
    json: String,
    _permits: RequestPermits,
}

impl AsRef<[u8]> for UnsentJson {
    fn as_ref(&self) -> &[u8] {
        self.json.as_bytes()
    }
}
