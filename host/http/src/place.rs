//! The header `Quorate-Place: 2 of 4`, in which a client says which partition of a service it expects this cluster to
//! be. That is the cluster's *place*. A client with a wrong list of partitions is refused. [`quorate_gateway::place`]
//! explains why that matters.
//!
//! A split changes the place while requests run. So the place of a request is checked three times: when the request
//! arrives, before each attempt to send it to the leader, and against the log entry of its answer.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, StatusCode};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::split::{self, Role};
use quorate_core::state::Fault;
use quorate_gateway::place::{self, PlaceRefusal};
use quorate_layout::calls::is_reserved;
use quorate_layout::place::ExpectedPlace;
use quorate_raft::machine::known_splits::KnownSplits;
use quorate_schema::function_name;
use quorate_storage::state::AppliedView;
use tokio::time::timeout;

use crate::api::{Api, CATCH_UP_TIME_MAX, CUT_OFF};
use crate::cluster::Cluster;
use crate::payloads::{RequestError, RequestJson};
use crate::problem::{NewPartition, Problem};

pub(crate) const PLACE_HEADER: HeaderName = HeaderName::from_static("quorate-place");
/// The reason why a request must wait for a split, or be repeated after it.
pub(crate) const SPLITTING: &str = "the service is being split";
/// A log index that includes every split which this node knows.
const NEWEST_INDEX: u64 = u64::MAX;

/// The place that a request names. Without the header, it names none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NamedPlace {
    pub(crate) expected: Option<ExpectedPlace>,
}

impl NamedPlace {
    pub(crate) fn read(headers: &HeaderMap) -> Result<Self, Problem> {
        let Some(header) = headers.get(PLACE_HEADER) else { return Ok(Self { expected: None }) };
        match header.to_str().unwrap_or_default().parse() {
            Ok(expected) => Ok(Self { expected: Some(expected) }),
            Err(why) => Err(Problem::invalid(format!("Quorate-Place {why}"))),
        }
    }

    /// A quick check of a request that has just arrived. False does not prove that the place is wrong, because this
    /// node may be starting or lagging. The caller then uses [`Self::check_after_catching_up`].
    pub(crate) fn seems_right(self, api: &Api) -> bool {
        // A starting node knows no place yet, so only a request that names none can seem right.
        let Ok(started) = api.started() else { return self.expected.is_none() };
        match self.expected {
            Some(_) => self.check(&started.cluster).is_ok(),
            // After a split, each request needs the header. Before, `check_partition_key` looks at each call.
            None => self.check_not_split(&started.cluster).is_ok(),
        }
    }

    /// Like [`Self::check`], but first waits until this node is up to date. A lagging node may still have an old place.
    pub(crate) async fn check_after_catching_up(self, api: &Api) -> Result<(), Problem> {
        api.wait_until_up_to_date().await?;
        self.check(&api.started()?.cluster)
    }

    /// Compares the request's place with the one in this node's data. Without the header, fails if the service has several partitions.
    pub(crate) fn check(self, cluster: &Cluster) -> Result<(), Problem> {
        let view = cluster.state.view();
        match place::check_stored(self.expected, &*view).map_err(unreadable)? {
            Ok(()) => Ok(()),
            // A running split has not given this cluster the place yet.
            Err(PlaceRefusal::NotYet) => Err(Problem::unavailable(SPLITTING)),
            Err(PlaceRefusal::Wrong(detail)) => {
                Err(wrong_place(&detail, cluster).unwrap_or_else(unreadable))
            }
        }
    }

    /// Fails if a split has made the request's place obsolete: it names `2 of 4` or nothing, and the cluster has become
    /// `2 of 8`. This is cheaper than [`Self::check`], because it reads no data.
    pub(crate) fn check_not_split(self, cluster: &Cluster) -> Result<(), Problem> {
        self.check_at(cluster, NEWEST_INDEX)
    }

    /// Fails if the place of the request was split at or before the log entry `index`. An answer from that entry then
    /// covers only a part of the data that the client has meant.
    pub(crate) async fn check_answer(self, cluster: &Cluster, index: u64) -> Result<(), Problem> {
        // The check uses the node's list of splits in memory, which is updated a moment after the data. Wait until that
        // list includes the entry `index`.
        cluster.wait_until_applied(index).await;
        self.check_at(cluster, index)
    }

