//! `quorate service restore`: takes all clusters in the services file back to one moment.
//!
//! The command chooses the moment, and replays the archive of each cluster up to it. It checks that each *pair*, a
//! sender and a receiver of messages, agrees at that moment on which messages were delivered.
//!
//! A restored cluster begins with one node, its *first seat*. The restore writes that node's data directory, so it must
//! run on that node's host. This command therefore restores only the clusters whose first seat is on this host. For
//! each of the others, it prints the command to run there.

use std::path::PathBuf;

use clap::Args;
use quorate_backup::time::{self, Moment};
use quorate_backup::{Point, Replay};
use quorate_layout::place::Place;
use quorate_operator::pairs::{Agreement, PairRecords};
use serde::Serialize;

use crate::commands::backup::location::ArchiveArgs;
use crate::commands::backup::moment::parse_time;
use crate::commands::backup::replay::{ThisHost, warn_of_damage};
use crate::commands::backup::restore::{BackupRestoreArgs, BackupRestoreOutput, restore};
use crate::commands::snapshot::restore::RestoredAccessArgs;
use crate::error::{CliError, Exit, Result};
use crate::local_node::config::ConfigSourceArgs;
use crate::options::GlobalArgs;
use crate::services::Services;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Replays the archives of all clusters in the services file, also if --service chooses one, and
checks that senders and receivers agree on their messages at that moment. In --from and --config,
{name} stands for a cluster: billing, or bank-2 for a partition.

A cluster whose configuration is on this host is then restored as by `quorate backup restore`, so
stop the old nodes first. For each other cluster, the command prints the line to run on its first
seat. Without --config, it changes nothing, and needs no running node.

Examples:
  quorate service restore --from 's3://backups/{name}' --at 2026-12-26T09:10:00Z
  quorate service restore --from 's3://backups/{name}' --config '/etc/quorate/{name}/quorate.toml'";

/// Stands for the name of a cluster in `--from` and `--config`.
const PLACEHOLDER: &str = "{name}";

#[derive(Debug, Args)]
pub(crate) struct ServiceRestoreArgs {
    /// The archive of each cluster, such as 's3://backups/{name}'
    #[arg(long, value_name = "ARCHIVES")]
    from: String,
    /// The moment, such as 2026-12-26T09:10:00Z or 2h; by default the newest that all archives have
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Moment>,
    /// The configuration of each first seat on this host, such as '/etc/quorate/{name}/quorate.toml'
    #[arg(long, value_name = "FILES")]
    config: Option<String>,
    /// File with the private keys of encrypted archives, from age-keygen
    #[arg(long = "key", value_name = "FILE", env = "QUORATE_ARCHIVE_KEY", hide_env_values = true)]
    key_file: Option<String>,
    /// Go on although pairs disagree; they stop after the restore
    #[arg(long)]
    force: bool,
    /// Allow addresses that other hosts can reach, without encryption
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    access: RestoredAccessArgs,
}

