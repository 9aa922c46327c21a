//! `sessions`: measures the costs of sessions: creating them, single requests, queries, and keeping idle sessions
//! alive.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::protocol::v2::{RejectReason, ServerMessage};
use quorate_tests::{Cluster, kv};
use tokio::task::JoinSet;

use crate::closed_loop::{
    self, CREATORS, Connection, Latencies, Load, Phase, Record, WARM_UP, creations_per_second,
};
use crate::cluster;
use crate::requests::{Request, key};
use crate::session::{KEEP_ALIVE_INTERVAL, Session};

/// Sessions that share the queries.
const QUERY_SESSIONS: usize = 8;
/// Sessions that are created one after the other.
const SINGLE_CREATIONS: usize = 300;
/// Commands and queries that are sent one after the other.
const SINGLE_REQUESTS: usize = 3_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Seconds of each measurement of a rate
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Queries in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    queries: Vec<usize>,
    /// Number of idle sessions. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1000,9900")]
    idle: Vec<usize>,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let mut cluster = cluster::start(binary).await?;
    println!("{:<52} {:>9} {:>9} {:>9}", "", "p50 us", "p99 us", "max us");
    single_requests(&mut cluster).await?;
    println!();
    for &in_flight in &arguments.queries {
        let phase = Arc::new(Phase::default());
        let load = start_queries(&mut cluster, in_flight, &phase).await?;
        let seconds = phase.run(WARM_UP, Duration::from_secs(arguments.seconds)).await;
        let latencies = closed_loop::total(load).await?;
        print_latencies(&format!("linearizable queries, {in_flight} in flight"), &latencies);
        println!("{:>54.0} per second", latencies.count() / seconds);
    }
    let leader = cluster::leader_address(&mut cluster).await?;
    let seconds = Duration::from_secs(arguments.seconds);
    let per_second = creations_per_second(&leader, seconds).await?;
    println!("{CREATORS} clients create {per_second:.0} sessions per second");
    drop(cluster);

    println!();
    for &count in &arguments.idle {
        // Use a new cluster, so that earlier sessions do not count towards its memory.
        let mut cluster = cluster::start(binary).await?;
        idle(&mut cluster, count, arguments.seconds).await?;
    }
    Ok(())
}

fn print_latencies(what: &str, latencies: &Latencies) {
    let [median, p99, max] = latencies.quantiles();
    println!("{what:<52} {median:>9} {p99:>9} {max:>9}");
}

/// Measures latencies with only one request in flight: of a new session, a command, a query, and the redirect from a
/// follower to the leader.
async fn single_requests(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster::leader_address(cluster).await?;
    let mut creations = Latencies::default();
    for _ in 0..SINGLE_CREATIONS {
        let started = Instant::now();
        Session::open(&leader).await?;
        creations.add(started.elapsed());
    }
    print_latencies("connect and create a session", &creations);

    let client = cluster::connect(cluster).await?;
    let mut commands = Latencies::default();
    let mut queries = Latencies::default();
    for n in 0..SINGLE_REQUESTS {
        let started = Instant::now();
        client.call_bytes(kv::set("key", &n.to_string())).await?;
        commands.add(started.elapsed());
        let started = Instant::now();
        client.query_bytes(kv::get("key")).await?;
        queries.add(started.elapsed());
    }
    print_latencies("command with the client library", &commands);
    print_latencies("linearizable query with the client library", &queries);
    client.close().await?;

    let follower = cluster.follower().await?;
    let follower = cluster.client_address(follower).to_string();
    let mut redirects = Latencies::default();
    for _ in 0..SINGLE_CREATIONS {
        let started = Instant::now();
        let response = Session::ask(&follower).await?;
        let ServerMessage::SessionRejected {
            reason: RejectReason::NotLeader, leader: Some(_), ..
        } = response
        else {
            bail!("a follower answers {response:?}");
        };
        redirects.add(started.elapsed());
    }
    print_latencies("connect to a follower and learn the leader", &redirects);
    Ok(())
}

/// Starts linearizable queries of one key. They continue until `phase` ends.
pub(crate) async fn start_queries(
    cluster: &mut Cluster,
    in_flight: usize,
    phase: &Arc<Phase>,
) -> Result<Load<Latencies>> {
    let leader = cluster::leader_address(cluster).await?;
    let queries = |_| std::iter::repeat_with(|| Request::Get(key(0)));
    closed_loop::start::<Session, _, _>(&leader, in_flight, QUERY_SESSIONS, phase, queries).await
}

/// Opens `count` sessions that only send keep-alives. Prints the memory that each needs, and the leader's CPU load.
async fn idle(cluster: &mut Cluster, count: usize, seconds: u64) -> Result<()> {
    let address = cluster::leader_address(cluster).await?;
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.follower().await?;
    // Waits for `seconds`, and returns the share of one CPU that the leader has used meanwhile.
    let cpu_of_leader = async |cluster: &Cluster| {
        let before = cluster.usage(leader)?.cpu;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let used = cluster.usage(leader)?.cpu.saturating_sub(before);
        anyhow::Ok(used.as_secs_f64() / seconds as f64)
    };

    // Let the new cluster settle, and measure it without sessions.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let before = [cluster.usage(leader)?, cluster.usage(follower)?];
    let cpu_without = cpu_of_leader(cluster).await?;

    let mut keep_alive_tasks = JoinSet::new();
    for n in 0..count {
        let session = Session::open(&address).await?;
        // Spread the keep-alives over the interval.
        let first = KEEP_ALIVE_INTERVAL.mul_f64(n as f64 / count as f64);
        keep_alive_tasks.spawn(session.stay_alive(first));
    }
    // Wait until the new sessions are flushed, and the memory for creating them is free.
    tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
    let cpu = cpu_of_leader(cluster).await?;
    let after = [cluster.usage(leader)?, cluster.usage(follower)?];
    let [on_leader, on_follower] = [0, 1].map(|node: usize| {
        let grown = after[node].resident_bytes.saturating_sub(before[node].resident_bytes);
        grown as f64 / count as f64 / 1024.0
    });
    println!(
        "{count} idle sessions: {on_leader:.1} KiB per session on the leader, {on_follower:.1} KiB \
         on a follower; the leader uses {:.1} % of a processor, {:.1} % without them",
        cpu * 100.0,
        cpu_without * 100.0,
    );
    let sessions = cluster.status(leader).await?.sessions;
    ensure!(usize::try_from(sessions)? == count, "only {sessions} sessions are alive");
    // A task ends only if its session has failed.
    match keep_alive_tasks.try_join_next() {
        None => Ok(()),
        Some(ended) => ended?.context("a session ended"),
    }
}
