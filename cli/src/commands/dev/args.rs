//! The flags of `quorate dev`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::ArgPredicate;
use quorate_layout::place::PARTITIONS_MAX;
use quorate_node::config::ModuleSource;

use crate::commands::module::activation::ConsentArgs;
use crate::options::Format;

#[derive(Debug, Clone, Args)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct DevArgs {
    /// With --watch: projects to run as services, by default with the names of their directories
    #[arg(value_name = "[NAME=]DIR", requires = "watch", conflicts_with_all = ["secure", "module"])]
    pub(super) directories: Vec<String>,
    /// With --watch: number of partitions; with several services, repeat it as NAME=N
    #[arg(long, value_name = "[NAME=]N", value_parser = parse_partitions)]
    #[arg(requires = "watch", conflicts_with_all = ["secure", "module"])]
    pub(super) partitions: Vec<PartitionCount>,
    /// Number of nodes; with directories or --partitions, it is for each cluster, and 1 by default
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    #[arg(default_value_ifs = ["directories", "partitions"].map(|name| (name, ArgPredicate::IsPresent, "1")))]
    pub(super) nodes: u16,
    /// Client port of the first node; the other ports follow it, and its HTTP port is 50 higher; 0 chooses free ports
    #[arg(long, value_name = "PORT", default_value_t = 7400)]
    // The HTTP port of the ninth node is 58 higher, and must not exceed 65535.
    #[arg(value_parser = clap::value_parser!(u16).range(0..=65477))]
    pub(super) client_port: u16,
    /// Directory that keeps the data; later runs need the same number of nodes and the same ports
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// First module: kv (the default), counter, work-queue or a file
    #[arg(long, value_name = "NAME|FILE")]
    pub(super) module: Option<ModuleSource>,
    /// File with a command as JSON in each line, which are applied once to new data
    #[arg(long, value_name = "FILE")]
    pub(super) seed: Option<PathBuf>,
    /// Encrypt all connections, and print where the identities are
    #[arg(long)]
    pub(super) secure: bool,
    /// Build and deploy the module in this directory whenever a file is saved, and show its log
    #[arg(long)]
    pub(super) watch: bool,
    /// Crate to watch, if the directory is a workspace
    #[arg(long, value_name = "NAME", requires = "watch")]
    pub(super) package: Option<String>,
    /// With --watch: do not download a compiler or crates
    #[arg(long, requires = "watch")]
    pub(super) offline: bool,
    #[command(flatten)]
    pub(super) consent: ConsentArgs,
    /// Run a cluster for a test: one process for each node, on free ports, until the parent process ends
    #[arg(long, conflicts_with_all = ["client_port", "data_dir", "seed", "secure", "watch"])]
    pub(super) test: bool,
    /// The global option `--output`.
    #[arg(skip)]
    pub(super) output: Format,
}

impl DevArgs {
    /// Returns true if the clusters are listed in a services file. Otherwise there is a single cluster, which
    /// clients reach by its endpoints.
    pub(super) fn runs_services(&self) -> bool {
        !self.directories.is_empty() || !self.partitions.is_empty()
    }
}

/// One value of `--partitions`.
#[derive(Debug, Clone)]
pub(super) struct PartitionCount {
    /// May be left out if there is only one service.
    pub(super) service: Option<String>,
    pub(super) count: u32,
}

/// Parses `[NAME=]N`.
pub(super) fn parse_partitions(text: &str) -> Result<PartitionCount, String> {
    let (service, count) = match text.split_once('=') {
        Some((service, count)) => (Some(service.to_owned()), count),
        None => (None, text),
    };
    match count.parse::<u32>() {
        Ok(count) if (1..=PARTITIONS_MAX).contains(&count) => Ok(PartitionCount { service, count }),
        _ => Err(format!("expected 1 to {PARTITIONS_MAX} partitions")),
    }
}