    fn check_at(self, cluster: &Cluster, index: u64) -> Result<(), Problem> {
        let splits = cluster.apply_status.splits();
        place::check_not_split(self.expected, &splits, index)
            .map_err(|detail| wrong_place(&detail, cluster).unwrap_or_else(unreadable))
    }
}

impl Cluster {
    /// Repeats [`Self::check_partition_key`] before a request goes to the leader. The leader may have stored a place that
    /// this node has not applied, so the node first catches up if the cluster still awaits one.
    pub(crate) async fn check_partition_key_for_leader(
        &self,
        module: ModuleHash,
        request: &RequestJson,
    ) -> Result<(), RequestError> {
        let KnownSplits { awaits_place, is_one_of_several, .. } = *self.apply_status.splits();
        if request.names_place || !(awaits_place || is_one_of_several) {
            return Ok(());
        }
        if awaits_place {
            if let Some(reason) = self.lost_majority() {
                return Err(RequestError::NotNow(reason));
            }
            let catching_up = Box::pin(timeout(CATCH_UP_TIME_MAX, self.read_index.catch_up()));
            catching_up.await.map_err(|_| RequestError::NotNow(CUT_OFF.to_owned()))?;
        }
        self.check_partition_key(&self.state.view(), module, request).await
    }

    /// Refuses a call that has neither a partition key nor a place, if this cluster is one of several partitions. Its
    /// sender might take a part of the data for all of it.
    pub(crate) async fn check_partition_key(
        &self,
        view: &Arc<AppliedView>,
        module: ModuleHash,
        request: &RequestJson,
    ) -> Result<(), RequestError> {
        if request.names_place {
            return Ok(());
        }
        // An activation may store the place, which `apply_status` shows a moment later than the data.
        if let Ok(active) = self.converter.active_module(view) {
            self.wait_until_applied(active.module.index).await;
        }
        if !self.apply_status.is_one_of_several() || is_reserved(request.json.as_bytes()) {
            return Ok(());
        }
        let schema = Box::pin(self.schema_of(view, module)).await?;
        let name = function_name(&request.json);
        let has_key = schema.is_some_and(|schema| {
            schema.path_to_key(request.kind, name.as_deref()).is_some()
                || schema.is_keyed_by_user(request.kind, name.as_deref())
        });
        if has_key {
            return Ok(());
        }
        let detail = "this cluster is one of several partitions, and the call has no partition key; \
                      send it to each partition, with a header such as `Quorate-Place: 1 of 2`";
        Err(RequestError::Refused(wrong_place(detail, self).unwrap_or_else(unreadable)))
    }
}

/// Returns the refusal. It lists the partitions that were split off this cluster, so that the client can follow.
fn wrong_place(detail: &str, cluster: &Cluster) -> Result<Problem, Fault> {
    let view = cluster.state.view();
    // Restored data has the addresses of the original's partitions, until the first leader has dropped them. After
    // that, it replaces the membership plan.
    let plan = query::membership_plan(&*view)?;
    if plan.is_some_and(|plan| plan.cluster != cluster.local_node.cluster()) {
        return Ok(Problem::unavailable("the restored cluster is starting"));
    }
    let mut detail = detail.to_owned();
    let mut new_partitions = Vec::new();
    for past in split::past(&*view)?.into_iter().filter(|past| past.role == Role::Source) {
        let partition = past.plan.new_partition();
        if past.plan.http.is_empty() {
            detail += &format!(
                "; this cluster knows no address of partition {partition}, until an operator runs \
                 `quorate service announce`"
            );
        }
        new_partitions.push(NewPartition {
            partition,
            count: 2 * past.plan.count,
            http: past.plan.http,
        });
    }
    let title = "the list of partitions is wrong";
    let problem = Problem::new(StatusCode::PRECONDITION_FAILED, "wrong-place", title, &detail);
    Ok(problem.with_new_partitions(new_partitions))
}

fn unreadable(fault: Fault) -> Problem {
    Problem::unavailable(&fault.to_string())
}
