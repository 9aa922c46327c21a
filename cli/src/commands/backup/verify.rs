//! `quorate backup verify`: proves that an archive can be restored.

use clap::Args;
use quorate_node::rfc3339;
use serde::Serialize;

use super::location::ArchiveArgs;
use super::replay::ThisHost;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Installs the newest snapshot, replays the log after it, and compares the hashes of the data with
those of the cluster. Fails if an object is damaged or missing. Run it every night.

Examples:
  quorate backup verify --from s3://backups/orders
  quorate backup verify --from s3://backups/orders --all";

#[derive(Debug, Args)]
pub(crate) struct BackupVerifyArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Check all snapshots and the whole log; also fails if there is a gap
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct VerifyOutput {
    cluster_id: String,
    first_index: String,
    last_index: String,
    /// Time of the last entry.
    time: String,
    /// The last entry whose hash was compared with the cluster's.
    hash_checked_index: String,
    snapshots: u64,
    /// Gaps before the entries that were checked.
    gaps: usize,
}

pub(crate) async fn run(args: &BackupVerifyArgs, options: &GlobalArgs) -> Result {
    let store = args.archive.store(options).await?;
    let archive = args.archive.archive(&*store).await?;
    let verified = quorate_backup::verify(&archive, &ThisHost::new(options)?, args.all).await?;
    let output = VerifyOutput {
        cluster_id: archive.cluster.to_string(),
        first_index: verified.first.to_string(),
        last_index: verified.last.to_string(),
        time: rfc3339(verified.time_us),
        hash_checked_index: verified.hash_checked.to_string(),
        snapshots: verified.snapshots,
        gaps: archive.catalog.gaps().len(),
    };
    print_result(&output, VerifyOutput::text, options)
}

impl VerifyOutput {
    fn text(&self) -> String {
        let Self { cluster_id, first_index, last_index, time, hash_checked_index, gaps, .. } = self;
        let mut text = format!(
            "cluster {cluster_id:.8}: entries {first_index}..{last_index} can be restored, up to {time}\n\
             The hash of the data equals the cluster's at entry {hash_checked_index}."
        );
        if *gaps > 0 {
            text +=
                &format!("\nGaps before these entries: {gaps}. `quorate backup list` shows them.");
        }
        text
    }
}
