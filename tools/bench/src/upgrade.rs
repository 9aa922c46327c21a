//! `upgrade`: measures how much clients notice when a large table gets a new field and a new index.
//!
//! It fills one table in a cluster of three nodes. Then it deploys the versions in `upgrade/modules.rs` one after the
//! other, while writers replace random rows. After a deployment, the module upgrades rows or fills the index in the
//! background. For comparison, a blocking migration of all rows comes last. README.md explains the figures.

mod modules;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_admin_api::{ModuleOverview, TableWork};
use quorate_client::Client;
use quorate_tests::{Cluster, Settings};

use self::modules::{Language, Modules, Version};
use crate::closed_loop::{Load, Phase, Record};
use crate::timeline::{Acknowledgements, Timeline};
use crate::{cluster, load};

/// Size of the batches in which the table is filled.
const ROWS_PER_COMMAND: u64 = 500;
/// Interval at which the memory and the background work are read.
const POLL: Duration = Duration::from_millis(250);
/// Time in which the writers run alone before a deployment.
const BASELINE_TIME: Duration = Duration::from_secs(8);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[arg(long, value_delimiter = ',', default_value = "rust,typescript")]
    languages: Vec<Language>,
    /// Sizes of the table. Each gets a new cluster
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    rows: Vec<u64>,
    /// Clients that each replace one random row after the other
    #[arg(long, value_parser = crate::at_least(1), default_value_t = 4)]
    writers: usize,
    /// Seconds for which the writers go on during the background work. The rest of that work runs without them
    #[arg(long, value_parser = crate::seconds, default_value = "15")]
    seconds: Duration,
    /// Keep the built modules here, and use those of an earlier run
    #[arg(long, value_name = "DIRECTORY")]
    modules: Option<PathBuf>,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let quorate = cluster::program(binary)?;
    let temporary = tempfile::tempdir()?;
    let directory = arguments.modules.as_deref().unwrap_or_else(|| temporary.path());
    let directory = std::path::absolute(directory)?;
    for &language in &arguments.languages {
        let modules = Modules::build(&quorate, language, &directory)?;
        for &rows in &arguments.rows {
            println!("\n{language:?}, {rows} rows");
            let module = modules.file(Version::First).display().to_string();
            let settings = Settings { module, ..cluster::settings(binary)? };
            let cluster = Cluster::start_with(settings).await?;
            let table = Table { cluster, modules: &modules, arguments, rows, memory_max: 0 };
            table.measure().await?;
        }
    }
    Ok(())
}

/// A cluster with the table.
struct Table<'a> {
    cluster: Cluster,
    modules: &'a Modules,
    arguments: &'a Arguments,
    rows: u64,
    /// The largest resident memory that any node has had, in bytes.
    memory_max: u64,
}

