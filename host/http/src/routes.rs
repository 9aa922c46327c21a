//! The paths of the API, and the checks that all requests pass.
//!
//! This is a `match` and not a router, because the layers and extractors of a router cost more than the rest of a call.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{HttpOutcome, HttpRoute, Slug, observe};
use tokio::sync::OwnedSemaphorePermit;

use crate::api::{Api, ApiClient, ApiOptions, CLIENTS_UNKNOWN};
use crate::place::PLACE_HEADER;
use crate::problem::{Applied, EarlierSender, Problem};
use crate::sender::Sender;
use crate::server::{Handler, Place, REQUEST_TIME_MAX};
use crate::users::Use;
use crate::{batch, calls, cors, live, schema, sequences, streams, visitors};

/// Replaces the rest of a request's time when the node stops. The server waits a little longer.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_millis(2500);
/// Time for which a refusal waits for the rest of its request.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);
/// JSON takes more bytes than the payload, which has at most 1 MiB.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;

/// Headers that keep proxies from holding back the parts of a response. nginx needs the second one. The others stop
/// the compression in Express and in Starlette.
pub(crate) const UNBUFFERED: [(&str, &str); 3] = [
    ("cache-control", "no-cache, no-transform"),
    ("x-accel-buffering", "no"),
    ("content-encoding", "identity"),
];

/// A request that has passed the checks.
pub(crate) struct ApiRequest<'a> {
    pub(crate) sender: &'a Sender,
    /// The name of a command or query in the path, if it has one.
    pub(crate) name: Option<&'a str>,
    /// The part of the URL after `?`.
    pub(crate) params: Option<&'a str>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Call,
    Query,
    Calls,
    Live,
    Stream,
    Ack,
    Close,
    Schema,
    OpenApi,
}

impl Route {
    /// Also returns the name of a command or query in the path, still percent-encoded.
    pub(crate) fn of(path: &str) -> Option<(Self, Option<&str>)> {
        if path == "/openapi.json" {
            return Some((Self::OpenApi, None));
        }
        let mut segments = path.strip_prefix("/v1/")?.split('/');
        let (first, name) = (segments.next()?, segments.next());
        let route = match (first, name) {
            (_, Some("")) => return None,
            ("call", _) => Self::Call,
            ("query", _) => Self::Query,
            ("calls", None) => Self::Calls,
            ("live", _) => Self::Live,
            ("stream", _) => Self::Stream,
            ("ack", None) => Self::Ack,
            ("close", None) => Self::Close,
            ("schema", None) => Self::Schema,
            _ => return None,
        };
        segments.next().is_none().then_some((route, name))
    }

    fn is_open_to_users(self) -> bool {
        match self {
            Self::Call | Self::Query | Self::Calls | Self::Live => true,
            Self::Stream | Self::Ack | Self::Close | Self::Schema | Self::OpenApi => false,
        }
    }

    fn is_open_to_visitors(self) -> bool {
        matches!(self, Self::Query | Self::Calls | Self::Live)
    }

    /// Returns the value of the header `Allow`.
    fn methods(self) -> &'static str {
        if matches!(self, Self::Schema | Self::OpenApi) { "GET,HEAD" } else { "POST" }
    }
}

/// Returns the part of the path after `/v1/`, if it names a route that has metrics of its own.
pub(crate) fn metrics_label(path: &str) -> &'static str {
    let name = path.strip_prefix("/v1/").and_then(|path| path.split('/').next());
    let routes = ["call", "query", "calls", "live", "stream", "ack", "close"];
    routes.into_iter().find(|route| Some(*route) == name).unwrap_or("other")
}

impl<Peer: Sync> Handler<Peer> for Arc<Api> {
    async fn handle(&self, request: Request<Incoming>, _: &Peer, place: &Place) -> Response {
        let (head, body) = request.into_parts();
        let mut body = Body::new(body).into_data_stream();
        let (route, began) = (metrics_label(head.uri.path()), self.driver.now());
        let mut response = check_sender(self, &head, &mut body, place).await;
        if !response.status().is_success() {
            Box::pin(discard_body(self, body)).await;
        }
        consider_earlier_attempts(route, &head, &mut response);
        if matches!(route, "call" | "calls") && self.has_sequences() {
            response.headers_mut().insert(sequences::OFFER_HEADER, HeaderValue::from_static("1"));
        }
        count_request(self, route, response.status(), began);
        response
    }
}

pub(crate) fn count_request(api: &Api, route: &'static str, status: StatusCode, began: Instant) {
    let (metrics, route, status) = (api.metrics(), Slug(route), status.as_u16());
    metrics.http_requests.get_or_create(&HttpOutcome { route, status }).inc();
    let elapsed = api.driver.now().saturating_duration_since(began);
    observe(&metrics.http_request_duration.get_or_create(&HttpRoute { route }), elapsed);
}

