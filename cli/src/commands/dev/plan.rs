//! The description of the clusters that `quorate dev` will run. `layout.rs` creates it, before any node starts.

use std::path::{Path, PathBuf};

use quorate_layout::place::Place;
use quorate_node::config::Endpoint;
use serde_json::Value;

use super::args::DevArgs;
use super::ports::Ports;
use crate::error::Result;
use crate::module_crate::CrateArgs;
use crate::options::Format;
use crate::services::{Partition, Service};
use crate::terminal::output::{print, print_json};

/// The clusters of one *service*: they run the same module, and each is one partition.
pub(super) struct ServicePlan {
    /// Never empty. Partition 1 comes first.
    pub(super) partitions: Vec<ClusterPlan>,
    /// The clusters that an unfinished split is adding. Usually empty.
    pub(super) new_partitions: Vec<ClusterPlan>,
}

impl ServicePlan {
    pub(super) fn name(&self) -> &str {
        &self.partitions[0].place.service
    }

    pub(super) fn all_clusters(&self) -> impl Iterator<Item = &ClusterPlan> {
        self.partitions.iter().chain(&self.new_partitions)
    }

    /// Returns the entry of this service in the *services file*, from which other commands learn its addresses. The
    /// entry lists only the present partitions, and no spare clusters for a split.
    pub(super) fn listing(&self) -> Service {
        Service {
            name: self.name().to_owned(),
            partitions: self.partitions.iter().map(ClusterPlan::addresses).collect(),
            spares: Vec::new(),
            archive: None,
        }
    }
}

#[derive(Clone)]
pub(super) struct ClusterPlan {
    /// The flags of the command, which are the same for all clusters.
    pub(super) args: DevArgs,
    /// The position in its service, such as `bank 2 of 4`. A cluster that runs alone has a place too, in case its
    /// module sends messages to itself.
    pub(super) place: Place,
    pub(super) ports: Ports,
    /// The directory with the sources of the module.
    pub(super) project: PathBuf,
    /// The directory with the data of all nodes of this cluster.
    pub(super) data: PathBuf,
    /// Begins each line of output about this cluster, as in `bank 2 of 4: `. Empty for a cluster that runs alone.
    pub(super) prefix: String,
}

impl ClusterPlan {
    /// Plans a cluster that runs alone, because `quorate dev` got neither project directories nor `--partitions`.
    pub(super) fn alone(args: &DevArgs, service: String, data: &Path) -> Self {
        Self {
            args: args.clone(),
            place: Place { service, partition: 1, count: 1 },
            ports: Ports::of_only_cluster(args),
            project: PathBuf::from("."),
            data: data.to_owned(),
            prefix: String::new(),
        }
    }

    /// Returns the client endpoints and the HTTP address.
    pub(super) fn addresses(&self) -> Partition {
        let endpoints = (1..=self.args.nodes).map(|id| Endpoint::from(self.ports.client(id)));
        Partition {
            endpoints: endpoints.collect(),
            http: vec![self.http_url()],
            identity: None,
            via: None,
        }
    }

    pub(super) fn http_url(&self) -> String {
        format!("http://{}", self.ports.shared_http())
    }

    /// Prints an event of this cluster: as a line of `text`, or as JSON, which then also names a service's partition.
    pub(super) fn announce(&self, mut event: Value, text: &str) -> Result<()> {
        if self.args.output == Format::Text {
            return print(&format!("{}{text}", self.prefix));
        }
        if self.args.runs_services() {
            event["service"] = self.place.service.as_str().into();
            event["partition"] = self.place.partition.into();
        }
        print_json(&event)
    }

    /// Returns the project to build, or `None` without `--watch`.
    pub(super) fn watched_module(&self) -> Option<CrateArgs> {
        if !self.args.watch {
            return None;
        }
        Some(CrateArgs {
            dir: self.project.clone(),
            package: self.args.package.clone(),
            offline: self.args.offline,
        })
    }
}

/// Returns the data directory of a node. `data` is that of its cluster.
pub(super) fn node_directory(data: &Path, id: u16) -> PathBuf {
    data.join(format!("node-{id}"))
}
