//! `quorate backup verify`: proves that an archive can be restored.
//!
//! If the user names both an archive and a cluster, the result is also reported to the nodes, even after a failure.
//! `quorate cluster status` then shows it.
//!
//! An archive has one or more *timelines*. Each is one history of the data, and a restore begins a new one.

use std::time::Duration;

use clap::Args;
use humantime_serde::re::humantime::parse_duration;
use quorate_admin_api::BackupReportKind;
use quorate_backup::cluster::{Finding, OLDER_SNAPSHOTS, REPLAY, Restorable, report_backup};
use quorate_backup::time::{show, show_duration};
use quorate_backup::{Scope, Verified};
use quorate_operator::{Cluster, check_count_is_listed};
use serde::Serialize;

use super::location::{ArchiveArgs, ArchiveSource, full_name};
use super::moment::now_us;
use super::pattern::{ChosenCluster, PLACEHOLDER, chosen_clusters};
use super::replay::ThisHost;
use crate::error::{CliError, Exit, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Installs the newest snapshot, replays the log after it, and compares the hashes of the data with
those of the cluster. Fails if an object is damaged, if anything is missing that the retention does
not explain, or if the backup has stopped. The package has a timer that runs it every night. With
--service and {name} in --from, it verifies the archive of each cluster of the service.

Examples:
  quorate backup verify --from s3://backups/orders
  quorate backup verify --from s3://backups/orders --all
  quorate backup verify --from s3://backups/retired --max-age 10y";

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupVerifyArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Check all snapshots and the whole log, of all timelines
    #[arg(long)]
    all: bool,
    /// Fail if the archive may lack the commands of more than this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
    max_age: Duration,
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
    /// The number of gaps (lost ranges of entries) that an operator has accepted.
    gaps: usize,
    /// Time for which the archive may lack commands.
    age_seconds: u64,
}

/// The archives of a service that have passed.
#[derive(Debug, Serialize)]
struct ServiceOutput {
    archives: Vec<ArchiveOutput>,
}

#[derive(Debug, Serialize)]
struct ArchiveOutput {
    name: String,
    #[serde(flatten)]
    verified: VerifyOutput,
    #[serde(skip)]
    partition_count: Option<u32>,
}

/// A verification that has succeeded.
struct Verification {
    verified: Verified,
    /// The number of accepted gaps.
    gaps: usize,
    /// Time for which the archive may lack commands.
    age: Duration,
    /// A warning if a newer timeline has replaced the verified one.
    replaced: Option<String>,
}

pub(crate) async fn run(args: &BackupVerifyArgs, options: &GlobalArgs) -> Result {
    let verification = match args.archive.source(options)? {
        ArchiveSource::Location(pattern) if pattern.contains(PLACEHOLDER) => {
            return verify_service(args, &pattern, options).await;
        }
        ArchiveSource::Location(location) if options.names_a_cluster() => {
            verify_and_report(args, &location, &options.cluster_by_file()?, options).await?
        }
        source => verify(args, &source, options).await?,
    };
    print_result(&VerifyOutput::new(&verification), VerifyOutput::text, options)
}

/// Verifies one archive after the other, even after a failure.
async fn verify_service(args: &BackupVerifyArgs, pattern: &str, options: &GlobalArgs) -> Result {
    ArchiveArgs::check_key_is_file(args.archive.key_file())?;
    let mut archives = Vec::new();
    let mut errors = Vec::new();
    let clusters = chosen_clusters(pattern, options)?;
    for chosen in &clusters {
        match verify_partition(args, chosen, options).await {
            Ok(output) => archives.push(output),
            Err(error) => errors.push(error.about(chosen.archives.name())),
        }
    }
    let coverage = if args.no_replay {
        check_first_confirms_file(&clusters[0].cluster, options).await
    } else {
        check_covers_service(&archives, options).await
    };
    errors.extend(coverage.err());
    print_result(&ServiceOutput { archives }, ServiceOutput::text, options)?;
    errors.into_iter().reduce(CliError::and).map_or(Ok(Exit::OK), Err)
}

/// Fails if the services file lacks partitions. The archives show that too while the clusters are down.
async fn check_covers_service(archives: &[ArchiveOutput], options: &GlobalArgs) -> Result<()> {
    if options.partition.is_none()
        && let Some(service) = options.chosen_service()?
        && let Some(count) = archives.first().and_then(|first| first.partition_count)
    {
        check_count_is_listed(&service.name, count, service.listed_count())?;
    }
    // The archive may end before the last split.
    options.check_lists_all_partitions().await
}

/// Like [`check_covers_service`], without a replay. Only partition 1 then knows the count, so it must answer.
async fn check_first_confirms_file(first: &Cluster, options: &GlobalArgs) -> Result<()> {
    if options.partition.is_some() {
        return Ok(());
    }
    let Some(service) = options.chosen_service()? else { return Ok(()) };
    let place = first.stored_place().await.map_err(|error| {
        error
            .about("the services file may lack partitions, and partition 1 has not confirmed it")
            .hint("verify without --no-replay, or choose one archive with --partition")
    })?;
    let count = place.map_or(1, |place| place.count);
    check_count_is_listed(&service.name, count, service.listed_count())
}

