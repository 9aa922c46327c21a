//! Measures one running system, such as Quorate or etcd, for the benchmark that compares several systems.
//!
//! The benchmark has the *parts* writes, reads, transfers, bank, wholesale, sessions and failover. A part measures one
//! or more *loads*, such as 64 writes in flight, and gives a row of results for each. A [`Job`] describes a load to the
//! clients that generate it. Its `size` is the number of keys, accounts or warehouses.
//!
//! A system with a just-in-time compiler is slow at first. So it runs under load for up to `JIT_TIME` before it is
//! measured. For the other systems, that time is zero.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_tests::DEADLINE;
use tokio::time::timeout;

use super::bank::BankLoad;
use super::results::{Row, Table, Values};
use super::servers::ServerGroup;
use super::{Arguments, Part};
use crate::closed_loop::Latencies;
use crate::driver::{Driver, succeeded};
use crate::loops::{Job, Work};

/// Requests in flight while the keys are set, and while a just-in-time compiler warms up.
const SETUP_IN_FLIGHT: usize = 64;
/// Clients that create sessions at the same time.
const CREATORS: usize = 100;
/// Longest time in which sessions are created. Each closed connection keeps a local port for a minute.
const SESSIONS_TIME: Duration = Duration::from_millis(1250);
/// Longest time for which one size of PostgreSQL's pool is tried.
const POOL_TRIAL_TIME: Duration = Duration::from_millis(2500);
/// The columns of a [`PooledLoad`]. Memory is not among them, because the processes of PostgreSQL share their memory.
const POOLED_COLUMNS: [&str; 7] = [
    "ops-per-second",
    "p50-ms",
    "p99-ms",
    "server-cpu-us",
    "load-cpu-us",
    "apply-cpu-us",
    "flush-cpu-us",
];
/// The threads in which a node applies commands, and writes their changes to `state.redb`.
const APPLY_THREAD: &str = "quorate-apply";
const FLUSH_THREAD: &str = "quorate-flush";

/// A load that PostgreSQL takes too, through a pool of connections. The fields are those of a [`Job`].
pub(super) struct PooledLoad {
    pub(super) work: Work,
    pub(super) size: u64,
    pub(super) in_flight: usize,
}

/// A system under test, and its results so far. A part is measured only if `--parts` asks for it.
pub(super) struct Measurements<'a, G> {
    pub(super) servers: G,
    /// Runs the clients that make the load.
    driver: Driver,
    /// The address that gets the load.
    address: String,
    arguments: &'a Arguments,
    pub(super) rows: Vec<Row>,
}

impl<'a, G: ServerGroup> Measurements<'a, G> {
    pub(super) fn new(
        servers: G,
        driver: Driver,
        address: String,
        arguments: &'a Arguments,
    ) -> Self {
        Self { servers, driver, address, arguments, rows: Vec::new() }
    }

    fn wants(&self, part: Part) -> bool {
        self.arguments.parts.contains(&part)
    }

    fn job(&self, work: Work, in_flight: usize) -> Job {
        Job { address: self.address.clone(), work, in_flight, size: self.arguments.keys }
    }

    /// Measures the memory of the idle servers, and then writes and reads.
    pub(super) async fn writes_and_reads(&mut self) -> Result<()> {
        let resident_mib =
            self.servers.usages()?.into_iter().map(|usage| usage.resident_bytes >> 20);
        let largest_mib = resident_mib.max().context("there are no servers")?;
        self.rows.push(Row::new(Table::Idle, vec![("memory-mib", largest_mib as f64)]));

        // Reads need all keys to exist.
        self.driver.run(self.job(Work::Fill, SETUP_IN_FLIGHT)).await?;
        let Arguments { writes, reads, .. } = self.arguments;
        if self.wants(Part::Writes) {
            self.measure_loads(Table::Writes, Work::Writes, writes, G::JIT_TIME).await?;
        }
        if self.wants(Part::Reads) {
            self.measure_loads(Table::Reads, Work::Reads, reads, G::JIT_TIME / 2).await?;
        }
        Ok(())
    }

