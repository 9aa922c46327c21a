//! Tests that a node stops if it finds damage in its data file.
//!
//! It finds damage in a *scrub*, a periodic read of the whole file, or in a consistency check, which compares the data
//! with that of the other nodes. The nodes are in memory with the module kv, and time is virtual.

use crate::memory;

use std::time::Duration;

use memory::{Cluster, Host, NODES, done, get, set, value, wait_until};
use quorate_node::StartError;
use quorate_storage::state::OpenError;

const FILE: &str = "state.redb";
/// Long enough for the next scrub to start and finish.
const SCRUB_TIME: Duration = Duration::from_secs(900);
/// Default interval at which nodes compare their data.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Tests find this value in the file.
const VALUE: &str = "no client reads this value while it is damaged";

/// Returns the offset of each copy of [`VALUE`].
fn positions(file: &[u8]) -> Vec<usize> {
    let windows = file.windows(VALUE.len()).enumerate();
    let found = windows.filter(|(_, window)| *window == VALUE.as_bytes());
    found.map(|(position, _)| position).collect()
}

/// Flips a bit in each copy of the value.
fn damage(host: &Host) {
    host.disk.damage(FILE, |file| {
        let positions = positions(file);
        assert!(!positions.is_empty(), "the value was flushed");
        for position in positions {
            file[position] ^= 1;
        }
    });
}

/// Damages a value on one node. Checks that this node stops, that the others go on, and that it cannot start again.
///
/// A `check_interval` of zero turns consistency checks off, so that a scrub must find the damage.
async fn damaged_node_stops(is_leader: bool, check_interval: Duration) {
    let mut cluster = Cluster::start_with(move |_, setup| {
        setup.settings.tuning.consistency_check_interval = check_interval;
        // Without a cache, the node reads the damaged file.
        setup.settings.tuning.state.cache_bytes = 0;
    })
    .await;
    let leader = cluster.leader().await;
    // A follower, which becomes the leader if the test asks for a damaged leader.
    let damaged = 1 + leader % NODES;
    if is_leader {
        cluster.make_leader(damaged).await;
    }
    let (mut client, credentials) = cluster.create_session().await;
    // The first argument is the number of the command. No client reads the key `cold` until the damaged node has
    // stopped, so the node must find the damage by itself.
    assert_eq!(client.call(1, set("cold", VALUE)).await, done());
    wait_until("all nodes have flushed the value", || {
        let mut hosts = cluster.hosts.values();
        hosts.all(|host| !positions(&host.disk.contents(FILE).unwrap()).is_empty())
    })
    .await;

    // Time to find the damage. With consistency checks it is so short that no scrub can find the damage first.
    let time = if check_interval.is_zero() { SCRUB_TIME } else { 4 * check_interval };
    // Without damage, no node stops within that time.
    for request in 2..6 {
        assert_eq!(client.call(request, set("warm", &format!("value {request}"))).await, done());
        tokio::time::sleep(time / 4).await;
    }
    assert!(!cluster.hosts.values().any(Host::has_failed));

    damage(&cluster.hosts[&damaged]);
    tokio::time::sleep(time).await;
    assert!(cluster.hosts[&damaged].has_failed());
    let (fault, disk) = cluster.fail_node(damaged).await;
    assert!(fault.message.starts_with(FILE) && fault.message.contains("damaged"), "{fault}");

    // The other nodes still have the right value, and keep running.
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(6, set("other", "value")).await, done());
    assert_eq!(client.call(7, get("cold")).await, value(VALUE));
    tokio::time::sleep(SCRUB_TIME).await;
    assert!(!cluster.hosts.values().any(Host::has_failed));
    assert_eq!(client.call(8, set("other", "value")).await, done());

    let started = cluster.try_start_node(damaged, disk, |_| ()).await;
    assert!(matches!(started, Err(StartError::State(OpenError::Damaged { .. }))));
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn leader_stops_if_a_scrub_finds_damage() {
    damaged_node_stops(true, Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn follower_stops_if_a_consistency_check_finds_damage() {
    damaged_node_stops(false, CHECK_INTERVAL).await;
}
