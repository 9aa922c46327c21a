//! `deploy`: measures how long commands pause while a module is deployed.
//!
//! Clients write all the time. Each deployment gets a *window* of time, which is compared with an equally long one
//! without a deployment. A *gap* is a time in which no command was acknowledged.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_tests::Cluster;

use crate::closed_loop::{Latencies, Phase};
use crate::module_versions::enlarge;
use crate::timeline::{Timeline, Window};
use crate::{cluster, load};

mod changed_line;

const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");
/// Pause between windows, so that the nodes can finish the work of the last deployment.
const PAUSE: Duration = Duration::from_millis(500);
const DEPLOY_TIMEOUT: &str = "60s";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of rounds. Each deploys a new version, then the version before it, which the nodes have
    /// compiled already, and then the new one again.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Instead, measure the time to deploy one changed line of TypeScript in each round, without load
    #[arg(long)]
    changed_line: bool,
    /// Commands in flight
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Sessions that share the commands
    #[arg(long, default_value_t = 8)]
    sessions: usize,
    /// Number of keys that are set, in a fixed pseudo-random order
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Seconds of a time window. A window ends later if its deployment takes longer, and the window
    /// without a deployment is as long.
    #[arg(long, default_value_t = 2.5)]
    window: f64,
    /// Seconds before the first window
    #[arg(long, default_value_t = 3.0)]
    warm_up: f64,
    /// Number of copies of each function in the deployed module
    #[arg(long, default_value_t = 4)]
    copies: usize,
}

/// Two windows of the same length: one with a deployment, and one without.
struct Pair {
    /// The start of the window without a deployment.
    without: Instant,
    /// The start of the window with the deployment.
    with: Instant,
    length: Duration,
    /// Time that `quorate module deploy` took.
    took: Duration,
    /// Time in which the leader applied the entry that activates the module.
    activation: Duration,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    if arguments.changed_line {
        return Box::pin(changed_line::run(binary, arguments.rounds)).await;
    }
    let mut cluster = cluster::start(binary).await?;
    let folder = tempfile::tempdir()?;
    let file = |version: usize| folder.path().join(format!("{version}.wasm"));
    for version in 0..=arguments.rounds {
        std::fs::write(file(version), enlarge(KV, arguments.copies, &format!("1.{version}.0"))?)?;
    }
    let (in_flight, sessions) = (arguments.in_flight, arguments.sessions);
    println!(
        "module kv with {} copies of each function: {} KB; {in_flight} commands in flight over \
         {sessions} sessions",
        arguments.copies,
        std::fs::metadata(file(0))?.len() / 1000,
    );
    let phase = Arc::new(Phase::default());
    phase.measure();
    let load = load::start_sets(&mut cluster, in_flight, sessions, arguments.keys, &phase).await?;
    tokio::time::sleep(Duration::from_secs_f64(arguments.warm_up)).await;
    // Deploy version 0 without measuring it, so that the first round has a compiled version to go back to.
    deploy(&cluster, &file(0)).await?;

    // The measurements with a version that the nodes must compile first, and with one that they have compiled before.
    let mut new = Vec::new();
    let mut known = Vec::new();
    let window = Duration::from_secs_f64(arguments.window);
    for round in 1..=arguments.rounds {
        new.push(measure(&mut cluster, file(round), window).await?);
        known.push(measure(&mut cluster, file(round - 1), window).await?);
        // Return to the new version, so that each round begins with the version of the round before.
        deploy(&cluster, &file(round)).await?;
    }
    phase.end();
    let timeline = Timeline::of(load).await?;
    print_pairs("a new version", &new, &timeline);
    print_pairs("a version that the nodes have compiled", &known, &timeline);
    cluster::check_equal(&cluster).await
}

