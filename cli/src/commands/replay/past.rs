//! Decides where `quorate replay` finds the past of a cluster.

use quorate_backup::cluster::{Nodes, has_development_archive};
use quorate_backup::{NodeLog, Past};
use quorate_operator::Cluster;

use crate::commands::backup::location::{ArchiveArgs, ArchiveSource};
use crate::commands::backup::replay::warn_of_damage;
use crate::error::{Result, Slug};
use crate::options::GlobalArgs;

/// Runs `work` with the archive that the user has named, or else with that of `quorate dev`, or else with the log of
/// the running nodes.
pub(super) async fn with_past<T>(
    args: &ArchiveArgs,
    options: &GlobalArgs,
    work: impl AsyncFnOnce(Past<'_>) -> Result<T>,
) -> Result<T> {
    let source = args.source(options)?;
    if let ArchiveSource::Development(cluster) = &source {
        let has_archive = match has_development_archive(cluster).await {
            // An identity for backups may read the log, but may not ask this.
            Err(error) if error.slug() == Slug::NotAllowed => false,
            answer => answer?,
        };
        check_may_read_log(cluster).await?;
        if !has_archive {
            let nodes = Nodes::new(cluster.clone());
            return work(Past::Nodes(NodeLog::connect(&nodes).await?)).await;
        }
    }
    let store = source.open().await?;
    let reader = args.reader(&*store).await?;
    let archive = reader.current()?;
    let result = work(Past::Archive(&archive)).await;
    warn_of_damage(&archive);
    result
}

/// Refuses a viewer, who could otherwise read the directory of the archive that `quorate dev` keeps.
async fn check_may_read_log(cluster: &Cluster) -> Result<()> {
    // A node checks the right before it looks at the request, so this one need not match the cluster's id.
    match cluster.ask_newest(async |node| node.log("", 0).await).await {
        Err(error) if error.slug() == Slug::NotAllowed => Err(error),
        _ => Ok(()),
    }
}
