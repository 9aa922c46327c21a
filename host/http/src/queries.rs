//! Runs a query on this node, whether it leads or follows, and whoever has sent the query.
//!
//! 1. Wait until this node has applied the [read index](quorate_gateway::read_index). It then has the current data,
//!    module, rights, pauses and time. A *stale* query skips this step.
//! 2. Let the module encode the query.
//! 3. Wait until the reader has room for the answer (`room.rs`).
//! 4. [Take a turn](quorate_gateway::local_queries) on the threads of the gateway.
//!
//! A query waits for an election or a split, because all other nodes would too. It is refused as soon as a different
//! node would do better, with the status 503, at which clients move on.

use std::borrow::Cow;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::sessionless::NodeAnswer;
use quorate_gateway::local_queries::{LocalAnswer, LocalQuery};
use quorate_gateway::read_index::ConfirmedRead;
use quorate_protocol::v2::{Consistency, Outcome};
use quorate_runtime::drive::{Driver, Instant};
use tokio::time::timeout;

use crate::api::{Api, StartedApi};
use crate::backoff::{Backoff, STOP_TIME_MAX};
use crate::cluster::{Cluster, FAILED};
use crate::outcomes::{BUSY, NO_MODULE};
use crate::payloads::{Encoded, RequestError, RequestJson};
use crate::place::{NamedPlace, SPLITTING};
use crate::problem::Problem;
use crate::room::CallRoom;
use crate::sender::Sender;
use crate::trace::Trace;

/// Time for this node to apply the read index.
const LAG_TIME_MAX: Duration = Duration::from_millis(1500);
/// The wait for something that a healthy node has within milliseconds, on a node that may not be healthy.
const BRIEF_TIME: Duration = Duration::from_millis(200);
/// A node is *lagging* if it lacks more entries than this, or has missed [`LAG_TIME_MAX`] within [`LAG_MEMORY`].
const LAG_ENTRIES_MAX: u64 = 1000;
const LAG_MEMORY: Duration = Duration::from_secs(10);
/// For stale queries, a follower counts the time by itself for this long.
const TIME_AGE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Query<'a> {
    pub(crate) sender: &'a Sender,
    pub(crate) trace: &'a Trace,
    pub(crate) request: &'a RequestJson,
    pub(crate) place: NamedPlace,
    pub(crate) consistency: Consistency,
}

impl Query<'_> {
    /// Makes attempts until the query has an outcome, or the time is up. A stale query has only one.
    pub(crate) async fn run(
        &self,
        api: &Api,
        room: &mut CallRoom<'_>,
    ) -> Result<NodeAnswer, Problem> {
        let started = api.started()?;
        // The text of the error if the time runs out.
        let mut reason = Cow::Borrowed("this node or its leader is too busy to answer");
        let attempts = async {
            let mut backoff = Backoff::new(&started.cluster, self.place);
            loop {
                match self.attempt(started, room).await {
                    Err(RequestError::NotNow(why)) if self.consistency != Consistency::Stale => {
                        reason = Cow::Owned(why);
                    }
                    result => return result,
                }
                room.release();
                backoff.wait(Duration::ZERO).await?;
            }
        };
        tokio::select! {
            biased;
            result = attempts => result.map_err(|error| error.into_problem(api)),
            () = api.after(api.answer_time, STOP_TIME_MAX) => Err(api.gave_up(&reason)),
        }
    }

    async fn attempt(
        &self,
        started: &StartedApi,
        room: &mut CallRoom<'_>,
    ) -> Result<NodeAnswer, RequestError> {
        let cluster = &started.cluster;
        let mut arrived_at = cluster.driver.now();
        let mut read = if self.consistency == Consistency::Stale {
            refresh_time(cluster).await;
            None
        } else {
            Some(started.lag.catch_up(cluster).await?)
        };
        loop {
            let Encoded { module, payload } = cluster.encode(self.request).await?;
            let function = cluster.queries.function_of(&cluster.state, module, &payload).await;
            if room.is_needed() {
                // A query that waits for its reader is no work for this node, and must not delay the next round.
                drop(read.take());
                room.reserve().await.map_err(RequestError::Refused)?;
                // A slow reader does not make the function slow.
                arrived_at = cluster.driver.now();
            }
            let query = LocalQuery {
                asker: self.sender.asker(),
                key: self.sender.key(),
                module,
                function,
                payload,
                request: self.trace.id.clone(),
                traced: self.trace.traced_call(),
                arrived_at,
                reserved_bytes: room.reserved_bytes(),
            };
            match cluster.gateway.query(query).await.ok_or_else(|| use_another_node(FAILED))? {
                LocalAnswer::Outcome { index, outcome } => {
                    if let Some(reason) = obstacle_in(&outcome) {
                        return Err(RequestError::NotNow(reason.to_owned()));
                    }
                    room.received(&outcome);
                    return Ok(NodeAnswer { index, outcome });
                }
                LocalAnswer::NeedsRoom { bytes } => room.expect(bytes),
                LocalAnswer::ModuleChanged => {}
            }
        }
    }
}

/// Returns the reason if the module has not run, and may do so a moment later.
fn obstacle_in(outcome: &Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Migrating => Some(SPLITTING),
        Outcome::NoModule => Some(NO_MODULE),
        Outcome::Overloaded { .. } => Some(BUSY),
        Outcome::Unknown => Some(FAILED),
        _ => None,
    }
}

/// Tries to learn the time of the cluster, unless this node has done so lately.
async fn refresh_time(cluster: &Cluster) {
    let read_at = cluster.apply_status.time().read_at();
    if read_at.is_none_or(|at| cluster.driver.now() >= at + TIME_AGE_MAX) {
        // A stale query also runs without a leader.
        let _ = timeout(BRIEF_TIME, cluster.read_index.confirm()).await;
    }
}

fn use_another_node(reason: &str) -> RequestError {
    RequestError::Refused(Problem::unavailable(reason))
}

/// Decides how long a query waits for this node to apply the read index.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The last time at which a query has waited for [`LAG_TIME_MAX`] in vain.
    missed_at: Mutex<Option<Instant>>,
}

impl Lag {
    /// Waits until this node has applied every command that was acknowledged before the call.
    async fn catch_up<'a>(&self, cluster: &'a Cluster) -> Result<ConfirmedRead<'a>, RequestError> {
        cluster.check_not_failed().map_err(RequestError::Refused)?;
        if cluster.apply_status.consistency_checks().forbids_serving() {
            return Err(use_another_node("the data of this node may be wrong; use another node"));
        }
        let read = cluster.read_index.confirm().await.map_err(RequestError::NotNow)?;
        let is_lagging = read.lag() > LAG_ENTRIES_MAX || self.has_missed_lately(&cluster.driver);
        let time_max = if is_lagging { BRIEF_TIME } else { LAG_TIME_MAX };
        if timeout(time_max, read.applied()).await.is_ok() {
            return Ok(read);
        }
        if !is_lagging {
            *self.missed_at.lock() = Some(cluster.driver.now());
        }
        Err(use_another_node("this node is behind the leader; use another node"))
    }

    fn has_missed_lately(&self, driver: &Driver) -> bool {
        self.missed_at.lock().is_some_and(|at| driver.now() < at + LAG_MEMORY)
    }
}
