//! A cluster of `quorate dev` as its clients see it. Deployments, seeds, the relay and the archive all use this view.

use std::sync::Arc;

use quorate_operator::{Cluster, Identity, Partitions};

use super::history::History;
use super::local_cluster::LocalCluster;
use super::plan::ClusterPlan;
use super::running::RunningNodes;
use crate::error::Result;
use crate::options::GlobalArgs;

pub(super) struct Target<'a> {
    pub(super) plan: &'a ClusterPlan,
    pub(super) running: RunningNodes,
    /// Reaches the nodes through their ports, as any other command would.
    pub(super) cluster: Cluster,
    /// The backup archive of the cluster.
    pub(super) history: History,
}

impl<'a> Target<'a> {
    /// Of the global options, only the time limit applies. The others would choose some other cluster.
    pub(super) fn new(
        local: &LocalCluster<'a>,
        identity: Option<Arc<Identity>>,
        options: &GlobalArgs,
    ) -> Result<Self> {
        let plan = local.plan;
        let endpoints = plan.addresses().endpoint_list();
        let mut cluster = Cluster::new(endpoints, options.timeout).with_identity(identity);
        // Calls check the place (the service and partition) only if a file of services lists it. A cluster that runs
        // alone may have stored a different name, from a run in another directory.
        if plan.args.runs_services() {
            cluster = cluster.with_place(plan.place.clone());
        }
        Ok(Self { plan, running: local.running(), cluster, history: History::open(&plan.data)? })
    }
}

/// `targets` are all partitions of one service, in their order.
pub(super) fn partitions_of(targets: &[Target<'_>]) -> Partitions {
    Partitions::new(targets.iter().map(|target| Ok(target.cluster.clone())).collect())
}
