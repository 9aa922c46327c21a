//! `compare --parts bank`: measures the same transfer between accounts in Quorate, PostgreSQL and etcd.
//!
//! This file builds the modules, starts the systems, and makes the load from Rust. `clients/transfers.ts` makes it from
//! Node.js.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_client::Client;
use quorate_tests::{Cluster, Settings};
use tokio::task::JoinSet;

use super::etcd::Etcd;
use super::measurements::{Measurements, pools_to_try};
use super::postgres::Postgres;
use super::results::{Medians, Row, Table};
use super::servers::ServerGroup as _;
use super::{Arguments, SystemName, start, systems_in_order};
use crate::clients::{self, Language};
use crate::driver::Driver;
use crate::loops::{CONNECTIONS, Caller, Job, Loops, Progress, Work};
use crate::module_project::ModuleProject;
use crate::{cluster, name};

const TYPESCRIPT: &str = include_str!("../../bank/module.ts");
const RUST: &str = include_str!("../../bank/module.rs");
/// The accounts that the modules and the load programs open.
const ACCOUNTS: u64 = 10_000;
const OPENING_BALANCE: u64 = 1_000_000;
/// Accounts for which the transfers of [`Table::ContendedTransfers`] compete.
const CONTENDED_ACCOUNTS: u64 = 10;
const MODULE_NAME: &str = "bank";
/// Directory of the built modules.
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bank/target");

/// A load to measure: `in_flight` concurrent transfers among `accounts` accounts. Its result goes into `table`.
pub(super) struct BankLoad {
    pub(super) table: Table,
    pub(super) accounts: u64,
    pub(super) in_flight: usize,
    /// The sizes of the pool of connections that are tried. 0 stands for a client without a pool.
    pub(super) pools: Vec<usize>,
}

