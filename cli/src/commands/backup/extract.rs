//! `quorate backup extract`: writes the state at one entry to a snapshot.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_backup::time::{Moment, show};
use quorate_backup::{Error, Export, Point, Replay};
use serde::Serialize;

use super::location::ArchiveArgs;
use super::replay::{ThisHost, parse_time, warn_of_damage};
use crate::client::any_node::NodeError;
use crate::commands::snapshot::Target;
use crate::error::{CliError, Result};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::print_result;
use crate::terminal::progress::Progress;

pub(crate) const HELP: &str = "\
Replays the log from the last snapshot before the entry, and compares the hash of the data with the
cluster's. Without an option, extracts the newest entry. Needs up to three times the size of the
data in TMPDIR.

`quorate data list --snapshot` shows the file, and `quorate snapshot restore` starts a cluster with
it.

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
    archive: ArchiveArgs,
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

/// Ignores the number of an operation after the index: all operations of an entry take effect together.
fn parse_entry(text: &str) -> Result<u64, &'static str> {
    let (index, operation) = text.split_once(':').unwrap_or((text, "0"));
    let index = index.parse().ok().filter(|index| *index > 0 && operation.parse::<u32>().is_ok());
    index.ok_or("expected the index of a log entry, such as 1207 or 1207:3")
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExtractOutput {
    file: String,
    cluster_id: String,
    pub(super) timeline: String,
    index: String,
    time: String,
    /// Name and version of the active module.
    module: Option<String>,
    hash: String,
    pub(super) hash_checked: bool,
    /// The entry that began a migration which is not complete in the snapshot.
    migration_began: Option<String>,
    bytes: u64,
}

pub(crate) async fn run(args: &BackupExtractArgs, options: &GlobalArgs) -> Result {
    let target = Target::open(&args.file, options)?;
    let output = extract(&args.state, &args.file, &target, options).await?;
    match (target.is_stream(), options.output) {
        (false, _) => return print_result(&output, ExtractOutput::text, options),
        (true, Format::Text) => eprintln!("{}", output.text()),
        (true, Format::Json) => eprintln!("{}", serde_json::json!(output)),
    }
    Ok(Exit::OK)
}

/// Writes a state to `target`, which is open at `file`.
pub(super) async fn extract(
    args: &StateArgs,
    file: &Path,
    target: &Target,
    options: &GlobalArgs,
) -> Result<ExtractOutput> {
    let store = args.archive.store(options).await?;
    let reader = args.archive.reader(&*store).await?;
    let entry = args.before.map(|index| index - 1).or(args.entry).map(Point::Entry);
    let point = args.at.clone().map(Point::Time).or(entry).unwrap_or(Point::Newest);
    let (archive, index) = reader.find(&point).await.map_err(|error| match error {
        Error::Incomplete(_) if args.at.is_some() => {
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
    let host = ThisHost::new(options)?;
    let export = Replay::up_to(&archive, &host, index).await?.export().await?;
    let bytes = write(&export, target, &host.progress).await.map_err(|error| match error {
        NodeError::Final(error) => error,
        NodeError::Refused(error) => error.into(),
        NodeError::TryNext(why) => CliError::host(why),
    })?;
    host.progress.end();
    warn_of_damage(&archive);
    Ok(ExtractOutput {
        file: file.display().to_string(),
        cluster_id: archive.timeline.cluster.to_string(),
        timeline: archive.timeline.to_string(),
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
async fn write(
    export: &Export<'_>,
    target: &Target,
    progress: &Progress,
) -> Result<u64, NodeError> {
    let mut writer = target.writer()?;
    progress.begin(export.chunks(), "saving the snapshot");
    for number in 0..export.chunks() {
        let chunk = export.chunk(number).await.map_err(|error| NodeError::Final(error.into()))?;
        writer.write(chunk).await?;
        progress.set_position(number + 1);
    }
    Ok(writer.finish().await?.1)
}

impl ExtractOutput {
    fn text(&self) -> String {
        let Self { file, index, time, .. } = self;
        let module = self.module.as_deref().unwrap_or("none");
        format!("{file}: entry {index} of {time}, module {module}\n{}", self.remarks())
    }

    pub(super) fn remarks(&self) -> String {
        let mut text = String::from(if self.hash_checked {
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
