//! `quorate service restore`: takes all clusters in the services file back to one moment.
//!
//! The command chooses the moment, and replays the archive of each cluster up to it. It checks that each *pair*, a
//! sender and a receiver of messages, agrees at that moment on which messages were delivered. The archive of partition 1
//! says how many of a service's listed clusters were in use then, and how an unfinished split ends.
//!
//! A restored cluster begins with one node, its *first seat*. The restore writes that node's data directory, so it must
//! run on that node's host. This command therefore restores only the clusters whose first seat is on this host. For
//! each of the others, it prints the command to run there.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures::future::join_all;
use quorate_backup::time::{self, Moment};
use quorate_backup::{Point, Replay};
use quorate_core::state::StateView;
use quorate_layout::place::Place;
use quorate_operator::PartitionCount;
use quorate_operator::pairs::{Agreement, ArchivedPartition, ArchivedService};
use quorate_operator::split::describe_count;
use serde::Serialize;

use crate::cluster_choice::ListedCluster;
use crate::commands::backup::location::ArchiveArgs;
use crate::commands::backup::moment::parse_time;
use crate::commands::backup::pattern::{NamedArchive, PLACEHOLDER, PossibleArchives};
use crate::commands::backup::replay::{ThisHost, warn_of_damage};
use crate::commands::backup::restore::{BackupRestoreArgs, BackupRestoreOutput, restore};
use crate::commands::snapshot::restore::{DecisionArg, RestoredAccessArgs};
use crate::error::{CliError, Exit, Result};
use crate::local_node::config::ConfigSourceArgs;
use crate::options::GlobalArgs;
use crate::services::{Service, Services};
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Replays the archives of all clusters in the services file, also if --service chooses one, and
checks that senders and receivers agree on their messages at that moment. In --from and --config,
{name} stands for a cluster: bank for its first partition, then bank-2 and so on. Clusters that
were not partitions at that moment are left out, and an unfinished split ends.

A cluster whose configuration is on this host is then restored as by `quorate backup restore`, so
stop the old nodes first. For each other cluster, the command prints the line to run on its first
seat. Without --config, it changes nothing, and needs no running node.

Examples:
  quorate service restore --from 's3://backups/{name}' --at 2026-12-26T09:10:00Z
  quorate service restore --from 's3://backups/{name}' --config '/etc/quorate/{name}/quorate.toml'";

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
    /// Set if the restored cluster would wait for partition 1 in a split.
    decision: Option<DecisionArg>,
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
    services: Vec<ServiceOutput>,
    clusters: Vec<ClusterOutput>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ServiceOutput {
    name: String,
    /// The number of partitions after the restore.
    partitions: u32,
    /// The way in which a split ends that is unfinished at the moment.
    unfinished_split: Option<DecisionArg>,
    /// The numbers of the listed clusters that are not partitions at the moment, and are not restored.
    left_out: Vec<u32>,
    /// True if its partitions must be given the addresses of those that were split off them.
    needs_announcement: bool,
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
    let file = Services::read(options)?;
    check_flags(args, &file)?;
    let finder = ClusterFinder { args, file: &file, options };
    let time_us = match &args.at {
        // A time in milliseconds, such as `09:10:00.123`, stands for that whole millisecond. Take its last microsecond,
        // so that all entries of that millisecond are restored.
        Some(moment) => *moment.end(),
        None => finder.newest_common_time().await?,
    };

    let mut services = Vec::new();
    let mut clusters = Vec::new();
    let mut records = Vec::new();
    for service in &file.services {
        let partitions = finder.replay_service(service, time_us).await?;
        check_count_in_file(service, partitions.len())?;
        services.push(ServiceOutput::new(service, &partitions));
        for ReplayedCluster { mut cluster, state } in partitions {
            check_no_file_is_shared(&cluster, &clusters)?;
            cluster.decision = state.decision.filter(|_| state.awaits_decision).map(Into::into);
            clusters.push(cluster);
            records.push(state.records);
        }
    }
    let agreement = Agreement::of(&records);
    if !args.force {
        // Fails if a pair disagrees.
        agreement.verdict()?;
    }
    for (service, restored) in file.services.iter().zip(&services) {
        confirm_left_behind(service, restored.partitions, options).await?;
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
        services,
        clusters: outputs,
    };
    print_result(&output, Output::text, options)?;
    match errors.into_iter().reduce(CliError::and) {
        Some(error) => Err(error),
        None => Ok(Exit::OK),
    }
}

