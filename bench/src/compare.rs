//! Quorate beside etcd, ZooKeeper and NATS JetStream, with three servers each on this computer. Every
//! write is flushed to disk on a majority before its response.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_tests::DEADLINE;
use serde_json::{Map, Value};
use tokio::time::{interval, timeout};

use crate::closed_loop::{
    self, Connection, Phase, Request, WARM_UP, creations_per_second, key, random_keys,
};
use crate::cluster;
use crate::machine::name;

mod etcd;
mod nats;
mod servers;
mod zookeeper;

use etcd::Etcd;
use nats::Nats;
use servers::{ServerGroup, Servers};
use zookeeper::ZooKeeper;

/// Connections that share the requests.
const CONNECTIONS: usize = 8;
/// Time between the attempts to write while there is no leader.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Systems to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "quorate,etcd,zookeeper,nats")]
    systems: Vec<SystemName>,
    /// Another build of `quorate`, which is measured in turn with the systems
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Writes in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256,1024")]
    writes: Vec<usize>,
    /// Reads in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,256")]
    reads: Vec<usize>,
    /// Number of keys
    #[arg(long, default_value_t = 1000)]
    keys: u64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Rounds over all systems. Every second round has the opposite order.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Format of the results
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum SystemName {
    Quorate,
    #[value(hide = true)]
    Baseline,
    Etcd,
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// JetStream with `sync_interval: always`
    Nats,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Table,
    Json,
}

/// Names and values of a row of results.
type Values = Vec<(&'static str, f64)>;

/// Values of each round, by table, requests in flight and system.
type Results = BTreeMap<(&'static str, usize, SystemName), Vec<Values>>;

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let mut results = Results::new();
    let mut systems = arguments.systems.clone();
    if arguments.baseline.is_some() {
        systems.insert(0, SystemName::Baseline);
    }
    let keys = arguments.keys;
    for round in 1..=arguments.rounds {
        for &system in &systems {
            eprintln!("round {round} of {}: {}", arguments.rounds, name(system));
            let rows = match system {
                SystemName::Quorate => measure(cluster::start(binary).await?, arguments).await,
                SystemName::Baseline => {
                    let baseline =
                        arguments.baseline.as_deref().context("--baseline is missing")?;
                    measure(cluster::start(Some(baseline)).await?, arguments).await
                }
                SystemName::Etcd => measure(Servers::<Etcd>::start(keys).await?, arguments).await,
                SystemName::ZooKeeper => {
                    measure(Servers::<ZooKeeper>::start(keys).await?, arguments).await
                }
                SystemName::Nats => measure(Servers::<Nats>::start(keys).await?, arguments).await,
            };
            for (table, in_flight, values) in rows.with_context(|| name(system))? {
                results.entry((table, in_flight, system)).or_default().push(values);
            }
        }
        systems.reverse();
    }
    print(&results, arguments.output);
    Ok(())
}

/// Measures one system. Returns the tables, requests in flight, and values of the rows.
async fn measure<G: ServerGroup>(
    mut servers: G,
    arguments: &Arguments,
) -> Result<Vec<(&'static str, usize, Values)>> {
    let leader = servers.client_addresses().swap_remove(servers.leader().await?);
    let idle_memory = memory_mib(&servers)?;
    // Reads need all keys.
    let all = |_| (0..arguments.keys).map(|number| Request::Set(key(number)));
    let phase = Arc::default();
    let load = closed_loop::start::<G::Client, _, _>(&leader, 64, 1, &phase, all).await?;
    closed_loop::total(load).await?;

    let mut rows = Vec::new();
    for &in_flight in &arguments.writes {
        let values = requests(&servers, &leader, in_flight, arguments, Request::Set).await?;
        rows.push(("writes", in_flight, values));
    }
    let memory = memory_mib(&servers)?;
    for &in_flight in &arguments.reads {
        let values = requests(&servers, &leader, in_flight, arguments, Request::Get).await?;
        rows.push(("reads", in_flight, values));
    }
    let seconds = Duration::from_secs_f64(arguments.seconds);
    let sessions = creations_per_second::<G::Client>(&leader, seconds).await?;
    let failover = failover(&mut servers).await?;
    let values = vec![
        ("sessions-per-second", sessions),
        ("failover-ms", failover.as_secs_f64() * 1e3),
        ("idle-memory-mib", idle_memory),
        ("memory-mib", memory),
    ];
    rows.push(("servers", 0, values));
    Ok(rows)
}

async fn requests<G: ServerGroup>(
    servers: &G,
    leader: &str,
    in_flight: usize,
    arguments: &Arguments,
    request: fn(String) -> Request,
) -> Result<Values> {
    let phase = Arc::new(Phase::default());
    let keys = arguments.keys;
    let requests = |n| random_keys(n, keys).map(request);
    let load =
        closed_loop::start::<G::Client, _, _>(leader, in_flight, CONNECTIONS, &phase, requests);
    let load = load.await?;
    tokio::time::sleep(WARM_UP).await;
    let cpu_before = cpu(servers)?;
    let seconds = phase.run(Duration::ZERO, Duration::from_secs_f64(arguments.seconds)).await;
    let cpu = cpu(servers)?.saturating_sub(cpu_before);
    let latencies = closed_loop::total(load).await?;
    let count = latencies.count();
    let [median, p99, _] = latencies.quantiles().map(|us| f64::from(us) / 1e3);
    Ok(vec![
        ("in-flight", in_flight as f64),
        ("ops-per-second", count / seconds),
        ("p50-ms", median),
        ("p99-ms", p99),
        ("cpu-us-per-op", cpu.as_secs_f64() * 1e6 / count),
    ])
}

/// Kills the leader. Returns the time until another server has accepted a write.
async fn failover<G: ServerGroup>(servers: &mut G) -> Result<Duration> {
    let leader = servers.leader().await?;
    let mut others = servers.client_addresses();
    others.remove(leader);
    let started = Instant::now();
    servers.kill(leader)?;
    timeout(DEADLINE, write_to_any::<G::Client>(&others)).await.context("no write succeeds")?;
    Ok(started.elapsed())
}

/// Begins writes at all servers again and again, until one succeeds. Earlier attempts keep running,
/// because on a slow disk their responses come late.
async fn write_to_any<C: Connection>(addresses: &[String]) {
    let mut ticks = interval(ATTEMPT_INTERVAL);
    let mut attempts = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => attempts.extend(addresses.iter().map(|address| write::<C>(address))),
            Some(written) = attempts.next() => {
                if written.is_ok() {
                    return;
                }
            }
        }
    }
}

