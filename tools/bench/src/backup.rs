//! `backup`: measures how much a continuous backup slows a cluster down, and the time and memory that `quorate backup
//! extract` needs to turn the archive into a snapshot file.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_tests::{Cluster, Usage, wait_for};
use serde_json::Value;

use crate::closed_loop::{self, Latencies, Phase, WARM_UP, random_sets};
use crate::library::LibrarySession;
use crate::{cluster, load};

const SESSIONS: usize = 8;
/// Interval at which the memory of `extract` is read.
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Commands in flight
    #[arg(long, default_value_t = 512)]
    in_flight: usize,
    /// Keys that the commands set
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Seconds of each measurement. The backup copies the log every five seconds.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Rounds, each without and with a backup
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Commands in the archive for `extract`. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1000000")]
    commands: Vec<usize>,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    ensure!(arguments.in_flight >= SESSIONS, "at least {SESSIONS} commands must be in flight");
    println!("{:>14} {:>14} {:>7}", "sets/s without", "sets/s with", "cost %");
    for _ in 0..arguments.rounds {
        let without = sets_per_second(binary, arguments, false).await?;
        let with = sets_per_second(binary, arguments, true).await?;
        println!("{without:>14.0} {with:>14.0} {:>7.1}", 100.0 * (1.0 - with / without));
    }
    // `extract` replays only the commands after the newest snapshot.
    println!(
        "\n{:>10} {:>11} {:>9} {:>9} {:>10}",
        "commands", "archive MiB", "snapshots", "extract s", "memory MiB"
    );
    for &commands in &arguments.commands {
        let mut cluster = cluster::start(binary).await?;
        let backup = Backup::start(&mut cluster).await?;
        // Use the client library, because it repeats a command that the leader refuses. That happens in a long run.
        let nodes = cluster.endpoints().join(",");
        // The number of commands of session `n`. Adding `n` spreads the remainder, so the shares add up to `commands`.
        let share = |n| (commands + n) / SESSIONS;
        let sets = |n| random_sets(n, arguments.keys).take(share(n));
        // Nothing ends this phase, so the load runs until all its commands are sent.
        let (in_flight, phase) = (arguments.in_flight, Arc::default());
        let load =
            closed_loop::start::<LibrarySession, _, _>(&nodes, in_flight, SESSIONS, &phase, sets);
        closed_loop::total(load.await?).await?;
        let span = backup.wait_until_current(&mut cluster).await?;
        let archive = backup.archive.clone();
        // Stop the backup and the nodes, so that `extract` has the machine to itself.
        drop(backup);
        cluster.ids().into_iter().try_for_each(|id| cluster.kill_node(id))?;

        let (time, peak_bytes) = extract(&cluster, &archive).await?;
        println!(
            "{commands:>10} {:>11} {:>9} {:>9.1} {:>10}",
            span["bytes"].as_u64().context("no size")? >> 20,
            span["snapshots"].as_u64().context("no number of snapshots")?,
            time.as_secs_f64(),
            peak_bytes >> 20,
        );
    }
    Ok(())
}

/// Measures the rate of sets. Uses a new cluster, so that all measurements begin with the same data and log.
async fn sets_per_second(
    binary: Option<&Path>,
    arguments: &Arguments,
    has_backup: bool,
) -> Result<f64> {
    let Arguments { in_flight, keys, seconds, .. } = *arguments;
    let mut cluster = cluster::start(binary).await?;
    let backup = if has_backup { Some(Backup::start(&mut cluster).await?) } else { None };
    let phase = Arc::new(Phase::default());
    let sets =
        load::start_sets::<Latencies>(&mut cluster, in_flight, SESSIONS, keys, &phase).await?;
    let seconds = phase.run(WARM_UP, Duration::from_secs(seconds)).await;
    let count = closed_loop::total(sets).await?.count();
    if let Some(backup) = backup {
        backup.wait_until_current(&mut cluster).await?;
    }
    Ok(count / seconds)
}

/// Runs `backup extract`. Returns its time, and its peak resident memory in bytes.
async fn extract(cluster: &Cluster, archive: &Path) -> Result<(Duration, u64)> {
    let mut command = cluster.quorate_command(&["backup", "extract"]);
    command.arg(cluster.folder().join("snapshot")).arg("--from").arg(archive);
    // The system's directory for temporary files may be in memory.
    command.env("TMPDIR", cluster.folder()).stdout(Stdio::null());
    let started = Instant::now();
    let mut peak_bytes = 0;
    let mut process = command.spawn()?;
    loop {
        if let Some(status) = process.try_wait()? {
            ensure!(status.success(), "{command:?}: {status}");
            return Ok((started.elapsed(), peak_bytes));
        }
        // Keep the last reading if the process has just ended.
        peak_bytes = Usage::of(process.id()).map_or(peak_bytes, |usage| usage.peak_bytes);
        tokio::time::sleep(POLL).await;
    }
}

/// `quorate backup run`, with an archive on the disk of the nodes. Dropping it kills the process.
struct Backup {
    process: Child,
    archive: PathBuf,
}

impl Backup {
    /// Returns once the archive has its first snapshot.
    async fn start(cluster: &mut Cluster) -> Result<Self> {
        let archive = cluster.folder().join("archive");
        let process = cluster.quorate_command(&["backup", "run", "--to"]).arg(&archive).spawn()?;
        let backup = Self { process, archive };
        backup.wait_until_current(cluster).await?;
        Ok(backup)
    }

    /// Waits until the archive has all entries. Returns the archive's *span* from `backup list`, which has its range of
    /// entries, its size and its number of snapshots.
    ///
    /// Fails if the backup has skipped entries, because it would then look too cheap.
    async fn wait_until_current(&self, cluster: &mut Cluster) -> Result<Value> {
        let leader = cluster.wait_for_leader().await?;
        let index = cluster.status(leader).await?.applied_index;
        let mut command = cluster.quorate_command(&["backup", "list", "-o", "json", "--from"]);
        command.arg(&self.archive);
        let list = wait_for("the archive has all entries", async || {
            let list: Value = serde_json::from_slice(&command.output().ok()?.stdout).ok()?;
            let last = list["spans"].as_array()?.last()?["last-index"].as_str()?.parse::<u64>();
            (last.ok()? >= index).then_some(list)
        });
        let list = list.await?;
        ensure!(list["gaps"][0].is_null(), "the backup did not keep up: {}", list["gaps"]);
        Ok(list["spans"][0].clone())
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
