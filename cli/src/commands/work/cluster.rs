//! Chooses the clusters of a worker, and connects to each of them. No other file of `quorate work` knows about
//! endpoints, identities or time limits.

use std::future::pending;

use quorate_client::{CallError, ClientBuilder};
pub(super) use quorate_operator::Session;
use quorate_operator::{Cluster, GrowingService, call_error};
use quorate_schema::Schema;

use crate::error::{CliError, Result};
use crate::options::GlobalArgs;

/// The clusters that the user has chosen.
pub(super) enum ChosenClusters {
    /// All partitions of a service. A split can add more.
    Service(GrowingService),
    Single(Box<Cluster>),
}

impl ChosenClusters {
    pub(super) async fn find(options: &GlobalArgs) -> Result<Self> {
        match options.chosen_service()? {
            Some(service) if options.partition.is_none() => {
                let mut service = options.growing_service(&service)?;
                // The service may have been split since the services file was written, so ask partition 1.
                service.update().await;
                Ok(Self::Service(service))
            }
            _ => Ok(Self::Single(Box::new(options.partition().await?))),
        }
    }

    /// Returns the clusters that are in use. There is at least one.
    pub(super) fn present(&self) -> Vec<ServedCluster> {
        let clusters = match self {
            Self::Service(service) => service.in_use(),
            Self::Single(cluster) => vec![Cluster::clone(cluster)],
        };
        clusters.into_iter().map(|cluster| ServedCluster { cluster }).collect()
    }

    /// Returns when the service has more partitions than before. Cancel-safe.
    pub(super) async fn wait_for_split(&mut self) {
        match self {
            Self::Service(service) => service.wait_for_split().await,
            Self::Single(_) => pending().await,
        }
    }
}

/// A cluster whose jobs the worker runs: the only one, or one partition of a service.
pub(super) struct ServedCluster {
    cluster: Cluster,
}

impl ServedCluster {
    /// Returns the partition number, if the service has several partitions.
    pub(super) fn partition(&self) -> Option<u32> {
        match self.cluster.place() {
            Some(place) if place.count > 1 => Some(place.partition),
            _ => None,
        }
    }

    /// Runs `work`. If the cluster is one of several partitions, an error says which one.
    pub(super) fn naming_errors<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        self.cluster.naming_errors(work)
    }

    pub(super) async fn open_session(
        &self,
        configure: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Session> {
        let deadline = self.cluster.deadline();
        let discovery = self.cluster.discover(deadline).await?;
        discovery.open_session(deadline, configure).await
    }

    /// Converts the error of a call in `session`.
    pub(super) async fn call_error(&self, session: &Session, error: CallError) -> CliError {
        call_error(&session.converter, session.client.session_id(), error, self.cluster.deadline())
            .await
    }

    /// Returns the schema of the active module. Returns `None` if this identity may not read it.
    pub(super) async fn module_schema(&self) -> Result<Option<Schema>> {
        // The schema comes from the admin API, which only operators can use.
        if self.cluster.check_operator().is_err() {
            return Ok(None);
        }
        let deadline = self.cluster.deadline();
        let discovery = self.cluster.discover_members(deadline).await?;
        discovery.active_schema(deadline).await.map(Some)
    }
}
