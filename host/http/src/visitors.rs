//! Visitors: people who have not signed in. They can send only the queries that the module's schema marks as public
//! (docs/build/users.md).
//!
//! Anybody on the internet can be a visitor, so visitors must not be able to slow down clients and users. All visitors
//! of a node share one small budget of requests, streams and threads. The node that receives a query also runs it, and
//! asks the leader only to confirm that the node's data is up to date.
//!
//! A query that is not public is called *closed*. The node refuses it before the module sees it, even before the module
//! converts its JSON to a payload, because the errors of that conversion would reveal which closed queries exist.

use std::sync::Arc;

use quorate_client::sessionless::NodeAnswer;
use quorate_core::module::ModuleHash;
use quorate_core::state::StateView;
use quorate_gateway::module_queries::Asker;
use quorate_protocol::v2::Consistency;
use quorate_schema::function_name;
use quorate_storage::state::AppliedView;
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};

use crate::api::Api;
use crate::cluster::Cluster;
use crate::limits::{ApiLimits, StreamPermit};
use crate::payloads::{Encoded, RequestError, RequestJson};
use crate::problem::Problem;
use crate::query_threads::QueryThreads;
use crate::room::CallRoom;
use crate::trace::Trace;

/// The token with which a request asks to be treated as a visitor. Sending no token is not always enough, because a
/// node without authentication treats such a request as a client's.
pub(crate) const TOKEN: &str = "visitor";
pub(crate) const BODY_BYTES_MAX: usize = 16 << 10;
/// Visitors count as one caller, so they get three of these threads, and two for one function.
const THREAD_POOL: usize = 4;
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
    threads: QueryThreads,
    /// Has one permit, so that the answers for visitors take at most one of the node's threads for conversions to JSON.
    pub(crate) conversions: Semaphore,
    /// Held while the module converts the JSON of a visitor to a payload.
    encoding: Mutex<()>,
    /// Held while a visitor waits in line for room for a large answer, so that all visitors get the turns of one reader.
    pub(crate) waiting_for_room: Mutex<()>,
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
            threads: QueryThreads::new(THREAD_POOL),
            conversions: Semaphore::new(1),
            encoding: Mutex::new(()),
            waiting_for_room: Mutex::new(()),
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
        let module = active_module(cluster, view)?;
        let lock = self.encoding.lock().await;
        let schema = cluster.schema_of(view, module).await?;
        let name = function_name(json);
        let is_public = schema.is_some_and(|schema| schema.is_public(name.as_deref()));
        if !is_public {
            return Err(RequestError::Refused(closed()));
        }
        Ok(lock)
    }

    /// Runs a query on this node, and returns the answer in the same form as one from the leader. Unless the query
    /// accepts stale data, first waits until the node is up to date.
    pub(crate) async fn query(
        &self,
        api: &Api,
        trace: &Trace,
        request: &RequestJson,
        consistency: Consistency,
        room: &mut CallRoom<'_>,
    ) -> Result<NodeAnswer, RequestError> {
        let cluster = &api.started().map_err(RequestError::Refused)?.cluster;
        if consistency != Consistency::Stale {
            if let Some(reason) = cluster.lost_majority() {
                return Err(RequestError::NotNow(reason));
            }
            api.wait_until_up_to_date().await.map_err(RequestError::Refused)?;
        }
        loop {
            // Let the active module convert the JSON to a payload. For a visitor, `encode` calls `admit` first.
            let Encoded { module, payload } = cluster.encode(request).await?;
            let function = cluster.queries.function_of(&cluster.state, module, &payload).await;
            let thread_permit =
                self.threads.wait_for_thread_and_room(&Asker::Visitor, function, room).await?;
            let view = cluster.state.view();
            // Start again if a different module has become active. It may have closed the query, or may not know about
            // visitors at all.
            if active_module(cluster, &view)? != module {
                continue;
            }
            let index = view.applied_index();
            let view: Arc<dyn StateView> = view;
            let queries = cluster.queries.clone();
            let time_us = cluster.apply_status.time().now_us(&cluster.driver);
            let request = trace.of_query();
            let run = move || {
                // The thread keeps the permit, even if the request is cancelled.
                let _thread_permit = thread_permit;
                queries.over(&view, index, time_us).answer(request, &Asker::Visitor, &payload)
            };
            let outcome = cluster.driver.blocking(run).await;
            room.received(&outcome);
            return Ok(NodeAnswer { index, outcome });
        }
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

fn active_module(cluster: &Cluster, view: &AppliedView) -> Result<ModuleHash, RequestError> {
    let active = cluster.converter.active_module(view).map_err(not_now)?;
    Ok(active.module.hash)
}

fn not_now(error: impl ToString) -> RequestError {
    RequestError::NotNow(error.to_string())
}
