//! `encryption`: measures commands per second and latency, on a cluster with encryption and on one without.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::try_join_all;
use quorate_client::{Client, CurveTransport};
use quorate_tests::{Cluster, Settings, kv};

use crate::closed_loop::{Latencies, Record as _};
use crate::requests::VALUE;

/// Clients that share the commands.
const CLIENTS: usize = 8;
/// The load runs for this time before each measurement begins.
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Commands in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,256")]
    in_flight: Vec<usize>,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 2)]
    rounds: usize,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    println!(
        "{:>9} {:>9} {:>9} {:>9} {:>9}",
        "encrypted", "in flight", "ops/s", "p50 us", "p99 us"
    );
    for _ in 0..arguments.rounds {
        for secure in [false, true] {
            let cluster = Cluster::start_with(Settings {
                binary: Some(crate::cluster::program(binary)?),
                secure,
                ..Settings::default()
            });
            let cluster = cluster.await?;
            for &in_flight in &arguments.in_flight {
                let latencies = measure(&cluster, secure, in_flight, arguments.seconds).await?;
                let [median, p99, _] = latencies.quantiles();
                println!(
                    "{:>9} {in_flight:>9} {:>9.0} {median:>9} {p99:>9}",
                    if secure { "yes" } else { "no" },
                    latencies.count() / arguments.seconds as f64,
                );
            }
        }
    }
    Ok(())
}

/// Runs `in_flight` writers, each of which has one command in flight. Returns the latencies of all of them.
async fn measure(
    cluster: &Cluster,
    secure: bool,
    in_flight: usize,
    seconds: u64,
) -> Result<Latencies> {
    let mut clients = Vec::new();
    for _ in 0..CLIENTS.min(in_flight) {
        clients.push(connect(cluster, secure).await?);
    }
    let begin = Instant::now() + WARM_UP;
    let end = begin + Duration::from_secs(seconds);
    let writers = (0..in_flight).map(|number| {
        let client = clients[number % clients.len()].clone();
        tokio::spawn(write_until(client, number, begin, end))
    });
    let mut latencies = Latencies::default();
    for of_writer in try_join_all(writers).await? {
        latencies.extend(of_writer?);
    }
    Ok(latencies)
}

async fn connect(cluster: &Cluster, secure: bool) -> Result<Client> {
    let builder = Client::builder(cluster.endpoints());
    if !secure {
        return Ok(builder.connect().await?);
    }
    // `billing` is the client for which a secure test cluster has keys.
    let transport = CurveTransport::from_folder(cluster.keys().join("billing"))?;
    Ok(builder.transport(transport).connect().await?)
}

/// Sets the key with this number again and again, until `end`. Returns the latencies of the commands from `begin` on.
async fn write_until(
    client: Client,
    number: usize,
    begin: Instant,
    end: Instant,
) -> Result<Latencies> {
    let key = format!("key-{number}");
    let mut latencies = Latencies::default();
    while Instant::now() < end {
        let sent = Instant::now();
        client.call_bytes(kv::set(&key, VALUE)).await?;
        if sent >= begin {
            latencies.add(sent.elapsed());
        }
    }
    Ok(latencies)
}