    /// Adds a row for each number of calls in flight. First, a just-in-time compiler gets `jit_time` of uncounted load.
    async fn measure_loads(
        &mut self,
        table: Table,
        work: Work,
        loads: &[usize],
        jit_time: Duration,
    ) -> Result<()> {
        if !jit_time.is_zero() {
            self.measure(self.job(work, SETUP_IN_FLIGHT), jit_time).await?;
        }
        for &in_flight in loads {
            let values = self.measure(self.job(work, in_flight), self.arguments.seconds).await?;
            self.rows.push(Row { table, load: vec![("in-flight", in_flight)], values });
        }
        Ok(())
    }

    pub(super) async fn transfers(&mut self) -> Result<()> {
        if !self.wants(Part::Transfers) {
            return Ok(());
        }
        // Uncounted load for a just-in-time compiler, with four accounts for each transfer in flight.
        if !G::JIT_TIME.is_zero() {
            let job = self.job(Work::Transfers, SETUP_IN_FLIGHT);
            self.measure(Job { size: 4 * SETUP_IN_FLIGHT as u64, ..job }, G::JIT_TIME / 2).await?;
        }
        let Arguments { accounts, transfers, seconds, .. } = self.arguments;
        for &accounts in accounts {
            // `transfers` is the requested number of transfers in flight. Ten accounts, for example, allow only five
            // transfers that share no account. With more in flight, some must collide. A system that retries after a
            // collision may be faster with only five, so measure that load too.
            let pairs = accounts / 2;
            let loads = if pairs < *transfers { vec![pairs, *transfers] } else { vec![*transfers] };
            for in_flight in loads {
                let job = Job { size: accounts as u64, ..self.job(Work::Transfers, in_flight) };
                let values = self.measure(job, *seconds).await?;
                let load = vec![("accounts", accounts), ("in-flight", in_flight)];
                self.rows.push(Row { table: Table::Transfers, load, values });
            }
        }
        Ok(())
    }