/// Measures a window without a deployment, and then one with it.
async fn measure(cluster: &mut Cluster, file: PathBuf, window: Duration) -> Result<Pair> {
    tokio::time::sleep(PAUSE).await;
    let before = activation_time(cluster).await?;
    let mut without = Instant::now();
    tokio::time::sleep(window).await;
    let with = Instant::now();
    let took = deploy(cluster, &file).await?;
    let length = window.max(took);
    tokio::time::sleep(length - took).await;
    let activation = activation_time(cluster).await?.saturating_sub(before);
    if length > window {
        // The deployment took longer than the window without one. Both must be equally long, so repeat that window.
        tokio::time::sleep(PAUSE).await;
        without = Instant::now();
        tokio::time::sleep(length).await;
    }
    Ok(Pair { without, with, length, took, activation })
}

/// Returns the total time that the leader has spent applying activations.
async fn activation_time(cluster: &mut Cluster) -> Result<Duration> {
    let leader = cluster.wait_for_leader().await?;
    let metrics = cluster.metrics(leader).await?;
    let seconds = metrics.fraction("quorate_module_activation_duration_seconds_sum");
    Ok(Duration::from_secs_f64(seconds))
}

/// Runs `quorate module deploy`, and returns the time that it took.
async fn deploy(cluster: &Cluster, file: &Path) -> Result<Duration> {
    let file = file.to_str().context("the path is not UTF-8")?;
    let mut command =
        cluster.quorate_command(&["module", "deploy", file, "--timeout", DEPLOY_TIMEOUT]);
    let started = Instant::now();
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    let took = started.elapsed();
    // The CLI also succeeds if the module is "already active", but then there was nothing to measure.
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && !text.contains("already"),
        "not deployed: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(took)
}

fn print_pairs(what: &str, pairs: &[Pair], timeline: &Timeline) {
    let took = Spread::of(pairs.iter().map(|pair| pair.took));
    let activation = Spread::of(pairs.iter().map(|pair| pair.activation));
    println!(
        "\n{what}, {} deployments: median {:.0} ms, max {:.0} ms; the leader applied the activation \
         in {:.1} ms (median), max {:.1} ms",
        pairs.len(),
        ms(took.median),
        ms(took.max),
        ms(activation.median),
        ms(activation.max),
    );
    let mut without = Vec::new();
    let mut with = Vec::new();
    for pair in pairs {
        without.push(timeline.window(pair.without, pair.length));
        with.push(timeline.window(pair.with, pair.length));
    }
    println!(
        "{:<20} {:>13} {:>10} {:>9} {:>9} {:>9} {:>9}",
        "windows", "median gap ms", "max gap ms", "ops/s", "p50 us", "p99 us", "max us"
    );
    let without = print_windows("without deployment", &without);
    let with = print_windows("with deployment", &with);
    println!(
        "{:<20} {:>13.1} {:>10.1}",
        "difference",
        ms(with.median) - ms(without.median),
        ms(with.max) - ms(without.max)
    );
}

/// Prints the totals of some windows, and returns the median and maximum of their longest gaps.
fn print_windows(what: &str, windows: &[Window]) -> Spread {
    let gaps = Spread::of(windows.iter().map(|window| window.longest_gap));
    let mut all = Latencies::default();
    windows.iter().for_each(|window| all.extend(window.latencies.clone()));
    let [median, p99, max] = all.quantiles();
    let per_second = windows.iter().map(|window| window.per_second).sum::<f64>();
    println!(
        "{what:<20} {:>13.1} {:>10.1} {:>9.0} {median:>9} {p99:>9} {max:>9}",
        ms(gaps.median),
        ms(gaps.max),
        per_second / windows.len().max(1) as f64,
    );
    gaps
}

#[derive(Debug, Clone, Copy)]
struct Spread {
    median: Duration,
    max: Duration,
}

impl Spread {
    fn of(durations: impl Iterator<Item = Duration>) -> Self {
        let mut sorted: Vec<_> = durations.collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
        Self { median, max: sorted.last().copied().unwrap_or_default() }
    }
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
