//! `compare`: measures Quorate and other systems under the same load, with three servers each on this machine.
//!
//! A *system* is a kind of server together with its client, such as etcd called from Python. A *peer* is any system
//! but Quorate. A *part* is a kind of measurement, such as writes or failover. Each round starts each system anew, and
//! measures the requested parts. The program prints the medians of the rounds. tools/bench/README.md has the method.
//!
//! Two parts move money between accounts. `transfers` compares Quorate with etcd and ZooKeeper, from Rust. `bank` also
//! writes a history, and compares Quorate with PostgreSQL and etcd, mostly from Node.js. The part `wholesale` compares
//! a whole application with PostgreSQL, and `tasks` compares reading, timers, bulk work and operations. `feed`
//! compares a consumer of events with one of NATS JetStream.
//!
//! A [`Driver`] makes the load, either in this process or in a child process. A [`Row`] is the result of one system
//! under one load. [`Measurements`] has methods that run the parts and collect their rows. They skip a part that was
//! not requested. The method `failover` ends the measurement, and returns all rows.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use quorate_client::Client;
use quorate_tests::{Cluster, Settings};

use crate::clients::{self, Language};
use crate::driver::Driver;
use crate::http::{HttpConnection, KvRoutes};
use crate::load_program::LoadProgram;
use crate::{at_least, cluster, loops, name, seconds, transfers};

mod bank;
pub(crate) mod chart;
mod delays;
mod etcd;
mod feed;
mod launch;
mod ledger;
mod measurements;
mod nats;
mod postgres;
mod ratios;
mod restate;
mod results;
mod servers;
mod tasks;
mod wholesale;
mod zookeeper;

use delays::Limit;
use etcd::Etcd;
use measurements::Measurements;
use nats::Nats;
use restate::Restate;
use results::{Medians, Results, Row};
use servers::{ServerGroup as _, Servers, System};
use tasks::{Shape, Task};
use zookeeper::ZooKeeper;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Systems to measure. Those that have none of the parts are left out.
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(
        default_value = "quorate,typescript,python,http,postgres-function,postgres-transaction,\
                           etcd,etcd-node,etcd-python,zookeeper,nats,restate"
    )]
    systems: Vec<SystemName>,
    /// Another build of `quorate`, which is measured in turn with the first, through each client
    #[arg(long, value_name = "FILE", value_parser = crate::existing_file)]
    baseline: Option<PathBuf>,
    /// Parts of the comparison to run
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_value = "writes,reads,transfers,bank,sessions,failover")]
    parts: Vec<Part>,
    /// Writes in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "1,256")]
    writes: Vec<usize>,
    /// Reads in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "256")]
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
    /// Transfers in flight in the part `bank`. Each number is measured, and the largest also on ten accounts.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "1,16,256")]
    bank_transfers: Vec<usize>,
    /// Calls in flight in the part `wholesale`. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "1,16,128")]
    wholesale_calls: Vec<usize>,
    /// Warehouses in the part `wholesale`, each with about 47,000 rows. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "4")]
    warehouses: Vec<usize>,
    /// Seconds of each measurement in the part `wholesale`, which should include flushes
    #[arg(long, value_parser = seconds, default_value = "20")]
    wholesale_seconds: Duration,
    /// Tasks of the part `tasks`, by default all. Those that they depend on run too.
    #[arg(long, value_enum, value_delimiter = ',')]
    tasks: Vec<Task>,
    /// Rows of the table in the part `tasks`. Each number is measured.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "200000")]
    rows: Vec<usize>,
    /// Shape of the table in the part `tasks`
    #[arg(long, value_enum, default_value = "plain")]
    shape: Shape,
    /// Events that the consumer of the part `feed` must catch up with
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9_000_000), default_value_t = 1_000_000)]
    events: u64,
    /// Sizes of the pool of connections to PostgreSQL. The fastest for each load counts.
    #[arg(long, value_delimiter = ',', value_parser = at_least(1), default_value = "2,4,8,16,32,64")]
    pools: Vec<usize>,
    /// The module of `bank/module.rs`. By default, it is built.
    #[arg(long, value_name = "FILE", value_parser = crate::existing_file)]
    bank: Option<PathBuf>,
    /// The load program in `peers/`. By default, it is built.
    #[arg(long, value_name = "FILE", value_parser = crate::existing_file)]
    peers: Option<PathBuf>,
    /// Measure only single calls of the parts `writes` and `bank`, with 1 ms each way between the servers, and 2 ms more for each sync
    #[arg(long, conflicts_with_all = ["writes", "bank_transfers", "chart"])]
    delayed: bool,
    /// Seconds of each measurement outside the part `wholesale`. A sustained run includes several flushes.
    #[arg(long, value_parser = seconds, default_value = "20")]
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

