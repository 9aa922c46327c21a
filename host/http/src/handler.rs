//! The steps that every request of the API goes through, whatever its path:
//!
//! 1. Refuse web pages that the operator has not allowed, and answer the CORS preflight of the others.
//! 2. Identify the sender (`credentials.rs`).
//! 3. Take the permits that count the request against its sender's limits, and receive its body (`body.rs`).
//! 4. Run the code of its route (`routes.rs`). Steps 3 and 4 share a time limit.
//! 5. Complete the response, and count it in the metrics.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use quorate_network::server::{ConnectionPermit, Handler, REQUEST_TIME_MAX};

use crate::api::{Api, ApiOptions};
use crate::body::{discard_body, receive_body};
use crate::credentials::Credentials;
use crate::idempotency_key::KEY_HEADER;
use crate::limits::{RequestPermits, SenderPermit};
use crate::live::feed;
use crate::problem::{Applied, EarlierSender, Problem};
use crate::room::reader_of;
use crate::routes::{self, Route};
use crate::sender::Sender;
use crate::trace::{REQUEST_ID_HEADER, Trace};
use crate::users::Use;
use crate::{cors, sequences};

/// Once the node stops, a request has at most this much time left. The server waits a little longer.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_millis(2500);

#[derive(Clone)]
pub(crate) struct ApiHandler(pub(crate) Arc<Api>);

impl<Peer: Sync> Handler<Peer> for ApiHandler {
    async fn handle(
        &self,
        request: Request<Incoming>,
        _: &Peer,
        connection: &ConnectionPermit,
    ) -> Response {
        let api = &self.0;
        // `check_and_serve` runs steps 1 to 4, and the rest of this function is step 5.
        let (head, body) = request.into_parts();
        let mut body = Body::new(body).into_data_stream();
        let route = Route::named_by(head.uri.path());
        let trace = Trace::begin(api, &head, route);
        let mut response = check_and_serve(api, &head, &trace, &mut body, connection).await;
        // The sender of a refused request may still be sending the body. Read it to its end, because a proxy would
        // close its connection if the response came earlier.
        if !response.status().is_success() {
            Box::pin(discard_body(api, body)).await;
        }
        if let Some(span) = &trace.span {
            span.set_response(&response);
        }
        let status = response.status();
        // An error response carries its `Problem` as an extension.
        if let Some(problem) = response.extensions_mut().remove::<Problem>() {
            let problem =
                consider_earlier_attempts(route, &head.headers, problem).in_request(&trace.id);
            // An error of the module may be as large as an answer.
            let json = serde_json::to_vec(&problem).expect("a problem has JSON");
            if route == Some(Route::Feed) && feed::event_source_should_retry(&head, status) {
                feed::refuse_as_event(&mut response, &json);
            } else {
                *response.body_mut() = reader_of(api, connection).unsent(json.into()).into();
            }
            response.headers_mut().remove(header::CONTENT_LENGTH);
        }
        let id = HeaderValue::from_str(trace.id.as_str()).expect("an id is visible ASCII");
        response.headers_mut().insert(REQUEST_ID_HEADER, id);
        // Offer numbered commands (*sequences*), which run in order, to the client.
        if matches!(route, Some(Route::Call | Route::Calls)) {
            response.headers_mut().insert(sequences::OFFER_HEADER, HeaderValue::from_static("1"));
        }
        api.count_request(route, status, trace.began);
        response
    }
}

/// Runs steps 1 to 4, and adds the headers for authentication and CORS to the response.
async fn check_and_serve(
    api: &Arc<Api>,
    head: &Parts,
    trace: &Trace,
    body: &mut BodyDataStream,
    connection: &ConnectionPermit,
) -> Response {
    let ApiOptions { own_name, origins, .. } = &api.options;
    let credentials = Credentials::read(api, &head.headers);
    // Step 1. To stop DNS rebinding, this also checks the header `Host` against `own_name`. `has_own_token` skips that
    // check in two safe cases: the request needs a secret token, which no hostile page knows, or it comes from a
    // visitor, who sees only what is public.
    if let Err(problem) =
        cors::check_page(&head.headers, credentials.has_own_token(), own_name, origins)
    {
        return problem.into_response();
    }
    // True if a fresh token may help after a refusal. Read this now, because `identify` consumes the credentials.
    let has_renewable_token = credentials.has_renewable_token();
    let origin = head.headers.get(header::ORIGIN);
    let is_preflight = origin.is_some() && head.method == Method::OPTIONS;
    let mut response = if is_preflight {
        cors::preflight(&head.headers)
    } else {
        identify_and_serve(api, credentials, head, trace, body, connection).await
    };
    if has_renewable_token && response.status() == StatusCode::UNAUTHORIZED {
        ask_for_new_token(&mut response);
    }
    if let Some(origin) = origin {
        cors::allow(origin.clone(), &mut response);
    }
    response
}

