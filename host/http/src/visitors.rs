//! Visitors: people who have not signed in. They can send only the queries that the module's schema marks as public
//! (docs/build/users.md).
//!
//! Anybody on the internet can be a visitor, so visitors must not be able to slow down clients and users. All visitors
//! of a node share one small budget of requests, streams and threads.
//!
//! A query that is not public is called *closed*. The node refuses it before the module sees it, even before the module
//! converts its JSON to a payload, because the errors of that conversion would reveal which closed queries exist.

use std::sync::Arc;

use quorate_schema::function_name;
use quorate_storage::state::AppliedView;
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};

use crate::api::Api;
use crate::cluster::Cluster;
use crate::limits::{ApiLimits, StreamPermit};
use crate::payloads::RequestError;
use crate::problem::Problem;

/// The token with which a request asks to be treated as a visitor. Sending no token is not always enough, because a
/// node without authentication treats such a request as a client's.
pub(crate) const TOKEN: &str = "visitor";
pub(crate) const BODY_BYTES_MAX: usize = 16 << 10;
/// Sizes the pool of live queries that all visitors share: a limit of 100 streams gives a pool of 400. A single stream
/// may take more than four of them.
const QUERIES_PER_STREAM: usize = 4;
const TOO_MANY_LIVE_QUERIES: &str =
    "visitors have too many live queries; see `http.visitor-streams-max`";

/// The budget that all visitors of a node share.
#[derive(Debug)]
pub(crate) struct Visitors {
    requests: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    live_queries: Arc<Semaphore>,
    /// Has one permit, so that the answers for visitors take at most one of the node's threads for conversions to JSON.
    pub(crate) conversions: Semaphore,
    /// Held while the module converts the JSON of a visitor to a payload.
    encoding: Mutex<()>,
}

/// Refuses a visitor. The problem is always the same, so it does not reveal whether a closed query or route exists.
pub(crate) fn closed() -> Problem {
    Problem::unauthorized(
        "visitors can send only public queries; sign in, or send a client's token",
    )
}

impl Visitors {
    pub(crate) fn new(limits: ApiLimits) -> Self {
        let semaphore = |count| Arc::new(Semaphore::new(count));
        Self {
            requests: semaphore(limits.visitor_calls),
            streams: semaphore(limits.visitor_streams),
            live_queries: semaphore(limits.visitor_streams * QUERIES_PER_STREAM),
            conversions: Semaphore::new(1),
            encoding: Mutex::new(()),
        }
    }

    pub(crate) fn take_request(&self, api: &Api) -> Result<OwnedSemaphorePermit, Problem> {
        take(api, &self.requests, 1, "visitors have too many running requests")
    }

    pub(crate) fn take_stream(&self, api: &Api) -> Result<StreamPermit, Problem> {
        let permit = take(api, &self.streams, 1, TOO_MANY_LIVE_QUERIES)?;
        Ok(StreamPermit::new(permit, &api.metrics().http_streams))
    }

    pub(crate) fn take_live_queries(
        &self,
        api: &Api,
        count: usize,
    ) -> Result<OwnedSemaphorePermit, Problem> {
        take(api, &self.live_queries, count, TOO_MANY_LIVE_QUERIES)
    }

    /// Fails unless the schema of the module in `view` marks the query in `json` as public. So the module never sees
    /// any other query of a visitor, which a module that was written only for users could take for a user's query.
    ///
    /// Returns a lock. Hold it while the module converts `json` to a payload, so that only one
    /// such conversion runs at a time for all visitors.
    pub(crate) async fn admit(
        &self,
        cluster: &Cluster,
        view: &Arc<AppliedView>,
        json: &str,
    ) -> Result<MutexGuard<'_, ()>, RequestError> {
        let active = cluster.converter.active_module(view);
        let module = active.map_err(|error| RequestError::NotNow(error.to_string()))?.module.hash;
        let lock = self.encoding.lock().await;
        let schema = cluster.schema_of(view, module).await?;
        let name = function_name(json);
        let is_public = schema.is_some_and(|schema| schema.is_public(name.as_deref()));
        if !is_public {
            return Err(RequestError::Refused(closed()));
        }
        Ok(lock)
    }
}

/// Takes `count` permits without waiting. `detail` explains a refusal.
fn take(
    api: &Api,
    semaphore: &Arc<Semaphore>,
    count: usize,
    detail: &str,
) -> Result<OwnedSemaphorePermit, Problem> {
    let permits = Arc::clone(semaphore).try_acquire_many_owned(count as u32);
    permits.map_err(|_| {
        api.refuse_at_limit("too-many-visitors", "the node has too many visitors", detail)
    })
}