// Each client of Quorate also has a hidden variant, in which it calls the other build, the one in `--baseline`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum SystemName {
    /// Quorate through the Rust client
    Quorate,
    #[value(hide = true)]
    Baseline,
    /// Quorate through the generated client in Node.js
    #[value(name = "typescript")]
    TypeScript,
    #[value(name = "baseline-typescript", hide = true)]
    BaselineTypeScript,
    /// Quorate through the generated client for asyncio
    Python,
    #[value(hide = true)]
    BaselinePython,
    /// Quorate over HTTP, with idempotency keys
    Http,
    #[value(hide = true)]
    BaselineHttp,
    /// PostgreSQL from Node.js, with one call of a stored function
    PostgresFunction,
    /// PostgreSQL from Node.js, with an ordinary transaction
    PostgresTransaction,
    Etcd,
    /// etcd through the package etcd3 in Node.js
    EtcdNode,
    /// etcd through the package aetcd in Python
    EtcdPython,
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// JetStream with `sync_interval: always`
    Nats,
    Restate,
}

impl SystemName {
    /// Returns the system that calls the build in `--baseline` through the same client.
    fn baseline(self) -> Option<Self> {
        match self {
            Self::Quorate => Some(Self::Baseline),
            Self::Http => Some(Self::BaselineHttp),
            Self::TypeScript => Some(Self::BaselineTypeScript),
            Self::Python => Some(Self::BaselinePython),
            _ => None,
        }
    }

    fn is_baseline(self) -> bool {
        Self::value_variants().iter().any(|system| system.baseline() == Some(self))
    }

    /// Returns the `quorate` that builds the modules of this system. A baseline builds its own, because its nodes may
    /// refuse those of a newer library.
    fn builder<'a>(self, quorate: &'a Path, arguments: &'a Arguments) -> &'a Path {
        arguments.baseline.as_deref().filter(|_| self.is_baseline()).unwrap_or(quorate)
    }

    /// Returns the language of the load, if a program in `clients/` makes it.
    fn language(self) -> Option<Language> {
        match self {
            Self::TypeScript | Self::BaselineTypeScript | Self::EtcdNode => {
                Some(Language::TypeScript)
            }
            Self::PostgresFunction | Self::PostgresTransaction => Some(Language::TypeScript),
            Self::Python | Self::BaselinePython | Self::EtcdPython => Some(Language::Python),
            _ => None,
        }
    }

    fn is_postgres(self) -> bool {
        matches!(self, Self::PostgresFunction | Self::PostgresTransaction)
    }

    /// Returns true if the system can be measured in this part.
    fn has(self, part: Part) -> bool {
        let is_write_or_read = matches!(part, Part::Writes | Part::Reads);
        match self {
            Self::Quorate | Self::Baseline => true,
            _ if part == Part::Feed => self == Self::Nats,
            Self::TypeScript | Self::BaselineTypeScript => {
                is_write_or_read || part.is_application()
            }
            Self::PostgresFunction => part.is_application(),
            Self::PostgresTransaction => part == Part::Bank,
            Self::Etcd | Self::ZooKeeper => !part.is_application(),
            Self::EtcdNode => is_write_or_read || part == Part::Bank,
            Self::Nats => !part.is_application() && part != Part::Transfers,
            Self::Python
            | Self::BaselinePython
            | Self::Http
            | Self::BaselineHttp
            | Self::EtcdPython
            | Self::Restate => is_write_or_read,
        }
    }

    /// Returns true if the program in `peers/` makes the load.
    fn is_in_peers(self) -> bool {
        matches!(self, Self::Etcd | Self::ZooKeeper | Self::Nats)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Writes,
    Reads,
    Transfers,
    Bank,
    Wholesale,
    Tasks,
    Feed,
    Sessions,
    Failover,
}

impl Part {
    /// Returns true for a part that PostgreSQL has too.
    fn is_application(self) -> bool {
        matches!(self, Self::Bank | Self::Wholesale | Self::Tasks)
    }