async fn verify_partition(
    args: &BackupVerifyArgs,
    chosen: &ChosenCluster,
    options: &GlobalArgs,
) -> Result<ArchiveOutput> {
    let archive = chosen.archives.current().await?;
    let args =
        BackupVerifyArgs { archive: args.archive.with_location(&archive.location), ..args.clone() };
    let verification =
        verify_and_report(&args, &archive.location, &chosen.cluster, options).await?;
    Ok(ArchiveOutput {
        name: archive.name,
        verified: VerifyOutput::new(&verification),
        partition_count: verification.verified.partition_count,
    })
}

async fn verify_and_report(
    args: &BackupVerifyArgs,
    location: &str,
    cluster: &Cluster,
    options: &GlobalArgs,
) -> Result<Verification> {
    let result = verify(args, &ArchiveSource::Location(location.to_owned()), options).await;
    let kind = BackupReportKind::Verification;
    report_backup(cluster, kind, &full_name(location), finding_of(&result, args)).await;
    result
}

async fn verify(
    args: &BackupVerifyArgs,
    source: &ArchiveSource,
    options: &GlobalArgs,
) -> Result<Verification> {
    let store = source.open().await?;
    // The replay can take long, so the age is measured at the moment when the archive is listed.
    let listed_us = now_us();
    let reader = args.archive.reader(&*store).await?;
    let scope = Scope { is_all: args.all, replays: !args.no_replay };
    let verified = quorate_backup::verify(&reader, &ThisHost::new(options)?, scope).await?;

    let timeline = verified.timeline;
    let replaced = reader
        .successor(timeline)
        .map(|next| format!("timeline {next} has replaced {timeline}, and is not checked"));
    if let Some(warning) = &replaced {
        tracing::warn!("{warning}");
    }
    // The archive has all commands up to the time `complete_us`, and its age is the distance from then to the listing.
    // The two times come from different clocks, so `complete_us` can lie in the future. That distance counts too.
    let age = Duration::from_micros(listed_us.abs_diff(verified.complete_us));
    check_age(age, verified.complete_us, args.max_age)?;
    // Any gap that is left here was accepted, because the verification fails for the others.
    Ok(Verification { verified, gaps: reader.losses().len(), age, replaced })
}

/// Fails if the archive is older than `--max-age`.
fn check_age(age: Duration, end_us: u64, max_age: Duration) -> Result<()> {
    if age <= max_age {
        return Ok(());
    }
    let text =
        format!("the archive ends at {}, which is {} from now", show(end_us), show_duration(age));
    Err(CliError::refused(Slug::ArchiveIncomplete, text).hint(
        "the log of `quorate backup run` has the reason, if it runs. For the archive of a retired\n\
         cluster, pass a longer --max-age, such as 10y",
    ))
}

/// Turns the result into a report for the nodes.
fn finding_of(result: &Result<Verification>, args: &BackupVerifyArgs) -> Finding {
    // The report names the checks that this run has skipped.
    let mut left_out = Vec::new();
    if !args.all {
        left_out.push(OLDER_SNAPSHOTS.to_owned());
    }
    if args.no_replay {
        left_out.push(REPLAY.to_owned());
    }
    match result {
        Ok(Verification { verified, replaced, .. }) => Finding {
            restorable: Some(Restorable {
                timeline: verified.timeline,
                from_us: verified.from_us,
                to_us: verified.complete_us,
            }),
            // Verifying an outdated timeline counts as a problem. The nodes cannot notice that by themselves: they see
            // only the cluster id, which an old timeline can share with the current one.
            problem: replaced.clone(),
            left_out,
        },
        Err(error) => Finding { restorable: None, problem: Some(error.message()), left_out },
    }
}

impl ServiceOutput {
    fn text(&self) -> String {
        let describe = |one: &ArchiveOutput| format!("{}: {}", one.name, one.verified.text());
        self.archives.iter().map(describe).collect::<Vec<_>>().join("\n")
    }
}

impl VerifyOutput {
    fn new(verification: &Verification) -> Self {
        let verified = &verification.verified;
        Self {
            cluster_id: verified.timeline.cluster.to_string(),
            timeline: verified.timeline.to_string(),
            first_index: verified.first.to_string(),
            last_index: verified.last.to_string(),
            time: show(verified.time_us),
            hash_checked_index: verified.hash_checked.to_string(),
            snapshots: verified.snapshots,
            gaps: verification.gaps,
            age_seconds: verification.age.as_secs(),
        }
    }

    fn text(&self) -> String {
        let Self { timeline, first_index, last_index, time, hash_checked_index, gaps, .. } = self;
        let mut text = format!("timeline {timeline}: entries {first_index}..{last_index} ");
        text += &match hash_checked_index.as_str() {
            "0" => format!("have correct checksums, up to {time}\nThey were not replayed."),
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