/// Runs steps 2 to 4.
async fn identify_and_serve(
    api: &Arc<Api>,
    credentials: Credentials<'_>,
    head: &Parts,
    trace: &Trace,
    body: &mut BodyDataStream,
    connection: &ConnectionPermit,
) -> Response {
    let sender = match credentials.identify(api).await {
        Ok(sender) => sender,
        Err(problem) => {
            trace.log_failure(api, None, head.uri.path(), &problem);
            return problem.into_response();
        }
    };
    let result = tokio::select! {
        biased;
        result = admit_and_dispatch(api, &sender, head, trace, body, connection) => result,
        // The time is up after `REQUEST_TIME_MAX`, or sooner if the node stops.
        () = api.after(REQUEST_TIME_MAX, STOP_TIME_MAX) => Err(took_too_long()),
    };
    if let Err(problem) = &result {
        trace.log_failure(api, Some(&sender), head.uri.path(), problem);
    }
    // Users and visitors must not see internal details.
    result.map_err(|problem| sender.visible(problem)).into_response()
}

/// Adds the error that makes OAuth libraries renew their token (RFC 6750, section 3.1).
fn ask_for_new_token(response: &mut Response) {
    let challenge = HeaderValue::from_static(r#"Bearer error="invalid_token""#);
    response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
}

/// Receives the body, and passes the request to its route. Fails if the sender or the node is at a limit.
async fn admit_and_dispatch(
    api: &Arc<Api>,
    sender: &Sender,
    head: &Parts,
    trace: &Trace,
    body: &mut BodyDataStream,
    connection: &ConnectionPermit,
) -> Result<Response, Problem> {
    let mut permits = take_permits(api, sender)?;
    let body = receive_body(api, sender, body, &mut permits).await?;
    // `begin_request` marks the connection as busy, so that the server does not close it to make room for a new one.
    // Do this only after the body has arrived, for two reasons. A client must not be able to keep its connection by
    // holding the body back. And if the request is refused here, closing with unread bytes could destroy the response.
    if !connection.begin_request() {
        let title = "the node has too many connections";
        let detail = format!("this node has {} busy connections already", api.limits().busy());
        return Err(api.refuse_at_limit("too-many-connections", title, &detail));
    }
    routes::dispatch(api, sender, head, trace, &body, permits, reader_of(api, connection)).await
}

/// Counts a request among the running ones of its user, or of all visitors. Clients have no such limit.
fn take_permits(api: &Api, sender: &Sender) -> Result<RequestPermits, Problem> {
    let of_sender = match sender {
        Sender::Client(_) => SenderPermit::Client,
        Sender::User(user) => {
            SenderPermit::User { _permit: api.users.quotas.take(user, Use::Request)? }
        }
        Sender::Visitor(visitors) => SenderPermit::Visitor { _permit: visitors.take_request(api)? },
    };
    Ok(RequestPermits { body_memory: None, _of_sender: of_sender })
}

fn took_too_long() -> Problem {
    let title = "the request took too long";
    let detail = "if it was a command, it may have been applied";
    Problem::new(StatusCode::GATEWAY_TIMEOUT, "timeout", title, detail).applied(Applied::Unknown)
}

/// Corrects the field `applied` of an error response, which says whether the command has taken effect.
///
/// For example, a client sends a command, gets no response, and repeats it with the same idempotency key. This node
/// refuses the repeat. The first request may still have taken effect, so `applied` must be `unknown` instead of `no`.
fn consider_earlier_attempts(
    route: Option<Route>,
    headers: &HeaderMap,
    problem: Problem,
) -> Problem {
    let earlier_sender = EarlierSender::of(headers);
    let may_be_repeat = match route {
        Some(Route::Call) => headers.contains_key(KEY_HEADER),
        // This node has refused a whole batch of commands. A browser or proxy (an `Intermediary`) may have sent the
        // same batch before, without telling the client. If the reason for the refusal is transient, such as an
        // overload, that earlier request may have been accepted.
        Some(Route::Calls) => {
            earlier_sender == EarlierSender::Intermediary && problem.is_transient()
        }
        _ => false,
    };
    if may_be_repeat { problem.after_earlier_attempts(earlier_sender) } else { problem }
}