    fn has_own_servers(self) -> bool {
        self.is_application() || self == Self::Feed
    }
}

pub(crate) async fn run(binary: Option<&Path>, mut arguments: Arguments) -> Result<()> {
    if arguments.delayed {
        arguments.parts.retain(|part| matches!(part, Part::Writes | Part::Bank));
        ensure!(!arguments.parts.is_empty(), "--delayed has only the parts `writes` and `bank`");
        arguments.writes = vec![1];
        arguments.bank_transfers = vec![1];
    }
    arguments.systems.retain(|system| arguments.parts.iter().any(|part| system.has(*part)));
    ensure!(!arguments.systems.is_empty(), "none of the systems has one of the parts");
    if !arguments.launched {
        // Restate needs a network namespace, and `--delayed` needs strace. So build the missing files, and then run
        // this program again in that environment, with `--launched`. `exec` returns only an error, so no arm is needed.
        match launch::exec(binary, &arguments)? {}
    }

    let mut systems = systems_in_order(&arguments);
    let mut results = Results::default();
    for round in 1..=arguments.rounds {
        Box::pin(measure_round(round, &systems, binary, &arguments, &mut results)).await?;
        // Alternate the order, so that no system always runs first.
        systems.reverse();
        if let Some(file) = &arguments.json {
            let json = format!("{:#}\n", results.medians().0);
            fs::write(file, json).with_context(|| format!("write {}", file.display()))?;
        }
    }
    results.print();
    ratios::print(&results.medians());
    if let Some(file) = &arguments.chart {
        chart::write(&results.medians(), file)?;
    }
    Ok(())
}

/// Measures each system once, and adds its rows to `results`.
async fn measure_round(
    round: usize,
    systems: &[SystemName],
    binary: Option<&Path>,
    arguments: &Arguments,
    results: &mut Results,
) -> Result<()> {
    // `--delayed` compares each write with the least time that it can take: a round trip and a sync to disk.
    let lower_bound = if arguments.delayed { Some(Limit::measure()?) } else { None };
    for &system in systems {
        eprintln!("round {round} of {}: {}", arguments.rounds, name(system));
        let earlier = results.medians();
        let rows = Box::pin(measure(system, binary, arguments, &earlier)).await;
        // The results so far have taken minutes, so print them even after a failure.
        if rows.is_err() {
            results.print();
        }
        for row in rows.with_context(|| name(system))? {
            eprintln!("  {row}");
            // A row about writes gets a second row, which compares their time with the lower bound.
            if let Some(bound) = &lower_bound
                && let Some(comparison) = bound.beside(&row)
            {
                results.add(system, comparison);
            }
            results.add(system, row);
        }
    }
    Ok(())
}

/// Returns the systems of the first round. With `--baseline`, each client of Quorate is measured twice in a row: first
/// against the build in `--baseline`, and then against the main one.
fn systems_in_order(arguments: &Arguments) -> Vec<SystemName> {
    let mut systems = Vec::new();
    for &system in &arguments.systems {
        if arguments.baseline.is_some()
            && let Some(baseline) = system.baseline()
        {
            systems.push(baseline);
        }
        systems.push(system);
    }
    systems
}

/// Measures all parts that a system has. `earlier` has the results so far, which tell the fastest size of
/// PostgreSQL's connection pool.
async fn measure(
    system: SystemName,
    binary: Option<&Path>,
    arguments: &Arguments,
    earlier: &Medians,
) -> Result<Vec<Row>> {
    let binary = if system.is_baseline() { arguments.baseline.as_deref() } else { binary };
    let mut settings = cluster::settings(binary)?;
    if arguments.delayed {
        // The nodes then call each other through TCP proxies that delay the traffic.
        settings.relay = Some(delays::relay);
    }
    let mut rows = Vec::new();
    if arguments.parts.iter().any(|part| !part.has_own_servers() && system.has(*part)) {
        rows.extend(Box::pin(measure_store(system, settings.clone(), arguments)).await?);
    }
    if arguments.parts.contains(&Part::Bank) {
        rows.extend(Box::pin(bank::measure(system, settings.clone(), arguments, earlier)).await?);
    }
    if arguments.parts.contains(&Part::Wholesale) {
        rows.extend(
            Box::pin(wholesale::measure(system, settings.clone(), arguments, earlier)).await?,
        );
    }
    if arguments.parts.contains(&Part::Feed) && system.has(Part::Feed) {
        rows.push(Box::pin(feed::measure(system, settings.clone(), arguments)).await?);
    }
    if arguments.parts.contains(&Part::Tasks) {
        rows.extend(Box::pin(tasks::measure(system, settings, arguments)).await?);
    }
    Ok(rows)
}

/// Starts a system, and measures the parts that share their servers. The failover comes last, because it kills a server.
async fn measure_store(
    system: SystemName,
    settings: Settings,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    // The clients of etcd, ZooKeeper and NATS are in the load program in `peers/`.
    let load_program = || {
        let program = arguments.peers.as_deref().context("--peers is missing")?;
        anyhow::Ok(Driver::Program(LoadProgram::new(program, name(system))))
    };
    match system {
        SystemName::Quorate | SystemName::Baseline => measure_rust(settings, arguments).await,
        SystemName::Etcd => measure_all::<Etcd>(load_program()?, arguments).await,
        SystemName::ZooKeeper => measure_all::<ZooKeeper>(load_program()?, arguments).await,
        // NATS has all parts but transfers.
        SystemName::Nats => {
            let mut nats = start::<Nats>(load_program()?, arguments).await?;
            nats.writes_and_reads().await?;
            nats.sessions().await?;
            nats.failover().await
        }
        // PostgreSQL has only the applications.
        SystemName::PostgresFunction | SystemName::PostgresTransaction => Ok(Vec::new()),
        // The other systems have only writes and reads.
        SystemName::Restate => {
            let driver = Driver::Here(loops::start::<HttpConnection<Restate>>);
            measure_writes_and_reads::<Restate>(driver, arguments).await
        }
        SystemName::EtcdNode => {
            measure_writes_and_reads::<Etcd>(clients::etcd(Language::TypeScript)?, arguments).await
        }
        SystemName::EtcdPython => {
            measure_writes_and_reads::<Etcd>(clients::etcd(Language::Python)?, arguments).await
        }
        SystemName::Http
        | SystemName::BaselineHttp
        | SystemName::TypeScript
        | SystemName::BaselineTypeScript
        | SystemName::Python
        | SystemName::BaselinePython => measure_http(system.language(), settings, arguments).await,
    }
}

/// Measures Quorate through the Rust client. Transfers need a different module, so they get a cluster of their own.
///
/// After the writes and after the transfers, `equal_hash` checks that all nodes have the same data.
async fn measure_rust(settings: Settings, arguments: &Arguments) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    if arguments.parts.iter().any(|part| *part != Part::Transfers && !part.has_own_servers()) {
        let mut cluster = Cluster::start_with(settings.clone()).await?;
        let leader = cluster.leader_address().await?;
        let driver = Driver::Here(loops::start::<Client>);
        let mut kv = Measurements::new(cluster, driver, leader, arguments);
        kv.writes_and_reads().await?;
        kv.servers.equal_hash().await?;
        kv.sessions().await?;
        rows = kv.failover().await?;
    }
    if arguments.parts.contains(&Part::Transfers) {
        let module = arguments.ledger.as_deref().context("--ledger is missing")?;
        let module = module.canonicalize()?.display().to_string();
        let mut cluster = Cluster::start_with(Settings { module, ..settings }).await?;
        let leader = cluster.leader_address().await?;
        let driver = Driver::Here(transfers::start::<Client>);
        let mut ledger = Measurements::new(cluster, driver, leader, arguments);
        ledger.transfers().await?;
        ledger.servers.equal_hash().await?;
        rows.extend(ledger.rows);
    }
    Ok(rows)
}

