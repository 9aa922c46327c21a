//! The paths of the API: who may use each, with which method, and which code serves it.
//!
//! A *client* is a program of the operator, a *user* is a person who has signed in, and a *visitor* is one who has not.
//! Dispatch is a `match` and not a router, because the layers and extractors of a router cost more than the rest of a
//! call.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use percent_encoding::percent_decode_str;
use quorate_gateway::answer_budget::Reader;

use crate::api::{Api, StartedApi};
use crate::limits::RequestPermits;
use crate::place::NamedPlace;
use crate::problem::Problem;
use crate::room::RequestRoom;
use crate::sender::Sender;
use crate::session_header::SESSION_HEADER;
use crate::trace::Trace;
use crate::{batch, live, schema, single_call, streams};

/// Headers that keep proxies from buffering a streamed response. `x-accel-buffering` is for nginx. The other two turn
/// off the compression in Express and in Starlette, which would buffer too.
pub(crate) const UNBUFFERED: [(&str, &str); 3] = [
    ("cache-control", "no-cache, no-transform"),
    ("x-accel-buffering", "no"),
    ("content-encoding", "identity"),
];

/// A request that has passed the checks of `handler.rs`.
pub(crate) struct ApiRequest<'a> {
    pub(crate) sender: &'a Sender,
    pub(crate) trace: &'a Trace,
    /// The name of a command or query in the path, if it has one.
    pub(crate) name: Option<&'a str>,
    /// The part of the URL after `?`.
    pub(crate) params: Option<&'a str>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a [u8],
    /// The partition that the sender expects this cluster to be, such as `2 of 4`.
    pub(crate) place: NamedPlace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// A single command.
    Call,
    Query,
    /// A batch of commands and queries.
    Calls,
    /// Live queries: their answers as server-sent events, whenever they change.
    Live,
    /// The events of a feed, as server-sent events.
    Feed,
    /// Opens a session, and streams the requests that the module sends to it.
    Stream,
    /// Acknowledges such requests.
    Ack,
    /// Closes the session of a stream.
    Close,
    /// Tells how long such a session certainly lasts.
    Deadline,
    Schema,
    OpenApi,
}

impl Route {
    /// Returns the route that a path begins with, even if the rest of the path is not valid.
    pub(crate) fn named_by(path: &str) -> Option<Self> {
        if path == "/openapi.json" {
            return Some(Self::OpenApi);
        }
        match path.strip_prefix("/v1/")?.split('/').next()? {
            "call" => Some(Self::Call),
            "query" => Some(Self::Query),
            "calls" => Some(Self::Calls),
            "live" => Some(Self::Live),
            "feed" => Some(Self::Feed),
            "stream" => Some(Self::Stream),
            "ack" => Some(Self::Ack),
            "close" => Some(Self::Close),
            "deadline" => Some(Self::Deadline),
            "schema" => Some(Self::Schema),
            _ => None,
        }
    }

    /// Returns true if the path may end with the name of a command or query.
    fn takes_name(self) -> bool {
        matches!(self, Self::Call | Self::Query | Self::Live | Self::Feed | Self::Stream)
    }

    fn is_open_to_users(self) -> bool {
        match self {
            Self::Call | Self::Query | Self::Calls | Self::Live | Self::Feed => true,
            Self::Stream
            | Self::Ack
            | Self::Close
            | Self::Deadline
            | Self::Schema
            | Self::OpenApi => false,
        }
    }

    fn is_open_to_visitors(self) -> bool {
        matches!(self, Self::Query | Self::Calls | Self::Live | Self::Feed)
    }

    /// Returns true if the response depends on the module's data, of which a partition has only a part.
    fn uses_data(self) -> bool {
        matches!(
            self,
            Self::Call | Self::Query | Self::Calls | Self::Live | Self::Feed | Self::Stream
        )
    }

    /// Returns the value of the header `Allow`.
    fn methods(self) -> &'static str {
        match self {
            Self::Schema | Self::OpenApi => "GET,HEAD",
            Self::Feed => "GET,POST",
            _ => "POST",
        }
    }

    fn accepts(self, method: &Method) -> bool {
        self.methods().split(',').any(|accepted| accepted == method.as_str())
    }
}

/// Returns the value of the label `route` in the metrics. `None` stands for an unknown path.
pub(crate) fn metrics_label(route: Option<Route>) -> &'static str {
    match route {
        Some(Route::Call) => "call",
        Some(Route::Query) => "query",
        Some(Route::Calls) => "calls",
        Some(Route::Live) => "live",
        Some(Route::Feed) => "feed",
        Some(Route::Stream) => "stream",
        Some(Route::Ack) => "ack",
        Some(Route::Close) => "close",
        Some(Route::Deadline | Route::Schema | Route::OpenApi) | None => "other",
    }
}

/// A valid path, such as `/v1/call/add`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ApiPath<'a> {
    pub(crate) route: Route,
    /// The name of a command or query, still percent-encoded.
    name: Option<&'a str>,
}

