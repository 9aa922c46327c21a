//! Commands per second, latency, CPU time and memory under load.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_client::Client;
use quorate_tests::{Cluster, Usage, kv};

use crate::closed_loop::{
    self, Connection, Latencies, Load, Phase, Request, VALUE, key, random_sets,
};
use crate::session::Session;
use crate::stages::{Snapshot, Stages};
use crate::{cluster, disk};

/// Interval at which the memory of the nodes is read.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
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
    let cpu_before = cpu(&cluster)?;
    tokio::time::sleep(IDLE_TIME).await;
    let idle = (cpu(&cluster)? - cpu_before).as_secs_f64() / IDLE_TIME.as_secs_f64();
    let fsync = disk::fdatasync(cluster.folder())?;
    let [median, p99, _] = fsync.quantiles();
    println!("fdatasync of a 4 KiB page: median {median} us, 99th percentile {p99} us");
    println!(
        "idle nodes: up to {} MiB each, {:.1} % of one processor together",
        mebibytes(resident(&cluster)?),
        idle * 100.0
    );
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
        let measured = measure(&mut cluster, in_flight, arguments).await?;
        let [median, p99, max] = measured.latencies.quantiles();
        println!(
            "{in_flight:>9} {:>9.0} {median:>9} {p99:>9} {max:>9} {:>15.1} {:>13.1} {:>10}",
            measured.per_second,
            measured.node_cpu_us,
            measured.own_cpu_us,
            mebibytes(measured.resident_max),
        );
        stages.push((in_flight, measured.stages));
    }
    for (in_flight, stages) in stages {
        println!("\nmean time of the stages with {in_flight} in flight, in us:");
        stages.print();
    }
    cluster::check_equal(&cluster).await
}

struct Measured {
    per_second: f64,
    latencies: Latencies,
    /// CPU time of all nodes per command, in microseconds.
    node_cpu_us: f64,
    /// CPU time of this process per command, in microseconds.
    own_cpu_us: f64,
    /// Largest resident memory of a node.
    resident_max: u64,
    stages: Stages,
}

async fn measure(
    cluster: &mut Cluster,
    in_flight: usize,
    arguments: &Arguments,
) -> Result<Measured> {
    let phase = Arc::new(Phase::default());
    let (sessions, keys) = (arguments.sessions, arguments.keys);
    let load = match arguments.generator {
        Generator::Client => {
            let endpoints = cluster.endpoints().join(",");
            let sets = |n| random_sets(n, keys);
            let load = closed_loop::start::<LibrarySession, _, _>(
                &endpoints, in_flight, sessions, &phase, sets,
            );
            load.await?
        }
        Generator::Plain => start_sets(cluster, in_flight, sessions, keys, &phase).await?,
    };
    tokio::time::sleep(Duration::from_secs(arguments.warm_up)).await;

    let stages_before = Snapshot::take(cluster).await?;
    let (nodes_before, own_before) = (cpu(cluster)?, own_cpu()?);
    let started = Instant::now();
    phase.measure();
    let mut resident_max = 0;
    while started.elapsed() < Duration::from_secs(arguments.seconds) {
        resident_max = resident_max.max(resident(cluster)?);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    phase.end();
    let took = started.elapsed();
    let (nodes_after, own_after) = (cpu(cluster)?, own_cpu()?);
    let stages = Snapshot::take(cluster).await?.since(&stages_before);

    let latencies = closed_loop::total(load).await?;
    let count = latencies.count();
    let per_command =
        |after: Duration, before: Duration| (after - before).as_micros() as f64 / count;
    Ok(Measured {
        per_second: count / took.as_secs_f64(),
        node_cpu_us: per_command(nodes_after, nodes_before),
        own_cpu_us: per_command(own_after, own_before),
        latencies,
        resident_max,
        stages,
    })
}

/// Starts sessions with the leader that set keys until `phase` ends.
pub(crate) async fn start_sets<R: closed_loop::Record>(
    cluster: &mut Cluster,
    in_flight: usize,
    sessions: usize,
    keys: u64,
    phase: &Arc<Phase>,
) -> Result<Load<R>> {
    let leader = cluster::leader_address(cluster).await?;
    let sets = |n| random_sets(n, keys);
    closed_loop::start::<Session, _, _>(&leader, in_flight, sessions, phase, sets).await
}

/// Sets each key once.
pub(crate) async fn set_each(
    cluster: &mut Cluster,
    keys: Range<u64>,
    sessions: usize,
) -> Result<()> {
    let leader = cluster::leader_address(cluster).await?;
    let sets = |n: usize| keys.clone().skip(n).step_by(sessions).map(|n| Request::Set(key(n)));
    let phase = Arc::default();
    let load = closed_loop::start::<Session, _, _>(&leader, 64 * sessions, sessions, &phase, sets);
    closed_loop::total(load.await?).await?;
    Ok(())
}

/// A session of the client library.
pub(crate) struct LibrarySession {
    client: Client,
    responses: FuturesUnordered<BoxFuture<'static, Result<u64>>>,
}

impl Connection for LibrarySession {
    /// `address` has the endpoints of all nodes, separated by commas.
    async fn open(address: &str) -> Result<Self> {
        let client = Client::builder(address.split(',')).connect().await?;
        Ok(Self { client, responses: FuturesUnordered::new() })
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        let client = self.client.clone();
        self.responses.push(Box::pin(async move {
            match request {
                Request::Set(key) => drop(client.call_bytes(kv::set(&key, VALUE)).await?),
                Request::Get(key) => drop(client.query_bytes(kv::get(&key)).await?),
            }
            Ok(number)
        }));
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        self.responses.next().await.context("no request is in flight")?
    }
}

fn usages(cluster: &Cluster) -> Result<Vec<Usage>> {
    cluster.ids().into_iter().map(|id| cluster.usage(id)).collect()
}

/// Returns the CPU time of all nodes since their start.
pub(crate) fn cpu(cluster: &Cluster) -> Result<Duration> {
    Ok(usages(cluster)?.iter().map(|usage| usage.cpu).sum())
}

pub(crate) fn resident(cluster: &Cluster) -> Result<u64> {
    let resident = usages(cluster)?.into_iter().map(|usage| usage.resident_bytes);
    resident.max().context("a cluster has nodes")
}

fn own_cpu() -> Result<Duration> {
    Ok(Usage::of(std::process::id())?.cpu)
}

fn mebibytes(bytes: u64) -> u64 {
    bytes >> 20
}
