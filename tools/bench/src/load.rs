//! `load`: measures commands per second, latency, CPU time and memory of three nodes with the module kv. It also prints
//! how long each stage of a command takes, such as batching, committing and running the module.
//!
//! Other benchmarks use the functions at the end to start their load.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use quorate_tests::{Cluster, Usage};

use crate::closed_loop::{self, Latencies, Load, Phase, random_sets};
use crate::cost::Cost;
use crate::library::LibrarySession;
use crate::session::Session;
use crate::stages::{Snapshot, Stages};
use crate::{cluster, disk};

/// Time in which the idle nodes are measured.
const IDLE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Commands in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    in_flight: Vec<usize>,
    /// Sessions that share the commands
    #[arg(long, default_value_t = 8)]
    sessions: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Seconds before each measurement
    #[arg(long, default_value_t = 3)]
    warm_up: u64,
    /// Source of the commands
    #[arg(long, value_enum, default_value_t = Generator::Plain)]
    generator: Generator,
    /// Number of keys that are set, in a fixed pseudo-random order
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Set each key once before the first measurement
    #[arg(long)]
    fill: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Generator {
    /// The client library, as an application uses it
    Client,
    /// Frames over TCP, which leave the processor to the nodes
    Plain,
}

pub(crate) async fn run(mut cluster: Cluster, arguments: &Arguments) -> Result<()> {
    print_idle_costs(&cluster).await?;
    if arguments.fill {
        let started = Instant::now();
        set_each(&mut cluster, 0..arguments.keys, arguments.sessions).await?;
        println!("set {} keys in {:.1} s", arguments.keys, started.elapsed().as_secs_f64());
    }
    println!(
        "\n{:>9} {:>9} {:>9} {:>9} {:>9} {:>15} {:>13} {:>10}",
        "in flight",
        "ops/s",
        "p50 us",
        "p99 us",
        "max us",
        "node CPU us/op",
        "load CPU",
        "memory MiB"
    );
    let mut stages = Vec::new();
    for &in_flight in &arguments.in_flight {
        let (latencies, cost, stage_times) = measure(&mut cluster, in_flight, arguments).await?;
        let [median, p99, max] = latencies.quantiles();
        let per_command = |cpu: Duration| cpu.as_micros() as f64 / latencies.count();
        println!(
            "{in_flight:>9} {:>9.0} {median:>9} {p99:>9} {max:>9} {:>15.1} {:>13.1} {:>10}",
            latencies.count() / cost.seconds,
            per_command(cost.server_cpu),
            per_command(cost.load_cpu),
            mebibytes(cost.resident_max),
        );
        stages.push((in_flight, stage_times));
    }
    for (in_flight, stages) in stages {
        println!("\nmean time of the stages with {in_flight} in flight, in us:");
        stages.print();
    }
    cluster::check_equal(&cluster).await
}

/// Measures and prints the time of a sync to disk, and the memory and CPU time of the nodes without load.
async fn print_idle_costs(cluster: &Cluster) -> Result<()> {
    let cpu_before = cpu(cluster)?;
    tokio::time::sleep(IDLE_TIME).await;
    let idle = (cpu(cluster)? - cpu_before).as_secs_f64() / IDLE_TIME.as_secs_f64();
    let fsync = disk::fdatasync(cluster.folder())?;
    let [median, p99, _] = fsync.quantiles();
    println!("fdatasync of a 4 KiB page: median {median} us, 99th percentile {p99} us");
    println!(
        "idle nodes: up to {} MiB each, {:.1} % of one processor together",
        mebibytes(resident(cluster)?),
        idle * 100.0
    );
    Ok(())
}

/// Starts a load with `in_flight` commands, warms it up, and measures it.
async fn measure(
    cluster: &mut Cluster,
    in_flight: usize,
    arguments: &Arguments,
) -> Result<(Latencies, Cost, Stages)> {
    // `phase` tells all connections whether the load is warming up, being measured, or ending.
    let phase = Arc::new(Phase::default());
    let (sessions, keys) = (arguments.sessions, arguments.keys);
    let load = match arguments.generator {
        Generator::Client => {
            let endpoints = cluster.endpoints().join(",");
            let sets = |connection| random_sets(connection, keys);
            let load = closed_loop::start::<LibrarySession, _, _>(
                &endpoints, in_flight, sessions, &phase, sets,
            );
            load.await?
        }
        Generator::Plain => start_sets(cluster, in_flight, sessions, keys, &phase).await?,
    };
    tokio::time::sleep(Duration::from_secs(arguments.warm_up)).await;

    // A `Snapshot` is a reading of the nodes' metrics. The difference of two readings gives the times of the stages.
    let stages_before = Snapshot::take(cluster).await?;
    let length = Duration::from_secs(arguments.seconds);
    let cost = Cost::measure(&phase, length, || usages(cluster)).await?;
    let stages = Snapshot::take(cluster).await?.since(&stages_before);
    Ok((closed_loop::total(load).await?, cost, stages))
}

/// Opens sessions with the leader, which send `set` commands for random keys until `phase` ends. The load is a *closed
/// loop*: each response triggers the next command, so that `in_flight` commands are always under way.
pub(crate) async fn start_sets<R: closed_loop::Record>(
    cluster: &mut Cluster,
    in_flight: usize,
    sessions: usize,
    keys: u64,
    phase: &Arc<Phase>,
) -> Result<Load<R>> {
    let leader = cluster::leader_address(cluster).await?;
    let sets = |connection| random_sets(connection, keys);
    closed_loop::start::<Session, _, _>(&leader, in_flight, sessions, phase, sets).await
}

/// Sets each key once.
pub(crate) async fn set_each(
    cluster: &mut Cluster,
    keys: Range<u64>,
    sessions: usize,
) -> Result<()> {
    let leader = cluster::leader_address(cluster).await?;
    closed_loop::set_each::<Session>(&leader, keys, sessions).await
}

pub(crate) fn usages(cluster: &Cluster) -> Result<Vec<Usage>> {
    cluster.ids().into_iter().map(|id| cluster.usage(id)).collect()
}

/// Returns the CPU time of all nodes since their start.
pub(crate) fn cpu(cluster: &Cluster) -> Result<Duration> {
    Ok(usages(cluster)?.iter().map(|usage| usage.cpu).sum())
}

/// Returns the resident memory of the largest node, in bytes.
pub(crate) fn resident(cluster: &Cluster) -> Result<u64> {
    let resident = usages(cluster)?.into_iter().map(|usage| usage.resident_bytes);
    resident.max().context("a cluster has nodes")
}

fn mebibytes(bytes: u64) -> u64 {
    bytes >> 20
}
