//! Quorate beside other systems, with three servers each on this computer. README.md has the method.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use clap::builder::RangedU64ValueParser;
use quorate_tests::{Cluster, Settings};

use crate::cluster;
use crate::http::{HttpConnection, KvRoutes};
use crate::library::LibrarySession;
use crate::machine::name;
use crate::session::Session;

pub(crate) mod chart;
mod delays;
mod etcd;
mod launch;
mod ledger;
mod measurements;
mod nats;
mod ratios;
mod restate;
mod results;
mod servers;
mod transfers;
mod zookeeper;

use delays::Limit;
use etcd::Etcd;
use measurements::Measurements;
use nats::Nats;
use restate::Restate;
use results::{Results, Row};
use servers::{ServerGroup as _, Servers, System};
use transfers::Bank;
use zookeeper::ZooKeeper;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Systems to measure
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_value = "quorate,http,etcd,zookeeper,nats,restate")]
    systems: Vec<SystemName>,
    /// Another build of `quorate`, which is measured in turn with the systems quorate and http
    #[arg(long, value_name = "FILE", value_parser = crate::existing_file)]
    baseline: Option<PathBuf>,
    /// Parts of the comparison to run
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_value = "writes,reads,transfers,sessions,failover")]
    parts: Vec<Part>,
    /// Writes in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "1,64,256,1024")]
    writes: Vec<usize>,
    /// Reads in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "1,256")]
    reads: Vec<usize>,
    /// Number of keys
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), default_value_t = 1000)]
    keys: u64,
    /// Accounts between which money is transferred. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(2), default_value = "10,10000")]
    accounts: Vec<usize>,
    /// Transfers in flight
    #[arg(long, value_parser = at_least(1), default_value_t = 64)]
    transfers: usize,
    /// The module of the template `ledger`. By default, it is built.
    #[arg(long, value_name = "FILE", value_parser = crate::existing_file)]
    ledger: Option<PathBuf>,
    /// Measure only single writes, with 1 ms each way between the servers, and 2 ms more for each sync
    #[arg(long, conflicts_with_all = ["parts", "writes", "chart"])]
    delayed: bool,
    /// Seconds of each measurement
    #[arg(long, value_parser = seconds, default_value = "2.5")]
    seconds: Duration,
    /// Rounds over all systems. Every second round has the opposite order.
    #[arg(long, value_parser = at_least(1), default_value_t = 3)]
    rounds: usize,
    /// Also write the results as JSON, after each round
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also draw the main results as SVG
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// This process was started by `launch`.
    #[arg(long, hide = true)]
    launched: bool,
}

fn at_least(least: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least..)
}

fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum SystemName {
    /// Quorate through the Rust client
    Quorate,
    #[value(hide = true)]
    Baseline,
    /// Quorate over HTTP, with idempotency keys
    Http,
    #[value(hide = true)]
    BaselineHttp,
    Etcd,
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// JetStream with `sync_interval: always`
    Nats,
    Restate,
}