/// A cluster in the services file, with its archive.
struct ArchivedCluster {
    /// The position in its service, such as `bank 2 of 4`.
    place: Place,
    /// The name that replaces the placeholder.
    name: String,
    /// The directory or bucket of the archive.
    location: String,
    archive: ArchiveArgs,
    /// The configuration of its first seat, if that is on this host.
    config: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Output {
    time: String,
    agreeing_pairs: usize,
    /// Sentences about the pairs that will stop. There are none without `--force`.
    disagreeing_pairs: Vec<String>,
    /// Sentences about the pairs of which only one side is among the clusters.
    unchecked_pairs: Vec<String>,
    clusters: Vec<ClusterOutput>,
}

#[derive(Debug, Serialize)]
struct ClusterOutput {
    name: String,
    /// The line that restores this cluster on its first seat.
    command: String,
    /// Null unless this run has restored the cluster.
    restored: Option<BackupRestoreOutput>,
}

pub(super) async fn run(args: &ServiceRestoreArgs, options: &GlobalArgs) -> Result {
    let clusters = archived_clusters(args, &Services::read(options)?)?;
    let time_us = match &args.at {
        // A time in milliseconds, such as `09:10:00.123`, stands for that whole millisecond. Take its last microsecond,
        // so that all entries of that millisecond are restored.
        Some(moment) => *moment.end(),
        None => newest_common_time(&clusters, options).await?,
    };

    let mut records = Vec::new();
    for cluster in &clusters {
        let replayed = cluster.records_at(time_us, options).await;
        records.push(replayed.map_err(|error| error.about(&cluster.name))?);
    }
    let agreement = Agreement::of(&records);
    if !args.force {
        // Fails if a pair disagrees.
        agreement.verdict()?;
    }

    // If one restore fails, the others still run. The output has the command with which the user can repeat it.
    let mut errors = Vec::new();
    let mut outputs = Vec::new();
    for cluster in &clusters {
        let restored = match cluster.restore_if_local(time_us, args, options).await {
            Ok(restored) => restored,
            Err(error) => {
                errors.push(error.about(&cluster.name));
                None
            }
        };
        let command = cluster.command(time_us);
        outputs.push(ClusterOutput { name: cluster.name.clone(), command, restored });
    }
    let output = Output {
        time: time::show(time_us),
        agreeing_pairs: agreement.agreeing_pairs,
        disagreeing_pairs: agreement.disagreements,
        unchecked_pairs: agreement.unchecked,
        clusters: outputs,
    };
    print_result(&output, Output::text, options)?;
    match errors.into_iter().reduce(CliError::and) {
        Some(error) => Err(error),
        None => Ok(Exit::OK),
    }
}

/// Returns all clusters of the file, and checks the flags that name their archives and configurations.
fn archived_clusters(args: &ServiceRestoreArgs, file: &Services) -> Result<Vec<ArchivedCluster>> {
    if args.key_file.as_deref() == Some("-") {
        return Err(CliError::input(
            "--key needs a file here, because it is read for each archive",
        ));
    }
    let mut clusters: Vec<ArchivedCluster> = Vec::new();
    for service in &file.services {
        for partition in 1..=service.count() {
            let cluster = ArchivedCluster::new(service.place(partition), args);
            check_no_file_is_shared(&cluster, &clusters)?;
            clusters.push(cluster);
        }
    }
    if let Some(pattern) = &args.config
        && clusters.iter().all(|cluster| cluster.config.is_none())
    {
        let text = format!("this host has no file {pattern} for any cluster");
        return Err(
            CliError::input(text).hint("without --config, the command only prints the steps")
        );
    }
    Ok(clusters)
}

fn check_no_file_is_shared(cluster: &ArchivedCluster, others: &[ArchivedCluster]) -> Result<()> {
    for other in others {
        let has_same_config = cluster.config.is_some() && cluster.config == other.config;
        if cluster.location == other.location || has_same_config {
            let text = format!(
                "{} and {} would have the same archive or configuration",
                other.place.label(),
                cluster.place.label()
            );
            return Err(CliError::input(text).hint(format!(
                "write {PLACEHOLDER} in --from and --config, as in 's3://backups/{PLACEHOLDER}'"
            )));
        }
    }
    Ok(())
}

/// Returns the last time up to which every archive has all commands, and says which archive ends there.
async fn newest_common_time(clusters: &[ArchivedCluster], options: &GlobalArgs) -> Result<u64> {
    let mut common_us = u64::MAX;
    let mut first_to_end = "";
    for cluster in clusters {
        let end = cluster.end_of_archive(options).await;
        let end_us = end.map_err(|error| error.about(&cluster.name))?;
        if end_us < common_us {
            common_us = end_us;
            first_to_end = &cluster.name;
        }
    }
    eprintln!("the archive of {first_to_end} ends first, at {}", time::show(common_us));
    Ok(common_us)
}

impl ArchivedCluster {
    fn new(place: Place, args: &ServiceRestoreArgs) -> Self {
        let name = if place.count == 1 {
            place.service.clone()
        } else {
            format!("{}-{}", place.service, place.partition)
        };
        let location = args.from.replace(PLACEHOLDER, &name);
        let archive = ArchiveArgs::new(location.clone(), args.key_file.clone());
        let config = args.config.as_ref().map(|files| files.replace(PLACEHOLDER, &name));
        // Without permission for its directory, we cannot tell whether the file exists. Assume that it does, so that
        // the restore reports the error instead of skipping the cluster.
        let config = config.map(PathBuf::from).filter(|file| file.try_exists().unwrap_or(true));
        Self { place, name, location, archive, config }
    }

