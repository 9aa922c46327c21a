//! `quorate backup verify`: proves that an archive can be restored.

use std::time::Duration;

use clap::Args;
use humantime_serde::re::humantime::parse_duration;
use quorate_admin_api::BackupReportKind;
use quorate_backup::time::{show, show_duration};
use quorate_backup::{Scope, Verified};
use serde::Serialize;

use super::location::ArchiveArgs;
use super::replay::{ThisHost, now_us};
use super::report::{self, Finding};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Installs the newest snapshot, replays the log after it, and compares the hashes of the data with
those of the cluster. Fails if an object is damaged, or if anything is missing that the retention
does not explain. The package has a timer that runs it every night.

Examples:
  quorate backup verify --from s3://backups/orders
  quorate backup verify --from s3://backups/orders --all --max-age 1h";

/// Without `--max-age`, an older archive gets a warning.
const USUAL_AGE_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Args)]
pub(crate) struct BackupVerifyArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Check all snapshots and the whole log, of all timelines
    #[arg(long)]
    all: bool,
    /// Fail if the archive may lack the commands of more than this time, such as 1h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    max_age: Option<Duration>,
    /// Check only the checksums of the objects; this needs no key
    #[arg(long)]
    no_replay: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct VerifyOutput {
    cluster_id: String,
    timeline: String,
    first_index: String,
    last_index: String,
    /// Time of the last entry.
    time: String,
    /// The last entry whose hash was compared with the cluster's. 0 without a replay.
    hash_checked_index: String,
    snapshots: u64,
    /// Gaps that were accepted.
    gaps: usize,
    /// Time for which the archive may lack commands.
    age_seconds: u64,
    /// The warning that a newer timeline exists.
    #[serde(skip)]
    unchecked: Option<String>,
}

pub(crate) async fn run(args: &BackupVerifyArgs, options: &GlobalArgs) -> Result {
    let result = verify(args, options).await;
    if let Some(location) =
        args.archive.location().filter(|_| options.endpoints_given || options.via.is_some())
    {
        let restorable =
            result.as_ref().ok().map(|(it, _)| (it.timeline, it.from_us, it.complete_us));
        // An old timeline may have the id of the present cluster.
        let problem =
            result.as_ref().map_or_else(|it| Some(it.message()), |it| it.1.unchecked.clone());
        let left_out = [(!args.all, "older snapshots"), (args.no_replay, "a replay")];
        let left_out = left_out.iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect();
        let finding = Finding { restorable, problem, left_out };
        report::send(BackupReportKind::Verification, location, finding, options).await;
    }
    print_result(&result?.1, VerifyOutput::text, options)
}

async fn verify(args: &BackupVerifyArgs, options: &GlobalArgs) -> Result<(Verified, VerifyOutput)> {
    let store = args.archive.store(options).await?;
    let (began_us, reader) = (now_us(), args.archive.reader(&*store).await?);
    let scope = Scope { is_all: args.all, replays: !args.no_replay };
    let verified = quorate_backup::verify(&reader, &ThisHost::new(options)?, scope).await?;
    let (timeline, age) = (verified.timeline, began_us.abs_diff(verified.complete_us));
    let successor = reader.successor(timeline);
    let unchecked = successor
        .map(|next| format!("timeline {next} has replaced {timeline}, and is not checked"));
    if let Some(text) = &unchecked {
        tracing::warn!("{text}");
    }
    let age = Duration::from_micros(age);
    if age > args.max_age.unwrap_or(USUAL_AGE_MAX) {
        let (end, age) = (show(verified.complete_us), show_duration(age));
        let text = format!("the archive ends at {end}, which is {age} from now");
        if args.max_age.is_some() {
            return Err(CliError::new(Exit::REFUSED, Slug::ArchiveIncomplete, text)
                .hint("the log of `quorate backup run` has the reason, if it runs"));
        }
        tracing::warn!("{text}; with --max-age, this is an error");
    }
    let output = VerifyOutput {
        cluster_id: timeline.cluster.to_string(),
        timeline: timeline.to_string(),
        first_index: verified.first.to_string(),
        last_index: verified.last.to_string(),
        time: show(verified.time_us),
        hash_checked_index: verified.hash_checked.to_string(),
        snapshots: verified.snapshots,
        gaps: reader.losses().len(),
        age_seconds: age.as_secs(),
        unchecked,
    };
    Ok((verified, output))
}

impl VerifyOutput {
    fn text(&self) -> String {
        let Self { timeline, first_index, last_index, time, hash_checked_index, gaps, .. } = self;
        let mut text = format!("timeline {timeline}: entries {first_index}..{last_index} ");
        text += &match hash_checked_index.as_str() {
            "0" => format!("have sound checksums, up to {time}\nThey were not replayed."),
            index => format!(
                "can be restored, up to {time}\nThe hash of the data equals the cluster's at entry {index}."
            ),
        };
        if *gaps > 0 {
            text += &format!("\nAccepted gaps: {gaps}. `quorate backup list` shows them.");
        }
        text
    }
}
