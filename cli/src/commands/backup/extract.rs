//! `quorate backup extract`: writes the state at one log entry to a snapshot file.
//!
//! An archive has one or more *timelines*. Each is one history of the data, and a restore begins a new one. A
//! [`Reader`] sees the whole archive, while an [`Archive`] is a single timeline.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_backup::time::{Moment, show};
use quorate_backup::{Archive, Error, Export, Owner, Point, Reader, Replay};
use quorate_operator::Progress;
use quorate_operator::snapshot::{FinishError, SnapshotWriter as _};
use serde::Serialize;

use super::location::ArchiveArgs;
use super::moment::parse_time;
use super::replay::{ThisHost, warn_of_damage};
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::snapshot_file::target::Target;

pub(crate) const HELP: &str = "\
Replays the log from the last snapshot before the entry, and compares the hash of the data with the
cluster's. Without an option, extracts the newest entry. Needs up to three times the size of the
data in TMPDIR.

`quorate data list --snapshot` shows the file. To start a cluster with this state, run
`quorate backup restore` with the same options.

Examples:
  quorate backup extract --from s3://backups/orders newest.snapshot
  quorate backup extract --from s3://backups/orders --before 81204007 before.snapshot
  quorate backup extract --from s3://backups/orders --at 2026-12-26T09:10:00+01:00 old.snapshot";

#[derive(Debug, Args)]
pub(crate) struct BackupExtractArgs {
    /// File to write, or - for standard output; asks before it replaces a file
    file: PathBuf,
    #[command(flatten)]
    state: StateArgs,
}

/// Selects a state in an archive.
#[derive(Debug, Args)]
pub(super) struct StateArgs {
    #[command(flatten)]
    pub(super) archive: ArchiveArgs,
    /// The state at this time, such as 2026-12-26T09:10:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", group = "point", value_parser = parse_time)]
    at: Option<Moment>,
    /// The state before this entry, as `quorate backup history` names it
    #[arg(long, value_name = "ENTRY", group = "point", value_parser = parse_entry)]
    before: Option<u64>,
    /// The state after this entry
    #[arg(long, value_name = "ENTRY", group = "point", value_parser = parse_entry)]
    entry: Option<u64>,
}

impl StateArgs {
    /// Selects the state at a time, as `--at` would. A `Moment` is a range of microseconds, here of a single one.
    pub(super) fn at(time_us: u64, archive: ArchiveArgs) -> Self {
        Self { archive, at: Some(time_us..=time_us), before: None, entry: None }
    }

    /// The parser allows at most one of the three flags.
    fn point(&self) -> Point {
        if let Some(moment) = &self.at {
            Point::Time(moment.clone())
        } else if let Some(index) = self.before {
            Point::Entry(index - 1)
        } else if let Some(index) = self.entry {
            Point::Entry(index)
        } else {
            Point::Newest
        }
    }

    /// Returns the timeline that has the selected state, and the index of the entry after which that state holds.
    pub(super) async fn find<'a>(&self, reader: &'a Reader<'_>) -> Result<(Archive<'a>, u64)> {
        let (archive, index) = reader.find(&self.point()).await.map_err(|error| match error {
            Error::Incomplete(_) if self.at.is_some() => {
                CliError::from(error).hint("for the newest state, leave out --at")
            }
            error => error.into(),
        })?;
        if let Some(next) = reader.successor(archive.timeline) {
            tracing::warn!(
                "this state is from timeline {}, which {next} has replaced",
                archive.timeline
            );
        }
        Ok((archive, index))
    }
}