impl Table<'_> {
    /// Fills the table, and prints a line for each deployment under load. Then prints the memory and the disk space of
    /// the nodes, and the time of the blocking migration.
    async fn measure(mut self) -> Result<()> {
        self.fill().await?;
        println!(
            "deployment      seconds  longest pause ms: before  during  writes/s: before  check  background  idle rows/s"
        );
        for version in [Version::NewField, Version::StagedIndex, Version::ReadableIndex] {
            self.deploy_under_load(version).await?;
            match self.finish_background_work().await? {
                Some(rate) => println!("{rate:>13.0}"),
                None => println!("{:>13}", "-"),
            }
        }
        println!("memory of a node: at most {} MiB", self.memory_max >> 20);
        for node in self.cluster.ids() {
            let file = self.cluster.data_dir(node).join("state.redb");
            println!("state.redb of node {node}: {} MiB", file.metadata()?.len() >> 20);
        }

        let began = Instant::now();
        // Skip the check of the data, which would add to the time of the migration.
        self.deploy(Version::Migration, &["--skip-data-check"]).await?;
        let seconds = began.elapsed().as_secs_f64();
        println!("blocking migration: {seconds:.1} s, {:.0} rows/s", self.rows as f64 / seconds);
        cluster::check_equal(&self.cluster).await
    }

    async fn fill(&mut self) -> Result<()> {
        let client = cluster::connect(&self.cluster).await?;
        for first in (0..self.rows).step_by(ROWS_PER_COMMAND as usize) {
            write(&client, first, ROWS_PER_COMMAND.min(self.rows - first)).await?;
        }
        Ok(client.close().await?)
    }

    /// Deploys a version while the writers run. Prints its line of the table, except for the last column.
    async fn deploy_under_load(&mut self, version: Version) -> Result<()> {
        let phase = Arc::new(Phase::default());
        let writers = self.start_writers(&phase).await?;

        // Three periods: the writers alone, the deployment with its check of the data, and the background work.
        let began = Instant::now();
        tokio::time::sleep(BASELINE_TIME).await;
        let checking = Instant::now();
        self.deploy(version, &[]).await?;
        let activated = Instant::now();
        while activated.elapsed() < self.arguments.seconds
            && self.background_work().await?.is_some()
        {
            self.wait_and_sample().await?;
        }
        let ended = Instant::now();
        phase.end();

        let timeline = Timeline::of(writers).await?;
        let between = |start: Instant, end: Instant| timeline.window(start, end - start);
        let before = between(began, checking);
        let during_check = between(checking, activated);
        let during_check_and_background = between(checking, ended);
        let background_rate = between(activated, ended).per_second;
        // Without background work, the loop above has ended before its first sleep.
        let had_background_work = ended - activated >= POLL;
        let background =
            if had_background_work { format!("{background_rate:.0}") } else { "-".to_owned() };
        print!(
            "{:<15}{:>8.1}{:>26}{:>8}{:>18.0}{:>7.0}{background:>12}",
            format!("{version:?}"),
            (activated - checking).as_secs_f64(),
            before.longest_gap.as_millis(),
            during_check_and_background.longest_gap.as_millis(),
            before.per_second,
            during_check.per_second,
        );
        Ok(())
    }

    async fn start_writers(&self, phase: &Arc<Phase>) -> Result<Load<Acknowledgements>> {
        let mut writers = Load::new();
        for _ in 0..self.arguments.writers {
            let client = cluster::connect(&self.cluster).await?;
            writers.spawn(replace_rows(client, self.rows, Arc::clone(phase)));
        }
        Ok(writers)
    }

    /// Runs `quorate module deploy`, and samples the memory until it has ended.
    async fn deploy(&mut self, version: Version, flags: &[&str]) -> Result<()> {
        let mut command = self.cluster.quorate_command(&[
            "module",
            "deploy",
            "--wait=1h",
            "--max-pause=1h",
            "--yes",
        ]);
        command.arg(self.modules.file(version)).args(flags);
        let deploying = tokio::task::spawn_blocking(move || command.output());
        while !deploying.is_finished() {
            self.wait_and_sample().await?;
        }
        let output = deploying.await??;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Waits until the background work is done. Returns its rows per second, or `None` if no work was left.
    async fn finish_background_work(&mut self) -> Result<Option<f64>> {
        let Some(first) = self.background_work().await? else { return Ok(None) };
        let began = Instant::now();
        while self.background_work().await?.is_some() {
            self.wait_and_sample().await?;
        }
        Ok(Some((self.rows - first.done) as f64 / began.elapsed().as_secs_f64()))
    }

    /// Asks the leader for the progress of the background work. Returns `None` if there is none.
    async fn background_work(&mut self) -> Result<Option<TableWork>> {
        let leader = self.cluster.wait_for_leader().await?;
        let (_, overview) = self.cluster.get(leader, "/v1/modules").await?;
        let overview: ModuleOverview = serde_json::from_str(&overview)?;
        let work = overview.background.into_iter().find_map(|table| table.work);
        ensure!(!work.as_ref().is_some_and(|work| work.failing), "the background work fails");
        Ok(work)
    }

    /// Sleeps for [`POLL`], and updates `memory_max`.
    async fn wait_and_sample(&mut self) -> Result<()> {
        tokio::time::sleep(POLL).await;
        self.memory_max = self.memory_max.max(load::resident(&self.cluster)?);
        Ok(())
    }
}

/// One writer: replaces random rows until the phase ends.
async fn replace_rows(client: Client, rows: u64, phase: Arc<Phase>) -> Result<Acknowledgements> {
    let mut acknowledgements = Acknowledgements::default();
    while !phase.has_ended() {
        let began = Instant::now();
        write(&client, fastrand::u64(..rows), 1).await?;
        acknowledgements.add(began.elapsed());
    }
    client.close().await?;
    Ok(acknowledgements)
}

/// Gives new random content to `count` rows, from the id `first` on.
async fn write(client: &Client, first: u64, count: u64) -> Result<()> {
    let command = serde_json::json!({ "write": { "first": first, "count": count } });
    client.call_bytes(command.to_string().into()).await?;
    Ok(())
}
