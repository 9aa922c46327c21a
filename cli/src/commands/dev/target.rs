//! A cluster of `quorate dev` as its clients see it. Deployments, the commands of `--seed`, the relay of messages and
//! the backup all use this view. It has nothing to do with the target of a split.

use std::sync::Arc;
use std::time::SystemTime;

use quorate_operator::{Cluster, Identity, Partitions};

use super::history::History;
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
    /// The lines of the module's log from before this time have been shown.
    pub(super) log_since: SystemTime,
}

impl<'a> Target<'a> {
    /// Of the global options, only the time limit applies. The others would choose some other cluster.
    pub(super) fn new(
        plan: &'a ClusterPlan,
        running: RunningNodes,
        log_since: SystemTime,
        identity: Option<Arc<Identity>>,
        options: &GlobalArgs,
    ) -> Result<Self> {
        let endpoints = plan.addresses().endpoint_list();
        let mut cluster = Cluster::new(endpoints, options.timeout).with_identity(identity);
        // Calls check the place (the service and partition) only if a services file lists it. A cluster that runs
        // alone may have stored a different name, from a run in another directory.
        if plan.args.runs_services() {
            cluster = cluster.with_place(plan.place.clone());
        }
        Ok(Self { plan, running, cluster, history: History::open(&plan.data)?, log_since })
    }
}

/// `targets` are all partitions of one service, in their order.
pub(super) fn partitions_of(targets: &[Target<'_>]) -> Partitions {
    Partitions::new(targets.iter().map(|target| Ok(target.cluster.clone())).collect())
}
