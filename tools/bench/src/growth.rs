//! Growth of the data: commands, memory, restart, snapshot and catch-up with more and more keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_protocol::NodeId;
use quorate_tests::Cluster;

use crate::closed_loop::{self, Latencies, Phase};
use crate::load;

/// Sessions that set the keys.
const SESSIONS: usize = 8;
/// Commands in flight.
const IN_FLIGHT: usize = 512;
const MEASURE: Duration = Duration::from_secs(5);
/// Pause between two requests for the status of a node.
const POLL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Numbers of keys, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000,10000000")]
    keys: Vec<u64>,
}

pub(crate) async fn run(mut cluster: Cluster, arguments: &Arguments) -> Result<()> {
    println!(
        "{:>10} {:>9} {:>11} {:>10} {:>11} {:>11} {:>9}",
        "keys", "sets/s", "memory MiB", "restart s", "snapshot s", "catch-up s", "file MiB"
    );
    let mut present = 0;
    for &keys in &arguments.keys {
        ensure!(keys > present, "the numbers of keys must ascend");
        // This node misses all new keys, and has to catch up.
        let behind = cluster.follower().await?;
        cluster.kill_node(behind)?;
        load::set_each(&mut cluster, present..keys, SESSIONS).await?;
        present = keys;

        let started = Instant::now();
        cluster.restart_node(behind)?;
        wait_until_equal(&mut cluster, behind).await?;
        let catch_up = started.elapsed();

        let phase = Arc::new(Phase::default());
        let sets =
            load::start_sets::<Latencies>(&mut cluster, IN_FLIGHT, SESSIONS, keys, &phase).await?;
        let seconds = phase.run(closed_loop::WARM_UP, MEASURE).await;
        let memory = load::resident(&cluster)?;
        let per_second = closed_loop::total(sets).await?.count() / seconds;

        let started = Instant::now();
        let file = cluster.folder().join("snapshot");
        let path = file.to_string_lossy();
        let saved = cluster.quorate(&["snapshot", "save", &path, "--yes", "--timeout=1h"])?;
        ensure!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
        let snapshot = started.elapsed();

        cluster.stop_node(behind).await?;
        let started = Instant::now();
        cluster.restart_node(behind)?;
        wait_until_equal(&mut cluster, behind).await?;
        let restart = started.elapsed();

        println!(
            "{keys:>10} {per_second:>9.0} {:>11} {:>10.1} {:>11.1} {:>11.1} {:>9}",
            memory >> 20,
            restart.as_secs_f64(),
            snapshot.as_secs_f64(),
            catch_up.as_secs_f64(),
            file.metadata()?.len() >> 20,
        );
    }
    Ok(())
}

/// Waits until a node has applied all entries that the leader has applied now.
async fn wait_until_equal(cluster: &mut Cluster, node: NodeId) -> Result<()> {
    let leader = cluster.wait_for_leader().await?;
    let index = cluster.status(leader).await?.applied_index;
    loop {
        ensure!(cluster.is_running(node), "node {node} has ended");
        if cluster.status(node).await.is_ok_and(|status| status.applied_index >= index) {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}
