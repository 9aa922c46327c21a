//! `queries`: measures queries and commands per second, first each alone and then both at the same time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_tests::Cluster;

use crate::closed_loop::{Latencies, Phase, total};
use crate::{cluster, load, sessions};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Linearizable queries in flight
    #[arg(long, default_value_t = 64)]
    queries: usize,
    /// Commands in flight
    #[arg(long, default_value_t = 64)]
    commands: usize,
    /// Sessions that share the commands. Queries have their own sessions.
    #[arg(long, default_value_t = 8)]
    sessions: usize,
    /// Number of keys that are set, in a fixed pseudo-random order
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Seconds before each measurement
    #[arg(long, default_value_t = 2)]
    warm_up: u64,
    /// Rounds of the three measurements
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

pub(crate) async fn run(mut cluster: Cluster, arguments: &Arguments) -> Result<()> {
    let (queries, commands) = (arguments.queries, arguments.commands);
    println!("{queries} queries and {commands} commands in flight");
    println!(
        "{:<14} {:>9} {:>8} {:>8} {:>10} {:>8} {:>8} {:>10}",
        "", "queries/s", "p50 us", "p99 us", "commands/s", "p50 us", "p99 us", "node cores"
    );
    for _ in 0..arguments.runs {
        for (name, queries, commands) in [
            ("queries alone", queries, 0),
            ("commands alone", 0, commands),
            ("both", queries, commands),
        ] {
            let phase = Arc::new(Phase::default());
            let reading = sessions::start_queries(&mut cluster, queries, &phase).await?;
            let (sessions, keys) = (arguments.sessions, arguments.keys);
            let writing = load::start_sets(&mut cluster, commands, sessions, keys, &phase).await?;
            // Warm up here, and pass `phase.run` no time for it, so that the warm-up's CPU time does not count.
            tokio::time::sleep(Duration::from_secs(arguments.warm_up)).await;
            let before = load::cpu(&cluster)?;
            // This records latencies for the given time, ends both loads, and returns the seconds that have passed.
            let seconds = phase.run(Duration::ZERO, Duration::from_secs(arguments.seconds)).await;
            let cores = (load::cpu(&cluster)? - before).as_secs_f64() / seconds;
            let query_latencies = total(reading).await?;
            let command_latencies = total(writing).await?;
            println!(
                "{name:<14} {} {} {cores:>10.2}",
                columns(&query_latencies, seconds, 9),
                columns(&command_latencies, seconds, 10)
            );
        }
    }
    cluster::check_equal(&cluster).await
}

/// Formats the rate, in a column of `width`, with the median and the 99th percentile.
fn columns(latencies: &Latencies, seconds: f64, width: usize) -> String {
    let [median, p99, _] = latencies.quantiles();
    format!("{:>width$.0} {median:>8} {p99:>8}", latencies.count() / seconds)
}
