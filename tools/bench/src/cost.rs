//! CPU time, memory and threads that the servers and the load use during a measurement.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_tests::Usage;

use crate::closed_loop::Phase;

/// Interval at which the memory and the threads of the servers are read.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Cost {
    /// Length of the measurement.
    pub(crate) seconds: f64,
    /// CPU time of all servers.
    pub(crate) server_cpu: Duration,
    /// CPU time of the process that makes the load.
    pub(crate) load_cpu: Duration,
    /// Largest resident memory of a server, in bytes.
    pub(crate) resident_max: u64,
    /// Largest number of threads of a server.
    pub(crate) threads_max: u64,
}

impl Cost {
    /// Measures a load in this process for `length`. Through `phase`, this first ends the load's warm-up, and
    /// afterwards tells the load to stop. `usages` reads the usage of each server.
    pub(crate) async fn measure(
        phase: &Phase,
        length: Duration,
        usages: impl Fn() -> Result<Vec<Usage>>,
    ) -> Result<Self> {
        phase.measure();
        let cost = Self::during(length, std::process::id(), usages).await;
        phase.end();
        cost
    }

    /// Measures the servers and the process with the id `load` for `length`.
    pub(crate) async fn during(
        length: Duration,
        load: u32,
        usages: impl Fn() -> Result<Vec<Usage>>,
    ) -> Result<Self> {
        let server_cpu = || anyhow::Ok(usages()?.iter().map(|usage| usage.cpu).sum::<Duration>());
        let load_cpu = || anyhow::Ok(Usage::of(load)?.cpu);
        // Sampling takes CPU time away from the servers. So each ten processes lengthen the interval by one step.
        let interval = SAMPLE_INTERVAL * (1 + usages()?.len() as u32 / 10);
        let mut cost = Self::default();
        let servers_before = server_cpu()?;
        let load_before = load_cpu()?;
        let started = Instant::now();
        while started.elapsed() < length {
            tokio::time::sleep(interval).await;
            for usage in usages()? {
                cost.resident_max = cost.resident_max.max(usage.resident_bytes);
                cost.threads_max = cost.threads_max.max(usage.threads);
            }
        }
        cost.seconds = started.elapsed().as_secs_f64();
        cost.server_cpu = server_cpu()? - servers_before;
        cost.load_cpu = load_cpu()? - load_before;
        Ok(cost)
    }
}

/// Returns the mean CPU time of the threads with this name, in the children of this process.
pub(crate) fn mean_cpu_of_threads(name: &str) -> Result<Duration> {
    // A thread or process may end at any time, and then has no files.
    let threads_of = |process: &str| {
        let threads = fs::read_dir(format!("/proc/{process}/task"));
        threads.into_iter().flatten().flatten().map(|thread| thread.path())
    };
    let read = |file| fs::read_to_string(file).unwrap_or_default();
    let children: String = threads_of("self").map(|thread| read(thread.join("children"))).collect();
    let mut total = Duration::ZERO;
    let mut count = 0;
    for thread in children.split_whitespace().flat_map(threads_of) {
        if read(thread.join("comm")).trim_end() == name {
            // The first number is the time on a CPU.
            let statistics = fs::read_to_string(thread.join("schedstat"))?;
            let nanoseconds = statistics.split(' ').next().unwrap_or_default();
            total += Duration::from_nanos(nanoseconds.parse()?);
            count += 1;
        }
    }
    total.checked_div(count).with_context(|| format!("no server has a thread {name}"))
}
