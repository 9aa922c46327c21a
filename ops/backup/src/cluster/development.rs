//! Finds the archive that `quorate dev` keeps of its own cluster, for commands that were given no archive.

use std::path::Path;
use std::time::Duration;

use quorate_operator::{AdminClient, CliError, Cluster, Result, Slug};
use tokio::time::{Instant, sleep};

use super::cannot_open;
use crate::{Directory, Keys, Reader};

const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Returns true for a cluster of `quorate dev`, which keeps an archive by itself.
pub async fn has_development_archive(cluster: &Cluster) -> Result<bool> {
    let info = cluster.ask_newest(async |node| node.archive().await).await?;
    Ok(info.directory.is_some())
}

/// Asks the cluster for the directory of its archive, which is on this machine. Waits until the archive has all
/// commands that were answered so far.
pub async fn development_archive(cluster: &Cluster) -> Result<Directory> {
    let deadline = cluster.deadline();
    let node = leader_or_any_node(cluster, deadline).await?;
    let info = node.archive().await.map_err(|error| no_archive(&error.to_string()))?;
    let Some(path) = info.directory else {
        return Err(no_archive("The cluster has none of its own"));
    };
    let status = node.status().await.map_err(|error| no_archive(&error.to_string()))?;
    let applied_index = status.applied_index;

    let directory =
        Directory::open(Path::new(&path)).map_err(|error| cannot_open(&path, &error))?;
    while !has_entry(&directory, applied_index).await? {
        if Instant::now() >= deadline {
            let text = format!("{path} does not have entry {applied_index} yet");
            return Err(CliError::refused(Slug::ArchiveIncomplete, text)
                .hint("`quorate dev` logs the reason; --from uses the archive as it is"));
        }
        sleep(POLL_PAUSE).await;
    }
    Ok(directory)
}

async fn leader_or_any_node(cluster: &Cluster, deadline: Instant) -> Result<AdminClient> {
    let discovery =
        cluster.discover(deadline).await.map_err(|error| no_archive(&error.message()))?;
    let member = discovery.leader().or_else(|| discovery.topology.members.last());
    let member = member.expect("a discovery has at least one member");
    Ok(cluster.node(&member.admin, deadline))
}

/// Returns true if the newest timeline (one history of the log) in the archive reaches the log entry `index`.
async fn has_entry(directory: &Directory, index: u64) -> Result<bool> {
    let any_timeline = "";
    let reader = Reader::open(directory, Keys::default(), any_timeline).await?;
    // A span is a range of entries that the archive can restore. There is none before the first snapshot.
    let newest_span = reader.current().and_then(|archive| archive.newest());
    Ok(newest_span.is_ok_and(|span| span.last >= index))
}

fn no_archive(why: &str) -> CliError {
    CliError::input(format!("which archive? {why}"))
        .hint("name it with --from or QUORATE_ARCHIVE; only `quorate dev` keeps one by itself")
}