/// Corrects `applied` in the problem of a request that may be a repeat.
fn consider_earlier_attempts(route: &str, head: &Parts, response: &mut Response) {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else { return };
    let sender = EarlierSender::of(&head.headers);
    let may_be_wrong = match route {
        "call" => head.headers.contains_key(calls::KEY_HEADER),
        "calls" => sender == EarlierSender::Intermediary && problem.is_passing(),
        _ => false,
    };
    if may_be_wrong {
        let problem = problem.after_earlier_attempts(sender);
        *response.body_mut() = problem.into_response().into_body();
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
}

/// Returns the bearer token of a request.
fn token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| String::from_utf8_lossy(token.trim_ascii()))
}

/// Refuses senders with a wrong token, and web pages except those that the operator has allowed. Limits the time of
/// all other requests.
async fn check_sender(
    api: &Arc<Api>,
    head: &Parts,
    body: &mut BodyDataStream,
    place: &Place,
) -> Response {
    let ApiOptions { own_name, origins, clients, users, .. } = &api.options;
    let token = token(&head.headers);
    let token = token.as_deref();
    let caller = clients(token);
    let is_test_user = token.is_some_and(|token| api.users.is_for_tests(token));
    let has_visitor_token = token == Some(visitors::TOKEN);
    let is_visitor =
        users.accepts_visitors && (has_visitor_token || (token.is_none() && caller.is_err()));
    // Without keys, a node accepts every token. And every page knows those of test users. Visitors need no secret.
    let has_own_token = (token.is_some() || is_visitor) && caller != Ok(None) && !is_test_user;
    if let Err(problem) = cors::check_page(&head.headers, has_own_token, own_name, origins) {
        return problem.into_response();
    }
    let origin = head.headers.get(header::ORIGIN);
    let mut response = if origin.is_some() && head.method == Method::OPTIONS {
        cors::preflight()
    } else {
        let sender = match (token, caller) {
            _ if is_visitor => Ok(Sender::Visitor(Arc::clone(&api.visitors))),
            _ if has_visitor_token => Err(Problem::unauthorized(
                "this node accepts no visitors; see `http.visitors` in its configuration",
            )),
            (_, Err(CLIENTS_UNKNOWN)) => Err(calls::unavailable(CLIENTS_UNKNOWN)),
            (Some(_), Err(_)) if api.lacks_cluster() => Err(calls::unavailable(CLIENTS_UNKNOWN)),
            (Some(token), caller)
                if is_test_user || (caller.is_err() && api.users.has_provider()) =>
            {
                Box::pin(identify_user(api, token)).await
            }
            (_, Ok(caller)) => {
                Ok(Sender::Client(ApiClient { caller, token: token.map(str::to_owned) }))
            }
            (_, Err(reason)) => Err(Problem::unauthorized(reason)),
        };
        match sender {
            Ok(sender) => {
                let response = tokio::select! {
                    biased;
                    response = route(api, &sender, head, body, place) => response,
                    () = api.after(REQUEST_TIME_MAX, STOP_TIME_MAX) => Err(took_too_long()),
                };
                response.map_err(|problem| sender.visible(problem)).into_response()
            }
            Err(problem) => problem.into_response(),
        }
    };
    if token.is_some() && !has_visitor_token && response.status() == StatusCode::UNAUTHORIZED {
        // Libraries renew their token at this error (RFC 6750, section 3.1).
        let challenge = HeaderValue::from_static(r#"Bearer error="invalid_token""#);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    if let Some(origin) = origin {
        cors::allow(origin.clone(), &mut response);
    }
    response
}

async fn identify_user(api: &Api, token: &str) -> Result<Sender, Problem> {
    let user = api.users.identify(token).await?;
    if !api.started()?.cluster.supports_users() {
        return Err(calls::unavailable(
            "users need a newer release on some nodes, or the cluster is starting",
        ));
    }
    Ok(Sender::User(user))
}

fn took_too_long() -> Problem {
    let (status, title) = (StatusCode::GATEWAY_TIMEOUT, "the request took too long");
    let detail = "if it was a command, it may have been applied";
    Problem::new(status, "timeout", title, detail).applied(Applied::Unknown)
}

/// Passes a request to the handler of its path.
async fn route(
    api: &Arc<Api>,
    sender: &Sender,
    head: &Parts,
    body: &mut BodyDataStream,
    place: &Place,
) -> Result<Response, Problem> {
    let quotas = &api.users.quotas;
    let of_user = sender.user().map(|user| quotas.take(user, Use::Request)).transpose()?;
    let of_visitor = sender.visitors().map(|visitors| visitors.take_request(api)).transpose()?;
    let bytes_max = match sender {
        Sender::Client(_) => BODY_BYTES_MAX,
        Sender::User(_) => quotas.limits.body_bytes,
        Sender::Visitor(_) => visitors::BODY_BYTES_MAX,
    };
    let (body, memory) = receive_body(api, body, bytes_max).await?;
    // Only now, because a client that holds its body back is silent. Also, closing a connection with unread bytes can
    // destroy the response.
    if !place.begin_request() {
        let detail = format!("this node has {} busy connections already", api.limits().busy());
        let title = "the node has too many connections";
        return Err(api.refuse_at_limit("too-many-connections", title, &detail));
    }
    let (route, name) = Route::of(head.uri.path()).ok_or_else(|| {
        let paths = "the paths are /v1/call, /v1/query, /v1/calls, /v1/live, /v1/stream, /v1/ack, \
                     /v1/close, /v1/schema and /openapi.json";
        Problem::new(StatusCode::NOT_FOUND, "not-found", "no such path", paths)
    })?;
    let is_open =
        if of_visitor.is_some() { route.is_open_to_visitors() } else { route.is_open_to_users() };
    if !is_open || head.headers.contains_key(calls::SESSION_HEADER) {
        sender.client()?;
    }
    if !route.methods().split(',').any(|method| head.method == method) {
        let title = "the path does not accept this method";
        let detail = "use POST, or GET for /v1/schema and /openapi.json";
        let problem =
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", title, detail);
        return Ok(([(header::ALLOW, route.methods())], problem).into_response());
    }
    let name = decoded_name(name)?;
    let (name, params, headers) = (name.as_deref(), head.uri.query(), &head.headers);
    let request = &ApiRequest { sender, name, params, headers, body: &body };
    if matches!(route, Route::Live | Route::Stream | Route::Close)
        && let Some(problem) = api.started()?.cluster.lost_majority()
    {
        return Err(api.gave_up(&problem));
    }
    if let Some(expected) = headers.get(PLACE_HEADER) {
        Box::pin(crate::place::check(api, expected)).await?;
    }
    let reserved = (memory, of_user, of_visitor);
    let respond = |answer, reserved| Ok(calls::response(&api.started()?.cluster, answer, reserved));
    // Other handlers than these two are boxed, because the largest one decides the size of this future.
    match route {
        Route::Call => respond(calls::call(api, request, None).await?, reserved),
        Route::Query => respond(calls::query(api, request).await?, reserved),
        Route::Calls => Box::pin(batch::run(api, request, reserved)).await,
        Route::Live => Box::pin(live::open(Arc::clone(api), request)).await,
        Route::Stream => Box::pin(streams::open(Arc::clone(api), request)).await,
        Route::Ack => Ok(streams::acknowledge(api, request.body)?.into_response()),
        Route::Close => Ok(Box::pin(streams::close(api, request)).await?.into_response()),
        Route::Schema => Ok(Box::pin(schema::schema(api)).await?.into_response()),
        Route::OpenApi => Ok(Box::pin(schema::openapi(api)).await?.into_response()),
    }
}

pub(crate) fn decoded_name(name: Option<&str>) -> Result<Option<Cow<'_, str>>, Problem> {
    let name = name.map(|name| percent_decode_str(name).decode_utf8()).transpose();
    name.map_err(|_| Problem::invalid("the name in the path is not UTF-8"))
}