    /// Runs the part `bank`, which compares the same transfer between accounts in Quorate, PostgreSQL and etcd.
    ///
    /// [`Self::fill`] must have created the accounts.
    pub(super) async fn bank(&self, loads: &[BankLoad]) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for &BankLoad { table, accounts, in_flight, ref pools } in loads {
            let load = PooledLoad { work: Work::Transfers, size: accounts, in_flight };
            let values = self.measure_with_best_pool(&load, pools, self.arguments.seconds).await?;
            rows.push(Row { table, load: vec![("in-flight", in_flight)], values });
        }
        Ok(rows)
    }

    /// Creates the data of an application.
    pub(super) async fn fill(&self, size: u64) -> Result<()> {
        self.driver.run(Job { size, ..self.job(Work::Fill, 1) }).await
    }

    /// Measures a load for `length`. Of several sizes of the pool, it takes the one that was fastest in a short trial.
    pub(super) async fn measure_with_best_pool(
        &self,
        load: &PooledLoad,
        pools: &[usize],
        length: Duration,
    ) -> Result<Values> {
        let mut best_pool = *pools.first().context("there is no size of a pool")?;
        if pools.len() > 1 {
            let mut best_rate = 0.0;
            for &pool in pools {
                let trial = self.measure_with_pool(load, pool, length.min(POOL_TRIAL_TIME)).await?;
                if rate_of(&trial) > best_rate {
                    best_rate = rate_of(&trial);
                    best_pool = pool;
                }
            }
        }
        self.measure_with_pool(load, best_pool, length).await
    }

    /// Measures a load with a pool of `pool` connections to PostgreSQL. For the other systems, `pool` is 0.
    async fn measure_with_pool(
        &self,
        load: &PooledLoad,
        pool: usize,
        length: Duration,
    ) -> Result<Values> {
        let mut job = Job { size: load.size, ..self.job(load.work, load.in_flight) };
        if pool > 0 {
            // The load program reads the size of its pool from the end of the address.
            job.address = format!("{}/{pool}", job.address);
        }
        let mut values = self.measure(job, length).await?;
        values.retain(|(name, _)| POOLED_COLUMNS.contains(name));
        values.push(("pool", pool as f64));
        Ok(values)
    }

    /// Measures how fast the leader creates sessions.
    pub(super) async fn sessions(&mut self) -> Result<()> {
        if self.wants(Part::Sessions) {
            let address = self.servers.leader_address().await?;
            let job = Job { address, ..self.job(Work::Sessions, CREATORS) };
            let values = self.measure(job, self.arguments.seconds.min(SESSIONS_TIME)).await?;
            self.rows.push(Row::new(Table::Sessions, values));
        }
        Ok(())
    }

    /// Kills the leader, and measures the time until another server has accepted a write. Returns all
    /// rows.
    pub(super) async fn failover(mut self) -> Result<Vec<Row>> {
        if self.wants(Part::Failover) {
            let leader = self.servers.leader().await?;
            let mut others = self.servers.client_addresses();
            others.remove(leader);
            let job = Job { address: others.join(","), ..self.job(Work::Failover, 1) };
            let started = Instant::now();
            self.servers.kill(leader)?;
            timeout(DEADLINE, self.driver.run(job)).await.context("no write succeeds")??;
            let milliseconds = started.elapsed().as_secs_f64() * 1e3;
            self.rows.push(Row::new(Table::Failover, vec![("ms", milliseconds)]));
        }
        Ok(self.rows)
    }

    /// Warms a load up, measures it for at least `length`, and returns the columns of its row.
    async fn measure(&self, job: Job, length: Duration) -> Result<Values> {
        let work = job.work;
        let (mut load, warm_up) = self.driver.warm_up(job).await?;
        let started = Instant::now();
        // If calls take seconds, their responses come in waves. To cover several waves, measure for at least four
        // times the median latency of the warm-up.
        let [median_us, ..] = Latencies(warm_up.latencies).quantiles();
        let length = length.max(4 * Duration::from_micros(median_us.into()));
        let apply_cpu_before = self.servers.thread_cpu(APPLY_THREAD)?;
        let flush_cpu_before = self.servers.thread_cpu(FLUSH_THREAD)?;
        let (tally, cost) = load.measure(length, || self.servers.usages()).await?;
        let apply_cpu = self.servers.thread_cpu(APPLY_THREAD)?.saturating_sub(apply_cpu_before);
        let flush_cpu = self.servers.thread_cpu(FLUSH_THREAD)?.saturating_sub(flush_cpu_before);
        let seconds = started.elapsed().as_secs_f64();
        load.finish().await?;

        let tally = succeeded(tally)?;
        let latencies = Latencies(tally.latencies);
        let count = latencies.count();
        ensure!(count > 0.0, "no request was answered during a measurement; raise --seconds");
        let [median, p99, _] = latencies.quantiles().map(|us| f64::from(us) / 1e3);
        let rate = count / seconds;
        // `cost` has timed its own, slightly shorter period. So take its CPU time per second, and divide by the rate.
        let micros_per_call = |cpu: Duration| cpu.as_secs_f64() * 1e6 / cost.seconds / rate;
        let mut values = vec![
            ("ops-per-second", rate),
            ("p50-ms", median),
            ("p99-ms", p99),
            ("server-cpu-us", micros_per_call(cost.server_cpu)),
            ("load-cpu-us", micros_per_call(cost.load_cpu)),
            ("memory-mib", (cost.resident_max >> 20) as f64),
            ("threads", cost.threads_max as f64),
        ];
        if work == Work::Transfers {
            let refused = tally.refused as f64;
            values.push(("retries-per-op", tally.retries as f64 / count));
            values.push(("refused-percent", 100.0 * refused / (count + refused)));
        }
        if work == Work::Wholesale {
            values.push(("apply-cpu-us", micros_per_call(apply_cpu)));
            values.push(("flush-cpu-us", micros_per_call(flush_cpu)));
        }
        Ok(values)
    }
}

/// Returns the pool sizes to measure. The first round tries all `sizes`, each capped at `in_flight`, because further
/// connections would stay idle. Later rounds use only `best_pool`, the fastest size of the first round.
pub(super) fn pools_to_try(
    sizes: &[usize],
    in_flight: usize,
    best_pool: Option<f64>,
) -> Vec<usize> {
    if let Some(size) = best_pool {
        return vec![size as usize];
    }
    let mut pools: Vec<usize> = sizes.iter().map(|size| in_flight.min(*size)).collect();
    pools.dedup();
    pools
}

/// Returns the calls per second, which are the first column of a measurement.
fn rate_of(values: &[(&str, f64)]) -> f64 {
    let (_name, rate) = values[0];
    rate
}