impl<'a> ApiPath<'a> {
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let route = Route::named_by(path)?;
        // The name is all that follows the third slash.
        let name = path.splitn(4, '/').nth(3);
        if let Some(name) = name
            && (!route.takes_name() || name.is_empty() || name.contains('/'))
        {
            return None;
        }
        Some(Self { route, name })
    }

    pub(crate) fn decoded_name(&self) -> Result<Option<Cow<'a, str>>, Problem> {
        let Some(name) = self.name else { return Ok(None) };
        match percent_decode_str(name).decode_utf8() {
            Ok(name) => Ok(Some(name)),
            Err(_) => Err(Problem::invalid("the name in the path is not UTF-8")),
        }
    }
}

/// Checks a request against the rules of its route, and passes it to the code of that route.
pub(crate) async fn dispatch(
    api: &Arc<Api>,
    sender: &Sender,
    head: &Parts,
    trace: &Trace,
    body: &[u8],
    permits: RequestPermits,
    reader: Reader,
) -> Result<Response, Problem> {
    let path = ApiPath::parse(head.uri.path()).ok_or_else(no_such_path)?;
    let route = path.route;
    check_access(sender, route, &head.headers)?;
    if !route.accepts(&head.method) {
        return Ok(method_not_allowed(route));
    }
    if let Ok(StartedApi { cluster, .. }) = api.started() {
        cluster.check_not_failed()?;
        if let Some(reason) = &*cluster.old_members.borrow() {
            return Err(Problem::unavailable(reason));
        }
    }
    let name = path.decoded_name()?;
    let place = NamedPlace::read(&head.headers)?;
    let request = &ApiRequest {
        sender,
        trace,
        name: name.as_deref(),
        params: head.uri.query(),
        headers: &head.headers,
        body,
        place,
    };
    // If the cluster has lost its majority, these routes would wait for a leader in vain. Commands and queries need no
    // such check, because they notice it after their first attempt.
    if matches!(route, Route::Live | Route::Feed | Route::Stream | Route::Close)
        && let Some(reason) = api.started()?.cluster.lost_majority()
    {
        return Err(api.gave_up(&reason));
    }
    // The *place* is the partition that the sender expects. Naming none is wrong too, if the request uses data and the
    // cluster has been split. `seems_right` may fail just because this node lags, so the node catches up and checks
    // again before it refuses.
    let needs_right_place = place.expected.is_some() || route.uses_data();
    if needs_right_place && !place.seems_right(api) {
        Box::pin(place.check_after_catching_up(api)).await?;
    }
    let room = RequestRoom::new(reader, sender, trace.began);
    // All but single calls are boxed, because the largest branch decides the size of this future.
    match route {
        Route::Call => single_call::run(api, request.to_command(), &room, permits).await,
        Route::Query => single_call::run(api, request.to_query(), &room, permits).await,
        Route::Calls => Box::pin(batch::run(api, request, room, permits)).await,
        Route::Live => Box::pin(live::open(Arc::clone(api), request)).await,
        Route::Feed => Box::pin(live::feed::open(Arc::clone(api), request, room.reader)).await,
        Route::Stream => Box::pin(streams::open(Arc::clone(api), request, room.reader)).await,
        Route::Ack => Ok(streams::acknowledge(api, request.body)?.into_response()),
        Route::Close => Ok(Box::pin(streams::close(api, request)).await?.into_response()),
        Route::Deadline => Box::pin(streams::deadline(api, request)).await,
        Route::Schema => Ok(Box::pin(schema::schema(api)).await?.into_response()),
        Route::OpenApi => Ok(Box::pin(schema::openapi(api)).await?.into_response()),
    }
}

/// Fails if a user or visitor asks for a route that is closed to them, or names a session. Only clients have sessions.
fn check_access(sender: &Sender, route: Route, headers: &HeaderMap) -> Result<(), Problem> {
    let is_open = match sender {
        Sender::Client(_) => return Ok(()),
        Sender::User(_) => route.is_open_to_users(),
        Sender::Visitor(_) => route.is_open_to_visitors(),
    };
    if !is_open || headers.contains_key(SESSION_HEADER) {
        // The sender is not a client, so this always fails, with the error that suits a user or a visitor.
        sender.require_client()?;
    }
    Ok(())
}

fn no_such_path() -> Problem {
    let paths = "the paths are /v1/call, /v1/query, /v1/calls, /v1/live, /v1/feed, /v1/stream, \
                 /v1/ack, /v1/close, /v1/deadline, /v1/schema and /openapi.json";
    Problem::new(StatusCode::NOT_FOUND, "not-found", "no such path", paths)
}

fn method_not_allowed(route: Route) -> Response {
    let title = "the path does not accept this method";
    let detail = "use POST, or GET for /v1/feed, /v1/schema and /openapi.json";
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", title, detail);
    ([(header::ALLOW, route.methods())], problem).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_queries_and_streams_have_a_name() {
        assert_eq!(ApiPath::parse("/v1/call"), Some(ApiPath { route: Route::Call, name: None }));
        assert_eq!(
            ApiPath::parse("/v1/stream/a%2Fb"),
            Some(ApiPath { route: Route::Stream, name: Some("a%2Fb") })
        );
        for path in ["/", "/v1/", "/v1/call/", "/v1/call/a/", "/v1/call/a/b", "/v1/ack/a", "/call"]
        {
            assert_eq!(ApiPath::parse(path), None, "{path}");
        }
    }
}
