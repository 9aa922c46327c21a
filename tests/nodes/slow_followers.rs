//! A follower with a slow disk stays a few syncs behind its leader.
//!
//! The nodes run in memory with the module kv, and time is virtual. Node 1 leads. The network buffers messages, as
//! sockets do, so the leader sends each entry in an append of its own.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_storage::LogDurability as _;
use tokio::time::sleep;

use crate::memory::{ClientConnection, Cluster, Host, done, set};

const SLOW: u64 = 2;
const QUICK: u64 = 3;
/// With this pause between commands, the leader is not busy, and so does not batch entries for a spare follower.
const PAUSE: Duration = Duration::from_millis(10);
/// The size of the queue of each node's log.
const QUEUE_BYTES: usize = 2 << 20;

async fn start(sync: Duration) -> (Cluster, ClientConnection) {
    let cluster = Cluster::start_with_latency(0, |_, setup| {
        setup.settings.tuning.log.unsynced_bytes_max = QUEUE_BYTES;
    })
    .await;
    cluster.make_leader(1).await;
    let (client, _) = cluster.create_session().await;
    cluster.wait_until_equal().await;
    cluster.hosts[&SLOW].driver.slow_disk(sync..=sync);
    (cluster, client)
}

fn syncs(host: &Host) -> u64 {
    host.group.log().stats().commits.load(Ordering::Relaxed)
}

fn durable_end(host: &Host) -> u64 {
    host.group.log().durable_end().unwrap()
}

#[tokio::test(start_paused = true)]
async fn slow_follower_writes_its_backlog_in_one_sync() {
    const COMMANDS: u64 = 600;
    let (mut cluster, mut client) = start(Duration::from_secs(3)).await;
    for request in 1..=COMMANDS {
        assert_eq!(client.call(request, set("a", "1")).await, done());
        let acknowledged = cluster.hosts[&1].group.consensus().status().replicated[&SLOW];
        assert!(acknowledged < Some(durable_end(&cluster.hosts[&SLOW])));
        sleep(PAUSE).await;
    }

    // The next command needs the slow follower.
    cluster.kill_node(QUICK).await;
    let slow = &cluster.hosts[&SLOW];
    let backlog = cluster.hosts[&1].last_entry() + 1 - durable_end(slow);
    assert!(backlog > 0, "the disk is not slow");
    let syncs_before = syncs(slow);
    assert_eq!(client.call(COMMANDS + 1, set("a", "2")).await, done());
    // One sync is under way, and the next writes the backlog. The command may arrive just too late for that one.
    let needed = syncs(slow) - syncs_before;
    assert!(needed <= 3, "{needed} syncs for {backlog} entries");
}

#[tokio::test(start_paused = true)]
async fn slow_follower_limits_its_unwritten_bytes_and_answers_heartbeats() {
    let (cluster, mut client) = start(Duration::from_secs(3)).await;
    let slow = &cluster.hosts[&SLOW];
    let value = "v".repeat(50_000);
    let mut unwritten_max = 0;
    for request in 1..=100 {
        assert_eq!(client.call(request, set("a", &value)).await, done());
        unwritten_max = unwritten_max.max(slow.group.log().bytes_of(durable_end(slow)..u64::MAX));
        assert!(cluster.hosts[&1].group.consensus().status().answering.contains(&SLOW));
        sleep(PAUSE).await;
    }
    assert!((QUEUE_BYTES / 2..=QUEUE_BYTES).contains(&unwritten_max), "{unwritten_max} bytes");
    cluster.wait_until_equal().await;
}
