//! Doubles the partitions of one service of `quorate dev`, after the user has typed `split`.
//!
//! First, [`begin`] writes the new clusters into the [`ServiceRecord`], a file in the data directory. Then `serve.rs`
//! starts them, and runs a [`DevSplit`]. If `quorate dev` is stopped during the split, its next start finds the new
//! clusters in the record, and continues. A split that fails is undone, and its new clusters are deleted.

use std::fs;
use std::future::pending;
use std::path::Path;

use futures::future::join_all;
use quorate_node::Node;
use quorate_operator::Cluster;
use quorate_operator::relay::Relay;
use quorate_operator::split::{
    PAUSE_MAX, SplitCluster, SplitMode, SplitOrder, describe_count, split,
};
use serde_json::json;

use super::local_cluster::LocalCluster;
use super::plan::{ClusterPlan, ServicePlan};
use super::record::ServiceRecord;
use crate::error::{CliError, Result, report};
use crate::options::GlobalArgs;
use crate::terminal::dialog::TerminalDialog;
use crate::terminal::output::print_event;

/// Adds the new clusters of a service to the record in the data directory `data`.
pub(super) fn begin(name: &str, data: &Path) -> Result<()> {
    let mut record = ServiceRecord::read(data)?;
    record.begin_split(name);
    record.write(data)
}

pub(super) struct DevSplit<'a> {
    /// The service that has new partitions.
    pub(super) service: &'a ServicePlan,
    pub(super) all_services: &'a [ServicePlan],
    /// The data directory of the command.
    pub(super) data: &'a Path,
    pub(super) options: &'a GlobalArgs,
}

#[derive(Clone, Copy)]
pub(super) enum SplitResult {
    Done,
    Undone,
}

impl DevSplit<'_> {
    /// Splits the service, or reports why not. Fails only if the split cannot be undone either. Cancel-safe.
    pub(super) async fn run(&self, clusters: &[LocalCluster]) -> Result<SplitResult> {
        join_all(clusters.iter().flat_map(LocalCluster::nodes).map(Node::ready)).await;
        // The HTTP address of a cluster forwards connections only to nodes that have been published.
        clusters.iter().for_each(LocalCluster::publish_nodes);

        // A split can finish only when the service has no waiting messages, so a relay must deliver them meanwhile.
        let partitions = self.all_services.iter().flat_map(|service| &service.partitions);
        let relay = Relay::new(partitions.map(|plan| self.cluster_of(plan)).collect())?;
        let result = tokio::select! {
            result = self.carry_out(SplitMode::Complete) => result,
            () = relay.run() => unreachable!("the relay never ends"),
        };
        relay.close().await;

        let Err(error) = result else { return Ok(SplitResult::Done) };
        report(&error.hint("correct this, and type `split` again"), self.options);
        self.carry_out(SplitMode::Undo).await?;
        Ok(SplitResult::Undone)
    }

    /// Updates the record, and tells the user. After an undo, also removes the new clusters.
    pub(super) async fn conclude(
        &self,
        result: SplitResult,
        clusters: &mut Vec<LocalCluster>,
    ) -> Result<()> {
        let name = self.service.name();
        let count = self.service.partitions.len();
        let mut record = ServiceRecord::read(self.data)?;
        let line = match result {
            SplitResult::Done => {
                record.complete_split(name);
                format!("split: {}", describe_count(name, 2 * count))
            }
            SplitResult::Undone => {
                self.delete_new_clusters(clusters).await?;
                record.cancel_split(name);
                format!("not split: {}", describe_count(name, count))
            }
        };
        record.write(self.data)?;
        let is_done = matches!(result, SplitResult::Done);
        print_event(
            &json!({ "event": "split", "service": name, "done": is_done }),
            &line,
            self.options,
        )
    }

    /// Does what `quorate service split` does: completes the split or undoes it, depending on `mode`.
    async fn carry_out(&self, mode: SplitMode) -> Result<()> {
        let listed = self.service.all_clusters().map(|plan| SplitCluster {
            cluster: self.cluster_of(plan),
            http: vec![plan.http_url()],
        });
        let others = self.all_services.iter().filter(|other| other.name() != self.service.name());
        let dialog = TerminalDialog::new(self.options);
        let order = SplitOrder {
            listed: listed.collect(),
            // The split checks the other services, because they may send messages to this one.
            neighbours: others.map(|other| self.cluster_of(&other.partitions[0])).collect(),
            mode,
            max_pause: PAUSE_MAX,
            without_backup: true,
            dialog: &dialog,
        };
        let never_interrupted = pending();
        split(&order, never_interrupted).await.map(drop)
    }

    /// Services cannot be combined with `--secure`, so this needs no identity.
    fn cluster_of(&self, plan: &ClusterPlan) -> Cluster {
        let endpoints = plan.addresses().endpoint_list();
        Cluster::new(endpoints, self.options.timeout).with_place(plan.place.clone())
    }

    async fn delete_new_clusters(&self, clusters: &mut Vec<LocalCluster>) -> Result<()> {
        for plan in &self.service.new_partitions {
            if let Some(index) = clusters.iter().position(|cluster| cluster.runs(plan)) {
                clusters.remove(index).shut_down().await?;
            }
            fs::remove_dir_all(&plan.data).map_err(|error| {
                CliError::host(format!("cannot delete {}: {error}", plan.data.display()))
            })?;
        }
        Ok(())
    }
}