/// Checks the flags that name the archives and configurations, before anything is replayed.
fn check_flags(args: &ServiceRestoreArgs, file: &Services) -> Result<()> {
    ArchiveArgs::check_key_is_file(args.key_file.as_deref())?;
    let mut clusters: Vec<ArchivedCluster> = Vec::new();
    for service in &file.services {
        // Without a placeholder, the flags of a file with `count = 1` name its only partition.
        let has_placeholders = args.from.contains(PLACEHOLDER)
            && args.config.as_ref().is_none_or(|config| config.contains(PLACEHOLDER));
        let count = if has_placeholders { service.listed_count() } else { service.count() };
        for partition in 1..=count {
            let archives = PossibleArchives::new(&args.from, file, &service.name, partition);
            let cluster =
                ArchivedCluster::new(service.place(partition), archives.first(), args, file);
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
    Ok(())
}

/// Refuses a file that counts a cluster which the restore leaves behind. That cluster may still take itself for a
/// partition, and the file decides whenever partition 1 is down.
fn check_count_in_file(service: &Service, count: usize) -> Result<()> {
    if service.count() as usize <= count {
        return Ok(());
    }
    let name = &service.name;
    let text = format!(
        "at this time, {}, but the services file counts {}, so calls could reach a cluster that is left behind",
        describe_count(name, count),
        service.count()
    );
    Err(CliError::input(text).hint(format!(
        "give {name} `count = {count}` in each services file, or remove its further clusters"
    )))
}

/// Asks for consent if a cluster after the first `count` still serves as a partition. No restored cluster replaces it,
/// so clients that have followed its split would not notice the restore.
async fn confirm_left_behind(service: &Service, count: u32, options: &GlobalArgs) -> Result<()> {
    let left_out = options.clusters_and_spares(service).into_iter().skip(count as usize);
    let places = join_all(left_out.map(served_place)).await;
    let running: Vec<String> = places.iter().flatten().map(ToString::to_string).collect();
    if running.is_empty() {
        return Ok(());
    }
    let action = format!(
        "this leaves {} running, with calls that the restored service will never see",
        running.join(" and ")
    );
    confirm(&action, options)
}

/// Returns `None` for a spare, and for a cluster that does not answer.
async fn served_place(listed: ListedCluster) -> Option<Place> {
    let cluster = listed.cluster.ok()?.without_place();
    cluster.stored_place().await.ok().flatten()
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

/// Finds the clusters that were in use at a moment, and their archives.
struct ClusterFinder<'a> {
    args: &'a ServiceRestoreArgs,
    file: &'a Services,
    options: &'a GlobalArgs,
}

/// A cluster, and its state at the chosen moment.
struct ReplayedCluster {
    cluster: ArchivedCluster,
    state: ArchivedPartition,
}

impl ClusterFinder<'_> {
    /// Returns the last time up to which every partition's archive has all commands, and says which archive ends there.
    async fn newest_common_time(&self) -> Result<u64> {
        let mut ends = Vec::new();
        for service in &self.file.services {
            let first = self.archives_of(service.place(1)).await?.remove(0);
            let end_us = first.end_of_archive(self.options).await?;
            // The archive of a spare may be missing or old, and must not limit the moment.
            let count = match service.listed_count() {
                1 => 1,
                _ => {
                    first.read_at(end_us, self.options, |state| count_in(&*state, service)).await?
                }
            };
            ends.push((end_us, first.name));
            for partition in 2..=count {
                let cluster = self.archives_of(service.place(partition)).await?.remove(0);
                ends.push((cluster.end_of_archive(self.options).await?, cluster.name));
            }
        }
        let (common_us, first_to_end) = ends.into_iter().min().expect("a file has a service");
        eprintln!("the archive of {first_to_end} ends first, at {}", time::show(common_us));
        Ok(common_us)
    }

    /// Replays the partitions that a service had at a time.
    async fn replay_service(
        &self,
        service: &Service,
        time_us: u64,
    ) -> Result<Vec<ReplayedCluster>> {
        let first = self.cluster_at(service.place(1), time_us).await?;
        let read_first = |state: Arc<dyn StateView>| {
            let archived = ArchivedService::read(&*state, count_in(&*state, service)?)?;
            let state = archived.partition(state, &first.place)?;
            Ok((archived, state))
        };
        let (archived, state) = first.read_at(time_us, self.options, read_first).await?;
        let mut replayed = vec![ReplayedCluster { cluster: first, state }];
        for partition in 2..=archived.count {
            let cluster = self.cluster_at(service.place(partition), time_us).await?;
            let read = |state| archived.partition(state, &cluster.place);
            let state = cluster.read_at(time_us, self.options, read).await?;
            replayed.push(ReplayedCluster { cluster, state });
        }
        Ok(replayed)
    }

    /// Returns the cluster with the archive that has this time. If none has, its replay will say so.
    async fn cluster_at(&self, place: Place, time_us: u64) -> Result<ArchivedCluster> {
        let mut candidates = self.archives_of(place).await?;
        if candidates.len() > 1 {
            for (index, candidate) in candidates.iter().enumerate() {
                if candidate.check_has(time_us, self.options).await.is_ok() {
                    return Ok(candidates.swap_remove(index));
                }
            }
        }
        Ok(candidates.remove(0))
    }

    /// Returns the cluster once for each of its archives, beginning with the one that ends last. There is at least one.
    async fn archives_of(&self, place: Place) -> Result<Vec<ArchivedCluster>> {
        let possible =
            PossibleArchives::new(&self.args.from, self.file, &place.service, place.partition);
        let archives =
            possible.newest_first().await.map_err(|error| error.about(possible.name()))?;
        let cluster = |archive| ArchivedCluster::new(place.clone(), archive, self.args, self.file);
        Ok(archives.iter().map(cluster).collect())
    }
}

/// Returns the number of partitions in a state of partition 1. If the file lists fewer, returns the number of the
/// file, which [`ArchivedService::partition`] then refuses.
fn count_in(state: &dyn StateView, service: &Service) -> Result<u32> {
    let count = PartitionCount::in_state(state)?;
    Ok(if count <= service.listed_count() { count } else { service.count() })
}

impl ArchivedCluster {
    fn new(
        place: Place,
        archive: &NamedArchive,
        args: &ServiceRestoreArgs,
        file: &Services,
    ) -> Self {
        let NamedArchive { name, location } = archive.clone();
        let archive = ArchiveArgs::new(location.clone(), args.key_file.clone());
        // A cluster with two possible names has its configuration under that of its archive, or else under the other.
        let mut names = file.cluster_names(&place.service, place.partition);
        names.sort_by_key(|other| *other != name);
        let config = args.config.as_ref().and_then(|pattern| {
            let mut files =
                names.iter().map(|name| PathBuf::from(pattern.replace(PLACEHOLDER, name)));
            // Without permission for its directory, we cannot tell whether the file exists. Assume that it does, so
            // that the restore reports the error instead of skipping the cluster.
            files.find(|file| file.try_exists().unwrap_or(true))
        });
        Self { place, name, location, archive, config, decision: None }
    }

    /// Returns the time up to which the archive has every command, in microseconds since 1970.
    async fn end_of_archive(&self, options: &GlobalArgs) -> Result<u64> {
        let read_end = async {
            let store = self.archive.source(options)?.open().await?;
            let reader = self.archive.reader(&*store).await?;
            let archive = reader.current()?;
            // A span is a part of the archive in which every state can be restored.
            let newest_span = archive.newest()?;
            Ok(archive.complete_until(&newest_span))
        };
        read_end.await.map_err(|error: CliError| error.about(&self.name))
    }

    /// Fails unless the archive has the state of this time.
    async fn check_has(&self, time_us: u64, options: &GlobalArgs) -> Result<()> {
        let store = self.archive.source(options)?.open().await?;
        self.archive.reader(&*store).await?.find(&Point::Time(time_us..=time_us)).await?;
        Ok(())
    }

    /// Replays the archive up to a time, and calls `read` with the state.
    async fn read_at<T>(
        &self,
        time_us: u64,
        options: &GlobalArgs,
        read: impl FnOnce(Arc<dyn StateView>) -> Result<T>,
    ) -> Result<T> {
        let replay_and_read = async {
            let store = self.archive.source(options)?.open().await?;
            let reader = self.archive.reader(&*store).await?;
            let (archive, index) = reader.find(&Point::Time(time_us..=time_us)).await?;
            let host = ThisHost::new(options)?;
            let replay = Replay::up_to(&archive, &host, index).await?;
            warn_of_damage(&archive);
            read(replay.state())
        };
        replay_and_read.await.map_err(|error| error.about(&self.name))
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
        Ok(Some(restore(&restore_args.with_decision(self.decision), options).await?))
    }

    /// Returns the command line that restores this cluster alone.
    fn command(&self, time_us: u64) -> String {
        // Only a word with the character zero cannot be quoted, and no argument has that.
        let quoted = |word: &str| shlex::try_quote(word).unwrap_or_default().into_owned();
        let location = quoted(&self.location);
        let time = time::show(time_us);
        let config = match &self.config {
            Some(file) => quoted(&file.to_string_lossy()),
            None => "FILE".to_owned(),
        };
        let split = self.decision.map(|decision| format!(" --split {}", decision.name()));
        let split = split.unwrap_or_default();
        format!("quorate backup restore --from {location} --at {time} --config {config}{split}")
    }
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
        for service in &self.services {
            text += &service.text();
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

impl ServiceOutput {
    fn new(service: &Service, partitions: &[ReplayedCluster]) -> Self {
        let count = partitions.len() as u32;
        let decision = partitions.iter().find_map(|partition| partition.state.decision);
        Self {
            name: service.name.clone(),
            partitions: count,
            unfinished_split: decision.map(Into::into),
            left_out: (count + 1..=service.listed_count()).collect(),
            needs_announcement: partitions.iter().any(|partition| partition.state.was_split),
        }
    }

    /// Returns whole lines, or nothing for a service without splits.
    fn text(&self) -> String {
        let name = &self.name;
        let count = describe_count(name, self.partitions as usize);
        let mut text = match self.unfinished_split {
            Some(DecisionArg::Undo) => {
                format!("The restore undoes an unfinished split, so {count}.\n")
            }
            Some(DecisionArg::Switch) => {
                format!("The restore completes an unfinished split, so {count}.\n")
            }
            None => String::new(),
        };
        if let Some(first) = self.left_out.first() {
            text += &format!(
                "At this time, {count}, so its clusters from number {first} on are left out.\n\
                 If a later split has added them, restart the relays, workers and clients of {name}.\n"
            );
        }
        if self.needs_announcement {
            text += &format!(
                "Once {name} runs, give it its addresses for clients over HTTP: `quorate --service {name} service announce`.\n"
            );
        }
        text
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

    fn parse(flags: &[&str]) -> (ServiceRestoreArgs, Services) {
        let line = Line::parse_from([&["restore"], flags].concat());
        (line.args, Services::parse(FILE, "services.toml".into()).unwrap())
    }

    #[test]
    fn each_cluster_has_its_archive_and_only_local_ones_have_a_configuration() {
        let directory = tempfile::tempdir().unwrap();
        // The configuration of partition 1 has the name that release 0.1.4 has given it.
        std::fs::write(directory.path().join("bank-1.toml"), "").unwrap();
        let configs = format!("{}/{PLACEHOLDER}.toml", directory.path().display());
        let (args, file) = parse(&["--from", "my backups/{name}", "--config", &configs]);
        let clusters = [("bank", 1), ("bank", 2), ("billing", 1)].map(|(service, partition)| {
            let archives = PossibleArchives::new(&args.from, &file, service, partition);
            let place = file.get(service).unwrap().place(partition);
            ArchivedCluster::new(place, archives.first(), &args, &file)
        });

        assert_eq!(clusters.each_ref().map(|cluster| &cluster.name), ["bank", "bank-2", "billing"]);
        let are_local = clusters.each_ref().map(|cluster| cluster.config.is_some());
        assert_eq!(are_local, [true, false, false]);
        assert_eq!(
            clusters[2].command(0),
            "quorate backup restore --from 'my backups/billing' --at 1970-01-01T00:00:00.000000Z --config FILE"
        );
    }

    #[test]
    fn shared_archive_and_mistyped_configuration_are_refused() {
        for flags in
            [&["--from", "backups"][..], &["--from", "b/{name}", "--config", "/nonexistent/{name}"]]
        {
            let (args, file) = parse(flags);
            assert!(check_flags(&args, &file).is_err(), "{flags:?}");
        }
    }
}