    /// Returns the time up to which the archive has every command, in microseconds since 1970.
    async fn end_of_archive(&self, options: &GlobalArgs) -> Result<u64> {
        let source = self.archive.source(options)?;
        let store = source.open().await?;
        let reader = self.archive.reader(&*store).await?;
        let archive = reader.current()?;
        // A span is a part of the archive in which every state can be restored.
        let newest_span = archive.newest()?;
        Ok(archive.complete_until(&newest_span))
    }

    /// Replays the archive up to a time, and returns the cluster's side of its pairs.
    async fn records_at(&self, time_us: u64, options: &GlobalArgs) -> Result<PairRecords> {
        let source = self.archive.source(options)?;
        let store = source.open().await?;
        let reader = self.archive.reader(&*store).await?;
        let (archive, index) = reader.find(&Point::Time(time_us..=time_us)).await?;
        let host = ThisHost::new(options)?;
        let replay = Replay::up_to(&archive, &host, index).await?;
        warn_of_damage(&archive);
        let state = replay.state();
        PairRecords::read(&*state, &self.place)
    }

    /// Returns `None` if the cluster's first seat is on another host.
    async fn restore_if_local(
        &self,
        time_us: u64,
        args: &ServiceRestoreArgs,
        options: &GlobalArgs,
    ) -> Result<Option<BackupRestoreOutput>> {
        let Some(file) = &self.config else { return Ok(None) };
        let config = ConfigSourceArgs::of_file(file.clone(), args.insecure);
        let restore_args =
            BackupRestoreArgs::at(time_us, self.archive.clone(), config, args.access);
        Ok(Some(restore(&restore_args, options).await?))
    }

    /// Returns the command line that restores this cluster alone.
    fn command(&self, time_us: u64) -> String {
        let location = quoted_for_shell(&self.location);
        let time = time::show(time_us);
        let config = match &self.config {
            Some(file) => quoted_for_shell(&file.to_string_lossy()),
            None => "FILE".to_owned(),
        };
        format!("quorate backup restore --from {location} --at {time} --config {config}")
    }
}

fn quoted_for_shell(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/:._-".contains(letter);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

impl Output {
    fn text(&self) -> String {
        let mut text = format!("At {}, {} pairs agree.\n", self.time, self.agreeing_pairs);
        for pair in &self.disagreeing_pairs {
            text += &format!("This pair will stop: {pair}\n");
        }
        for pair in &self.unchecked_pairs {
            text += &format!("This pair was NOT checked: {pair}\n");
        }
        for ClusterOutput { name, command, restored } in &self.clusters {
            text += &match restored {
                Some(restored) => format!("\n{name} is restored:\n{}\n", restored.text.trim_end()),
                None => {
                    format!("\n{name} is NOT restored yet. On its first seat, run:\n  {command}\n")
                }
            };
        }
        text + "\nStop the old nodes of all clusters before you start a restored one."
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    const FILE: &str = r#"
        services.billing.endpoints = ["tcp://a:1"]
        services.bank.partitions = [{ endpoints = ["tcp://a:2"] }, { endpoints = ["tcp://a:3"] }]
    "#;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ServiceRestoreArgs,
    }

    fn clusters(flags: &[&str]) -> Result<Vec<ArchivedCluster>> {
        let line = Line::parse_from([&["restore"], flags].concat());
        archived_clusters(&line.args, &Services::parse(FILE, "services.toml".into())?)
    }

    #[test]
    fn each_cluster_has_its_archive_and_only_local_ones_have_a_configuration() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("bank-2.toml"), "").unwrap();
        let configs = format!("{}/{PLACEHOLDER}.toml", directory.path().display());
        let clusters = clusters(&["--from", "my backups/{name}", "--config", &configs]).unwrap();

        let names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        assert_eq!(names, ["bank-1", "bank-2", "billing"]);
        let are_local: Vec<bool> =
            clusters.iter().map(|cluster| cluster.config.is_some()).collect();
        assert_eq!(are_local, [false, true, false]);
        assert_eq!(
            clusters[2].command(0),
            "quorate backup restore --from 'my backups/billing' --at 1970-01-01T00:00:00.000000Z --config FILE"
        );
    }

    #[test]
    fn shared_archive_and_mistyped_configuration_are_refused() {
        assert!(clusters(&["--from", "backups"]).is_err());
        assert!(clusters(&["--from", "b/{name}", "--config", "/nonexistent/{name}"]).is_err());
    }
}
