//! `failover`: kills one leader after the other, and measures the time until a client gets its next response.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_tests::{Cluster, kv};

use crate::cluster;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of leaders that are killed, one after the other
    #[arg(long, default_value_t = 20)]
    runs: usize,
}

pub(crate) async fn run(mut cluster: Cluster, arguments: &Arguments) -> Result<()> {
    let client = cluster::connect(&cluster).await?;
    let mut times = Vec::new();
    println!("time from kill -9 of the leader to the response to the next command:");
    for run in 1..=arguments.runs {
        // This command makes sure that the client is connected to the leader before the kill.
        client.call_bytes(kv::set("run", &run.to_string())).await?;
        let leader = cluster.wait_for_leader().await?;
        let killed = Instant::now();
        cluster.kill_node(leader)?;
        client.call_bytes(kv::set("after", &run.to_string())).await?;
        let took = killed.elapsed();
        println!("{run:>4}: node {leader} {:>6} ms", took.as_millis());
        times.push(took);
        // Begin the next run with three nodes that have the same data.
        cluster.restart_node(leader)?;
        cluster.wait_until_ready(leader).await?;
        cluster.equal_hash().await?;
    }
    times.sort_unstable();
    let at = |quantile: f64| {
        let last = times.len().saturating_sub(1);
        let position = (last as f64 * quantile).round() as usize;
        times.get(position).map_or(0, Duration::as_millis)
    };
    println!("median {} ms, min {} ms, p90 {} ms, max {} ms", at(0.5), at(0.0), at(0.9), at(1.0));
    Ok(())
}