/// Builds the modules that the requested systems need.
pub(super) fn build_modules(quorate: &Path, arguments: &Arguments) -> Result<()> {
    fs::create_dir_all(TARGET)?;
    for system in systems_in_order(arguments) {
        let builder = system.builder(quorate, arguments);
        let file = built_module(system);
        match system {
            SystemName::Quorate | SystemName::Baseline if arguments.bank.is_none() => {
                ModuleProject::rust(builder, MODULE_NAME)?.build(RUST, &file)?;
            }
            SystemName::TypeScript | SystemName::BaselineTypeScript => {
                ModuleProject::typescript(builder, MODULE_NAME)?.build(TYPESCRIPT, &file)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn built_module(system: SystemName) -> PathBuf {
    Path::new(TARGET).join(format!("{}.wasm", name(system)))
}

/// Starts a system, and measures its transfers. Returns no rows for a system without a bank. The benchmark runs in
/// several rounds, and `earlier` has the results of those so far.
pub(super) async fn measure(
    system: SystemName,
    settings: Settings,
    arguments: &Arguments,
    earlier: &Medians,
) -> Result<Vec<Row>> {
    let loads = loads(system, arguments, earlier);
    // A *driver* makes the load: from this process (`Driver::Here`), or from a program in Node.js.
    let node_js_driver = |program: &str| clients::driver(Language::TypeScript, program);
    match system {
        SystemName::Quorate | SystemName::Baseline => {
            // `--bank` names a module that replaces the built one.
            let built = built_module(system);
            let module = arguments.bank.as_ref().unwrap_or(&built).canonicalize()?;
            let settings = Settings { module: module.display().to_string(), ..settings };
            let mut cluster = Cluster::start_with(settings).await?;
            let leader = cluster.leader_address().await?;
            let measurements =
                Measurements::new(cluster, Driver::Here(start_loops), leader, arguments);
            measure_cluster(&measurements, &module, &loads).await
        }
        SystemName::TypeScript | SystemName::BaselineTypeScript => {
            let module = built_module(system);
            let settings =
                Settings { module: module.display().to_string(), http: true, ..settings };
            let mut cluster = Cluster::start_with(settings).await?;
            let driver = clients::generated_for(MODULE_NAME, &cluster)?;
            let leader = cluster.wait_for_leader().await?;
            let address = cluster.http_address(leader).to_string();
            let measurements = Measurements::new(cluster, driver, address, arguments);
            measure_cluster(&measurements, &module, &loads).await
        }
        SystemName::PostgresFunction | SystemName::PostgresTransaction => {
            // The program has the name of the system, such as `postgres_function.ts`.
            let driver = node_js_driver(&name(system).replace('-', "_"))?;
            let mut servers = Postgres::start(arguments.delayed).await?;
            let primary = servers.leader_address().await?;
            let measurements = Measurements::new(servers, driver, primary, arguments);
            measurements.fill(ACCOUNTS).await?;
            measurements.bank(&loads).await
        }
        SystemName::EtcdNode => {
            let measurements = start::<Etcd>(node_js_driver("etcd_bank")?, arguments).await?;
            measurements.fill(ACCOUNTS).await?;
            measurements.bank(&loads).await
        }
        _ => Ok(Vec::new()),
    }
}

/// Opens the accounts, deploys `module` again, and measures the transfers.
async fn measure_cluster(
    measurements: &Measurements<'_, Cluster>,
    module: &Path,
    loads: &[BankLoad],
) -> Result<Vec<Row>> {
    measurements.fill(ACCOUNTS).await?;
    cluster::deploy_again(&measurements.servers, module)?;
    let rows = measurements.bank(loads).await?;
    // Fails unless all nodes have the same data.
    measurements.servers.equal_hash().await?;
    Ok(rows)
}

fn loads(system: SystemName, arguments: &Arguments, earlier: &Medians) -> Vec<BankLoad> {
    let load = |table: Table, accounts: u64, in_flight: usize| {
        // Read the column `pool` of the earlier result with this many calls in flight. The first round finds none.
        let best_pool = earlier.get(table, ("in-flight", in_flight as u64), system, "pool");
        let sizes = if system.is_postgres() { arguments.pools.as_slice() } else { &[0] };
        BankLoad { table, accounts, in_flight, pools: pools_to_try(sizes, in_flight, best_pool) }
    };
    let mut loads = Vec::new();
    for &in_flight in &arguments.bank_transfers {
        loads.push(load(Table::BankTransfers, ACCOUNTS, in_flight));
    }
    // With etcd, nearly all of these transfers would collide, and wait for many seconds.
    if let Some(&most) = arguments.bank_transfers.iter().max()
        && most > 1
        && system != SystemName::EtcdNode
    {
        loads.push(load(Table::ContendedTransfers, CONTENDED_ACCOUNTS, most));
    }
    loads
}

fn start_loops(job: Job) -> Loops {
    Loops::spawn(|progress| run_loops(job, progress))
}

/// For `Work::Fill`, opens the accounts. Otherwise runs `job.in_flight` loops that each make one transfer after the
/// other. At the end, checks that the sum of the balances is unchanged.
async fn run_loops(job: Job, progress: Arc<Progress>) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..job.in_flight.min(CONNECTIONS) {
        connections.push(<Client as Caller>::connect(&job.address).await?);
    }
    if job.work == Work::Fill {
        connections[0].call_bytes(br#""open""#.to_vec()).await?;
    } else {
        let mut loops = JoinSet::new();
        for number in 0..job.in_flight {
            let client = connections[number % CONNECTIONS].clone();
            let accounts = job.size;
            loops.spawn(transfer(client, accounts, Arc::clone(&progress)));
        }
        while let Some(ended) = loops.join_next().await {
            ended??;
        }
    }
    let total = connections[0].query_bytes(br#""total""#.to_vec()).await?.answer;
    let total: u64 = serde_json::from_slice(&total)?;
    ensure!(total == ACCOUNTS * OPENING_BALANCE, "the sum of the balances is {total}");
    Ok(())
}

/// Makes transfers between the first `accounts` accounts, until the loops stop.
async fn transfer(client: Client, accounts: u64, progress: Arc<Progress>) -> Result<()> {
    while !progress.should_stop() {
        let started = Instant::now();
        let source = fastrand::u64(..accounts);
        // Any account but the source.
        let target = (source + fastrand::u64(1..accounts)) % accounts;
        let command =
            format!(r#"{{"transfer":{{"source":{source},"target":{target},"amount":1}}}}"#);
        client.call_bytes(command.into()).await?;
        progress.tally().succeed(started);
    }
    Ok(())
}