/// Connects to a server and writes a key.
async fn write<C: Connection>(address: &str) -> Result<()> {
    let mut connection = C::open(address).await?;
    connection.send(1, Request::Set(key(0)))?;
    connection.response().await.map(drop)
}

/// Returns the CPU time of all servers.
fn cpu(servers: &impl ServerGroup) -> Result<Duration> {
    Ok(servers.usages()?.iter().map(|usage| usage.cpu).sum())
}

/// Returns the resident memory of the largest server.
fn memory_mib(servers: &impl ServerGroup) -> Result<f64> {
    let resident = servers.usages()?.into_iter().map(|usage| usage.resident_bytes);
    Ok((resident.max().context("there are no servers")? >> 20) as f64)
}

/// Prints the median of each value over all rounds.
fn print(results: &Results, output: Output) {
    let mut json = BTreeMap::<_, Vec<Value>>::new();
    let mut last_table = "";
    for ((table, _, system), rounds) in results {
        let names = rounds[0].iter().map(|(name, _)| *name);
        let medians = (0..rounds[0].len()).map(|column| {
            let mut values: Vec<f64> = rounds.iter().map(|values| values[column].1).collect();
            values.sort_unstable_by(f64::total_cmp);
            let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
            if median < 100.0 { (median * 100.0).round() / 100.0 } else { median.round() }
        });
        match output {
            Output::Table => {
                if *table != last_table {
                    last_table = table;
                    print!("\n{table:<12}");
                    names.for_each(|name| print!(" {name:>19}"));
                    println!();
                }
                print!("{:<12}", name(*system));
                medians.for_each(|median| print!(" {median:>19}"));
                println!();
            }
            Output::Json => {
                let mut row: Map<_, _> =
                    names.map(str::to_owned).zip(medians.map(to_json)).collect();
                row.insert("system".to_owned(), name(*system).into());
                json.entry(*table).or_default().push(row.into());
            }
        }
    }
    if output == Output::Json {
        println!("{}", serde_json::json!(json));
    }
}

/// Writes whole numbers without a decimal point.
fn to_json(number: f64) -> Value {
    if number.fract() == 0.0 { Value::from(number as u64) } else { Value::from(number) }
}
