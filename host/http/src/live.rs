//! `/v1/live`: the answers of queries as server-sent events, sent again whenever they change
//! (docs/call/live-queries.md).
//!
//! The gateway runs the queries ([`quorate_gateway::live_queries`]). This file opens a stream. It first takes
//! *permits*, which count the stream and its queries against the limits of the node and of the user. Then it waits
//! until this node is up to date, and subscribes. `live/queries.rs` reads and encodes the queries of the request, and
//! `live/stream.rs` turns their answers into events. `live/feed.rs` builds the stream of a feed on top of this.

pub(crate) mod feed;
mod queries;
mod stream;

use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use quorate_gateway::live_queries::{Reservation, Share};
use quorate_network::server::Detached;
use tokio::sync::OwnedSemaphorePermit;

use self::queries::{read_queries, subscribe};
use self::stream::LiveStream;
use crate::api::Api;
use crate::cluster::Cluster;
use crate::limits::StreamPermit;
use crate::place::{NamedPlace, SPLITTING};
use crate::problem::Problem;
use crate::routes::{ApiRequest, UNBUFFERED};
use crate::sender::Sender;
use crate::users::{Use, UserPermit};

const EVENT_STREAM: &str = "text/event-stream";

/// A live stream counts against all its limits until this is dropped.
struct LivePermits {
    _of_user: Option<UserPermit>,
    _of_stream: StreamPermit,
    /// One permit for each query.
    _of_queries: OwnedSemaphorePermit,
}

/// Serves a request for `/v1/live`. The body of the response is the stream.
pub(crate) async fn open(api: Arc<Api>, request: &ApiRequest<'_>) -> Result<Response, Problem> {
    Ok(event_response(open_stream(api, request).await?.into_body()))
}

async fn open_stream(api: Arc<Api>, request: &ApiRequest<'_>) -> Result<LiveStream, Problem> {
    let ApiRequest { sender, name, params, body, .. } = *request;
    sender.require(|caller| caller.may_query)?;
    // Fail at once if the node is still starting.
    api.started()?;
    if let Some(params) = params.filter(|params| !params.is_empty()) {
        return Err(Problem::invalid(format!(
            "`?{params}` is unknown; live queries have no options"
        )));
    }
    let queries = read_queries(sender, name, body, request.place)?;
    let permits = take_permits(&api, sender, queries.len())?;
    // The *share* is the sender's budget of memory and CPU time. All streams of a user must get the same share, which
    // is kept in the user's entry in `quotas`. This comes after `take_permits`, because the entry of a user without a
    // permit may be removed.
    let share = match sender {
        Sender::Client(_) => Share::of_client(api.driver.now()),
        Sender::User(user) => api.users.quotas.live_share(user),
        Sender::Visitor(_) => Share::of_visitor(api.driver.now()),
    };
    // The queries are in memory twice: the stream keeps their JSON, and the gateway keeps their payloads.
    let query_bytes = 2 * body.len();
    let memory = reserve_memory(&api, &share, query_bytes, queries.len())?;
    api.wait_until_up_to_date().await?;
    check_splits(&api.started()?.cluster, request.place)?;
    let subscribed = subscribe(&api, sender, &request.trace.id, &share, &queries).await?;
    // If the only query is in the path, its refusal is the response. Otherwise refusals are part of the first event.
    let is_query_in_path = name.is_some();
    if is_query_in_path && let Some(refusal) = subscribed.refusals.first() {
        return Err(refusal.problem.clone());
    }
    Ok(LiveStream::new(api, request, share, queries, subscribed, permits, memory))
}

fn event_response(events: Body) -> Response {
    let content_type = [(header::CONTENT_TYPE, EVENT_STREAM)];
    let mut response = (content_type, UNBUFFERED, events).into_response();
    // The server then writes the stream without hyper, whose buffers would be most of the memory of an idle stream.
    response.extensions_mut().insert(Detached);
    response
}

/// Fails if the partition that the request expects (its *place*) has been split, or if this cluster is a new partition
/// that still lacks data.
fn check_splits(cluster: &Cluster, place: NamedPlace) -> Result<(), Problem> {
    place.check_not_split(cluster)?;
    if cluster.apply_status.splits().lacks_data() {
        return Err(Problem::unavailable(SPLITTING));
    }
    Ok(())
}

fn take_permits(api: &Api, sender: &Sender, query_count: usize) -> Result<LivePermits, Problem> {
    let of_user = match sender.user() {
        Some(user) => Some(api.users.quotas.take(user, Use::Stream)?),
        None => None,
    };
    let of_stream = match sender.visitors() {
        Some(visitors) => visitors.take_stream(api)?,
        None => api.started()?.streams.take_permit(api)?,
    };
    let of_queries = match sender.visitors() {
        Some(visitors) => visitors.take_live_queries(api, query_count)?,
        None => take_query_permits(api, sender, query_count)?,
    };
    Ok(LivePermits { _of_user: of_user, _of_stream: of_stream, _of_queries: of_queries })
}

/// Takes a permit for each query of a client or user. Users must leave an eighth of all permits to clients.
fn take_query_permits(
    api: &Api,
    sender: &Sender,
    count: usize,
) -> Result<OwnedSemaphorePermit, Problem> {
    let semaphore = &api.started()?.live_query_permits;
    let limit = api.options.live_queries_max;
    let must_remain = if sender.user().is_some() { limit / 8 } else { 0 };
    // If too few would remain, `permits` is dropped, which gives them back.
    if let Ok(permits) = Arc::clone(semaphore).try_acquire_many_owned(count as u32)
        && semaphore.available_permits() >= must_remain
    {
        return Ok(permits);
    }
    Err(too_many(api, &format!("this node serves at most {limit}; see `http.live-queries-max`")))
}

fn reserve_memory(
    api: &Api,
    share: &Share,
    bytes: usize,
    query_count: usize,
) -> Result<Reservation, Problem> {
    let live_queries = &api.started()?.cluster.live_queries;
    live_queries.reserve(share, bytes, query_count).ok_or_else(|| no_memory(api))
}

fn no_memory(api: &Api) -> Problem {
    too_many(api, "their queries and unsent answers need too much memory")
}

fn too_many(api: &Api, detail: &str) -> Problem {
    api.refuse_at_limit("too-many-live-queries", "the node has too many live queries", detail)
}