/// Measures Quorate's HTTP API: through the generated client in `language`, or else with single requests.
async fn measure_http(
    language: Option<Language>,
    settings: Settings,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    let mut cluster = Cluster::start_with(Settings { http: true, ..settings }).await?;
    let driver = match language {
        Some(language) => clients::generated(language, &cluster)?,
        None => Driver::Here(loops::start::<HttpConnection<KvRoutes>>),
    };
    let leader = cluster.wait_for_leader().await?;
    let address = cluster.http_address(leader).to_string();
    let mut http = Measurements::new(cluster, driver, address, arguments);
    http.writes_and_reads().await?;
    http.servers.equal_hash().await?;
    Ok(http.rows)
}

async fn measure_writes_and_reads<S: System>(
    driver: Driver,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    let mut peer = start::<S>(driver, arguments).await?;
    peer.writes_and_reads().await?;
    Ok(peer.rows)
}

/// Measures a peer that has all parts.
async fn measure_all<S: System>(driver: Driver, arguments: &Arguments) -> Result<Vec<Row>> {
    let mut peer = start::<S>(driver, arguments).await?;
    peer.writes_and_reads().await?;
    peer.transfers().await?;
    peer.sessions().await?;
    peer.failover().await
}

/// Starts the servers of a peer, and aims the load at their leader.
async fn start<S: System>(
    driver: Driver,
    arguments: &Arguments,
) -> Result<Measurements<'_, Servers<S>>> {
    let mut servers = Servers::<S>::start(&driver, arguments.keys, arguments.delayed).await?;
    let leader = servers.leader_address().await?;
    Ok(Measurements::new(servers, driver, leader, arguments))
}