/// Receives the body of a request, and reserves its memory. Fails if the bodies of all requests need too much.
async fn receive_body(
    api: &Api,
    frames: &mut BodyDataStream,
    bytes_max: usize,
) -> Result<(Vec<u8>, Option<OwnedSemaphorePermit>), Problem> {
    let (mut body, mut reserved) = (Vec::new(), None::<OwnedSemaphorePermit>);
    while let Some(frame) = frames.next().await {
        let frame: Bytes = frame.map_err(Problem::invalid)?;
        if body.len() + frame.len() > bytes_max {
            return Err(calls::too_large(format!("at most {bytes_max} bytes are allowed")));
        }
        let bytes = Arc::clone(&api.body_bytes)
            .try_acquire_many_owned(frame.len() as u32)
            .map_err(|_| {
                let detail = "other requests need the memory";
                api.note_limit("too-many-bytes", detail);
                calls::unavailable(detail)
            })?;
        match &mut reserved {
            Some(reserved) => reserved.merge(bytes),
            None => reserved = Some(bytes),
        }
        body.extend_from_slice(&frame);
    }
    Ok((body, reserved))
}

/// Reads the rest of a refused request. After an earlier response, a proxy would close its connection to a client that
/// still sends.
async fn discard_body(api: &Api, mut frames: BodyDataStream) {
    tokio::select! {
        biased;
        () = async { while let Some(Ok(_)) = frames.next().await {} } => {}
        () = api.after(DISCARD_TIME_MAX, Duration::ZERO) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_queries_and_streams_have_a_name() {
        assert_eq!(Route::of("/v1/call"), Some((Route::Call, None)));
        assert_eq!(Route::of("/v1/stream/a%2Fb"), Some((Route::Stream, Some("a%2Fb"))));
        for path in ["/", "/v1/", "/v1/call/", "/v1/call/a/", "/v1/call/a/b", "/v1/ack/a", "/call"]
        {
            assert_eq!(Route::of(path), None, "{path}");
        }
    }
}
