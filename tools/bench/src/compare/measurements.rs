//! The measurements of one running system.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_tests::DEADLINE;
use tokio::time::{interval, timeout};

use super::results::{Row, Table, Values};
use super::servers::ServerGroup;
use super::transfers::{Accounts, Bank};
use super::{Arguments, Part};
use crate::closed_loop::{
    self, Connection, Latencies, Load, Phase, Request, creations_per_second, key, random_keys,
};
use crate::cost::Cost;

/// Connections that share the requests, if a connection can have several in flight.
const CONNECTIONS: usize = 8;
/// Shortest warm-up of each measurement.
const WARM_UP: Duration = Duration::from_millis(500);
/// Requests in flight while a just-in-time compiler warms up.
const JIT_IN_FLIGHT: usize = 64;
/// Time between the attempts to write while there is no leader.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);

/// Each method measures a part only if the arguments ask for it.
pub(super) struct Measurements<'a, G> {
    pub(super) servers: G,
    /// The address that gets writes, reads and transfers.
    address: String,
    arguments: &'a Arguments,
    pub(super) rows: Vec<Row>,
}

impl<'a, G: ServerGroup> Measurements<'a, G> {
    pub(super) fn new(servers: G, address: String, arguments: &'a Arguments) -> Self {
        Self { servers, address, arguments, rows: Vec::new() }
    }

    fn wants(&self, part: Part) -> bool {
        self.arguments.parts.contains(&part)
    }

    /// Measures the memory at rest, writes and reads.
    pub(super) async fn keys<C: Connection>(&mut self) -> Result<()> {
        let resident = self.servers.usages()?.into_iter().map(|usage| usage.resident_bytes >> 20);
        let resident = resident.max().context("there are no servers")?;
        self.rows.push(Row::new(Table::Idle, vec![("memory-mib", resident as f64)]));

        let Arguments { writes, reads, keys, seconds, .. } = self.arguments;
        // Reads need all keys.
        closed_loop::set_each::<C>(&self.address, 0..*keys, 1).await?;
        let (set, get): (fn(_) -> _, fn(_) -> _) = (Request::Set, Request::Get);
        for (part, table, loads, request, jit_time) in [
            (Part::Writes, Table::Writes, writes, set, G::JIT_TIME),
            (Part::Reads, Table::Reads, reads, get, G::JIT_TIME / 2),
        ] {
            if !self.wants(part) {
                continue;
            }
            if !jit_time.is_zero() {
                self.requests::<C>(JIT_IN_FLIGHT, request, jit_time).await?;
            }
            for &in_flight in loads {
                let values = self.requests::<C>(in_flight, request, *seconds).await?;
                self.rows.push(Row { table, load: vec![("in-flight", in_flight)], values });
            }
        }
        Ok(())
    }

    async fn requests<C: Connection>(
        &self,
        in_flight: usize,
        request: fn(String) -> Request,
        length: Duration,
    ) -> Result<Values> {
        let phase = Arc::new(Phase::default());
        let requests = |n| random_keys(n, self.arguments.keys).map(request);
        let load =
            closed_loop::start::<C, _, _>(&self.address, in_flight, CONNECTIONS, &phase, requests);
        let mut load = load.await?;
        let cost = self.cost(&phase, &mut load, in_flight, length).await?;
        values(&closed_loop::total(load).await?, &cost)
    }

    pub(super) async fn transfers<B: Bank>(&mut self) -> Result<()> {
        if !self.wants(Part::Transfers) {
            return Ok(());
        }
        if !G::JIT_TIME.is_zero() {
            self.transfer::<B>(4 * JIT_IN_FLIGHT, JIT_IN_FLIGHT, G::JIT_TIME / 2).await?;
        }
        let Arguments { accounts, transfers, seconds, .. } = self.arguments;
        for &accounts in accounts {
            // More transfers than pairs of accounts must collide. A system that repeats them may be
            // faster with fewer.
            let fewer = Some(accounts / 2).filter(|pairs| pairs < transfers);
            for in_flight in fewer.into_iter().chain([*transfers]) {
                let values = self.transfer::<B>(accounts, in_flight, *seconds).await?;
                let load = vec![("accounts", accounts), ("in-flight", in_flight)];
                self.rows.push(Row { table: Table::Transfers, load, values });
            }
        }
        Ok(())
    }

    async fn transfer<B: Bank>(
        &self,
        accounts: usize,
        in_flight: usize,
        length: Duration,
    ) -> Result<Values> {
        let accounts = Accounts::open::<B>(&self.address, accounts).await?;
        let phase = Arc::new(Phase::default());
        let mut load = accounts.start_transfers::<B>(in_flight, &phase).await?;
        let cost = self.cost(&phase, &mut load, in_flight, length).await?;
        let tally = accounts.audit::<B>(load).await?;
        let done = tally.latencies.count();
        let mut values = values(&tally.latencies, &cost)?;
        values.push(("retries-per-op", tally.retries as f64 / done));
        values.push((
            "refused-percent",
            100.0 * tally.refused as f64 / (done + tally.refused as f64),
        ));
        Ok(values)
    }

    /// Warms up and measures a load that has started.
    async fn cost<R: 'static>(
        &self,
        phase: &Phase,
        load: &mut Load<R>,
        in_flight: usize,
        length: Duration,
    ) -> Result<Cost> {
        let started = Instant::now();
        phase.warm_up(WARM_UP, in_flight, load).await?;
        // If responses take seconds, they come in waves. The measurement must span several of them.
        let length = length.max(4 * started.elapsed().saturating_sub(WARM_UP));
        Cost::measure(phase, length, || self.servers.usages()).await
    }

    pub(super) async fn sessions<C: Connection>(&mut self) -> Result<()> {
        if self.wants(Part::Sessions) {
            let leader = self.servers.leader_address().await?;
            let rate = creations_per_second::<C>(&leader, self.arguments.seconds / 2).await?;
            self.rows.push(Row::new(Table::Sessions, vec![("ops-per-second", rate)]));
        }
        Ok(())
    }

    /// Kills the leader, and measures the time until another server has accepted a write. Returns all
    /// rows.
    pub(super) async fn failover<C: Connection>(mut self) -> Result<Vec<Row>> {
        if self.wants(Part::Failover) {
            let leader = self.servers.leader().await?;
            let mut others = self.servers.client_addresses();
            others.remove(leader);
            let started = Instant::now();
            self.servers.kill(leader)?;
            timeout(DEADLINE, write_to_any::<C>(&others)).await.context("no write succeeds")?;
            let milliseconds = started.elapsed().as_secs_f64() * 1e3;
            self.rows.push(Row::new(Table::Failover, vec![("ms", milliseconds)]));
        }
        Ok(self.rows)
    }
}

fn values(latencies: &Latencies, cost: &Cost) -> Result<Values> {
    let count = latencies.count();
    ensure!(count > 0.0, "no request was answered during a measurement; raise --seconds");
    let [median, p99, _] = latencies.quantiles().map(|us| f64::from(us) / 1e3);
    Ok(vec![
        ("ops-per-second", count / cost.seconds),
        ("p50-ms", median),
        ("p99-ms", p99),
        ("server-cpu-us", cost.server_cpu.as_secs_f64() * 1e6 / count),
        ("load-cpu-us", cost.load_cpu.as_secs_f64() * 1e6 / count),
        ("memory-mib", (cost.resident_max >> 20) as f64),
        ("threads", cost.threads_max as f64),
    ])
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
