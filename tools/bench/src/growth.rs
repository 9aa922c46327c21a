//! `growth`: measures how a cluster of three nodes with the module kv behaves as its data grows.
//!
//! For each number of keys, it fills the data up to that number, and measures the rate of sets and the memory.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_tests::Cluster;

use crate::closed_loop::{self, Latencies, Phase};
use crate::load;

/// Sessions that set the keys.
const SESSIONS: usize = 8;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Numbers of keys, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000,10000000")]
    keys: Vec<u64>,
    /// Commands in flight
    #[arg(long, value_parser = crate::at_least(1), default_value_t = 512)]
    in_flight: usize,
    /// Seconds of each measurement of the rate
    #[arg(long, value_parser = crate::seconds, default_value = "5")]
    seconds: Duration,
}

pub(crate) async fn run(mut cluster: Cluster, arguments: &Arguments) -> Result<()> {
    println!("{:>10} {:>9} {:>14} {:>11}", "keys", "sets/s", "against first", "memory MiB");
    let mut keys_stored = 0;
    let mut first_rate = None;
    for &keys in &arguments.keys {
        ensure!(keys > keys_stored, "the numbers of keys must ascend");
        load::set_each(&mut cluster, keys_stored..keys, SESSIONS).await?;
        keys_stored = keys;

        let phase = Arc::new(Phase::default());
        let in_flight = arguments.in_flight;
        let sets =
            load::start_sets::<Latencies>(&mut cluster, in_flight, SESSIONS, keys, &phase).await?;
        let seconds = phase.run(closed_loop::WARM_UP, arguments.seconds).await;
        let memory_mib = load::resident(&cluster)? >> 20;
        let rate = closed_loop::total(sets).await?.count() / seconds;
        let first = *first_rate.get_or_insert(rate);
        let ratio = rate / first;
        println!("{keys:>10} {rate:>9.0} {ratio:>14.2} {memory_mib:>11}");
    }
    Ok(())
}