impl SystemName {
    /// Returns the same way into the build of `--baseline`.
    fn baseline(self) -> Option<Self> {
        match self {
            Self::Quorate => Some(Self::Baseline),
            Self::Http => Some(Self::BaselineHttp),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Writes,
    Reads,
    Transfers,
    Sessions,
    Failover,
}

pub(crate) async fn run(binary: Option<&Path>, mut arguments: Arguments) -> Result<()> {
    if arguments.delayed {
        (arguments.parts, arguments.writes) = (vec![Part::Writes], vec![1]);
    }
    if !arguments.launched {
        match launch::exec(binary, &arguments)? {}
    }
    let has_baseline = arguments.baseline.is_some();
    let in_turn = |system: &SystemName| [system.baseline().filter(|_| has_baseline), Some(*system)];
    let mut systems: Vec<_> = arguments.systems.iter().flat_map(in_turn).flatten().collect();
    let mut results = Results::default();
    for round in 1..=arguments.rounds {
        let limit = arguments.delayed.then(Limit::measure).transpose()?;
        for &system in &systems {
            eprintln!("round {round} of {}: {}", arguments.rounds, name(system));
            let rows = Box::pin(measure(system, binary, &arguments)).await;
            for row in rows.with_context(|| name(system))? {
                if let Some(beside) = limit.as_ref().and_then(|limit| limit.beside(&row)) {
                    results.add(system, beside);
                }
                results.add(system, row);
            }
        }
        systems.reverse();
        if let Some(file) = &arguments.json {
            let json = format!("{:#}\n", results.medians().0);
            fs::write(file, json).with_context(|| format!("write {}", file.display()))?;
        }
    }
    results.print();
    ratios::print(&results.medians());
    arguments.chart.map_or(Ok(()), |file| chart::write(&results.medians(), &file))
}

/// Starts a system, and measures all parts that it has. The failover comes last, because it kills a
/// server.
async fn measure(
    system: SystemName,
    binary: Option<&Path>,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    let is_baseline = matches!(system, SystemName::Baseline | SystemName::BaselineHttp);
    let settings = Settings {
        relay: arguments.delayed.then_some(delays::relay),
        ..cluster::settings(if is_baseline { arguments.baseline.as_deref() } else { binary })
    };
    match system {
        SystemName::Quorate | SystemName::Baseline => {
            let mut rows = Vec::new();
            if arguments.parts.iter().any(|part| *part != Part::Transfers) {
                let cluster = Cluster::start_with(settings.clone()).await?;
                let endpoints = cluster.endpoints().join(",");
                let mut kv = Measurements::new(cluster, endpoints, arguments);
                kv.keys::<LibrarySession>().await?;
                kv.servers.equal_hash().await?;
                kv.sessions::<Session>().await?;
                rows = kv.failover::<Session>().await?;
            }
            if arguments.parts.contains(&Part::Transfers) {
                let module = arguments.ledger.as_deref().context("--ledger is missing")?;
                let module = module.canonicalize()?.display().to_string();
                let cluster = Cluster::start_with(Settings { module, ..settings }).await?;
                let endpoints = cluster.endpoints().join(",");
                let mut ledger = Measurements::new(cluster, endpoints, arguments);
                ledger.transfers::<LibrarySession>().await?;
                ledger.servers.equal_hash().await?;
                rows.extend(ledger.rows);
            }
            Ok(rows)
        }
        SystemName::Http | SystemName::BaselineHttp => {
            let mut cluster = Cluster::start_with(Settings { http: true, ..settings }).await?;
            let leader = cluster.wait_for_leader().await?;
            let address = cluster.http_address(leader).to_string();
            let mut http = Measurements::new(cluster, address, arguments);
            http.keys::<HttpConnection<KvRoutes>>().await?;
            http.servers.equal_hash().await?;
            Ok(http.rows)
        }
        SystemName::Etcd => measure_all::<Etcd>(arguments).await,
        SystemName::ZooKeeper => measure_all::<ZooKeeper>(arguments).await,
        SystemName::Nats => {
            let mut nats = start::<Nats>(arguments).await?;
            nats.keys::<Nats>().await?;
            nats.sessions::<Nats>().await?;
            nats.failover::<Nats>().await
        }
        SystemName::Restate => {
            let mut restate = start::<Restate>(arguments).await?;
            restate.keys::<HttpConnection<Restate>>().await?;
            Ok(restate.rows)
        }
    }
}

async fn measure_all<S: System + Bank>(arguments: &Arguments) -> Result<Vec<Row>> {
    let mut peer = start::<S>(arguments).await?;
    peer.keys::<S>().await?;
    peer.transfers::<S>().await?;
    peer.sessions::<S>().await?;
    peer.failover::<S>().await
}

async fn start<S: System>(arguments: &Arguments) -> Result<Measurements<'_, Servers<S>>> {
    let mut servers = Servers::<S>::start(arguments.keys, arguments.delayed).await?;
    let leader = servers.leader_address().await?;
    Ok(Measurements::new(servers, leader, arguments))
}