/// Reads `INDEX` or `INDEX:OPERATION`. The operation is ignored, because all operations of an entry take effect
/// together.
fn parse_entry(text: &str) -> Result<u64, &'static str> {
    let (index, operation) = text.split_once(':').unwrap_or((text, "0"));
    match (index.parse::<u64>(), operation.parse::<u32>()) {
        (Ok(index), Ok(_)) if index > 0 => Ok(index),
        _ => Err("expected the index of a log entry, such as 1207 or 1207:3"),
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExtractOutput {
    file: String,
    cluster_id: String,
    pub(super) timeline: String,
    /// The name and the public key of the cluster whose data the timeline has. Null if the archive has not recorded
    /// them.
    pub(super) owner: Option<Owner>,
    index: String,
    time: String,
    /// Name and version of the active module.
    module: Option<String>,
    hash: String,
    /// True if the archive had a hash from the cluster to compare with.
    pub(super) hash_checked: bool,
    /// The entry that began a migration which is not complete in the snapshot.
    migration_began: Option<String>,
    bytes: u64,
}

pub(crate) async fn run(args: &BackupExtractArgs, options: &GlobalArgs) -> Result {
    let source = args.state.archive.source(options)?;
    let target = Target::open(&args.file, options)?;
    let store = source.open().await?;
    let reader = args.state.archive.reader(&*store).await?;
    let (archive, index) = args.state.find(&reader).await?;
    let host = ThisHost::new(options)?;
    let output = extract(&archive, index, &host, &args.file, &target).await?;
    target.print_result(&output, ExtractOutput::text, options)
}

/// Replays a timeline up to the entry `index`, and writes that state to `target`, which is a file or a stream. `file`
/// names the target in the output. `host` gives the replay an engine, temporary files and a progress bar.
pub(super) async fn extract(
    archive: &Archive<'_>,
    index: u64,
    host: &ThisHost,
    file: &Path,
    target: &Target,
) -> Result<ExtractOutput> {
    let export = Replay::up_to(archive, host, index).await?.export().await?;
    let bytes = write_snapshot(&export, target, &host.progress).await?;
    host.progress.end();
    warn_of_damage(archive);
    Ok(ExtractOutput {
        file: file.display().to_string(),
        cluster_id: archive.timeline.cluster.to_string(),
        timeline: archive.timeline.to_string(),
        owner: archive.owner().cloned(),
        index: index.to_string(),
        time: show(export.time_us),
        module: export.module.as_ref().map(|module| format!("{} {}", module.name, module.version)),
        hash: hex::encode(export.hash),
        hash_checked: export.is_hash_checked,
        migration_began: export.migration_began.map(|index| index.to_string()),
        bytes,
    })
}

/// Returns the length of the file.
async fn write_snapshot(
    export: &Export<'_>,
    target: &Target,
    progress: &dyn Progress,
) -> Result<u64> {
    let mut writer = target.writer()?;
    progress.begin(export.chunks(), "saving the snapshot");
    for number in 0..export.chunks() {
        writer.write(export.chunk(number).await?).await?;
        progress.set_position(number + 1);
    }
    match writer.finish().await {
        Ok(written) => Ok(written.bytes),
        Err(FinishError::Invalid(why)) => Err(CliError::host(why)),
        Err(FinishError::Destination(error)) => Err(error),
    }
}

impl ExtractOutput {
    fn text(&self) -> String {
        let Self { file, index, time, .. } = self;
        let module = self.module.as_deref().unwrap_or("none");
        format!("{file}: entry {index} of {time}, module {module}\n{}", self.remarks())
    }

    /// Says whose state this is and whether it was checked, and warns of an unfinished migration.
    pub(super) fn remarks(&self) -> String {
        let timeline = &self.timeline;
        let mut text = match &self.owner {
            Some(owner) => format!("Timeline {timeline} has the data of the cluster {owner}.\n"),
            None => format!("The archive has not recorded whose data timeline {timeline} has.\n"),
        };
        text.push_str(if self.hash_checked {
            "The hash of the data equals the cluster's."
        } else {
            "The hash of the data is NOT checked: the archive has no hash of this or a later entry."
        });
        if let Some(began) = &self.migration_began {
            text += &format!(
                "\nA migration is running in this state, and a restored cluster continues it.\n\
                 For the data before the deployment, use --before {began}."
            );
        }
        text
    }
}
