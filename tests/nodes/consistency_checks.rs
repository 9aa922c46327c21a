//! Tests the *consistency check*, in which the nodes compare their stored data, one range of keys at a time. A node
//! whose data differs from that of a majority stops.
//!
//! Three nodes run in memory with the module kv, and time is virtual. The first argument of `call` is the number of the
//! command in its session.

use crate::memory;

use std::sync::Arc;
use std::time::Duration;

use memory::{Cluster, Host, NODES, done, get, set, value, wait_until};
use quorate_admin_api::DiskComparison;
use quorate_core::query;
use quorate_node::StartError;
use quorate_raft::machine::consistency_checks::{ConsistencyStatus, Digest};
use quorate_storage::disk::Disk;

/// After [`break_disk`], a node stores a wrong value for this key.
const POISONED_KEY: &str = "poisoned";

/// With ranges of this size, each check covers all data.
const ALL_DATA_BYTES: usize = 64 << 20;

/// Starts nodes that compare ranges of about `consistency_check_bytes`.
async fn start(consistency_check_bytes: usize) -> Cluster {
    Cluster::start_with(move |_, setup| {
        setup.settings.tuning.consistency_check_interval = Duration::from_secs(10);
        setup.settings.tuning.consistency_check_bytes = consistency_check_bytes;
    })
    .await
}

/// Restarts a node with a failpoint that makes it store a wrong value for [`POISONED_KEY`], with a matching checksum.
async fn break_disk(cluster: &mut Cluster, node: u64) {
    let disk = cluster.stop_node(node).await;
    let started = cluster.try_start_node(node, disk, |setup| {
        setup.settings.tuning.state.wrong_value_at = Some(POISONED_KEY.as_bytes().to_vec());
    });
    started.await.unwrap();
}

fn status(cluster: &Cluster, node: u64) -> ConsistencyStatus {
    let status = cluster.hosts[&node].group.apply_status().consistency_checks().status();
    *status.borrow()
}

async fn node_with_a_wrong_value_stops(is_leader: bool) {
    let mut cluster = start(ALL_DATA_BYTES).await;
    let leader = cluster.leader().await;
    // The node after the leader.
    let broken = 1 + leader % NODES;
    break_disk(&mut cluster, broken).await;
    if is_leader {
        cluster.make_leader(broken).await;
    }
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set(POISONED_KEY, "value")).await, done());
    let metrics = Arc::clone(&cluster.hosts[&broken].metrics);
    // `fail_node` waits until the node stops by itself.
    let (fault, disk) = cluster.fail_node(broken).await;
    assert!(fault.message.contains("a majority"), "{fault}");
    assert_eq!(metrics.state_hash_mismatch.get(), 1);

    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(2, get(POISONED_KEY)).await, value("value"));
    tokio::time::sleep(Duration::from_secs(600)).await;
    for (id, host) in &cluster.hosts {
        assert_eq!(host.metrics.state_hash_mismatch.get(), 0);
        assert!(matches!(status(&cluster, *id), ConsistencyStatus::Agrees { .. }));
    }
    assert_eq!(client.call(3, set("other", "value")).await, done());

    // The node refuses to start again, even without the failpoint.
    assert!(disk.exists("state.differs").unwrap());
    let started = cluster.try_start_node(broken, disk, |_| ()).await;
    assert!(matches!(started, Err(StartError::Differs(_))));
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn follower_with_a_wrong_value_stops() {
    node_with_a_wrong_value_stops(false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn leader_with_a_wrong_value_stops() {
    node_with_a_wrong_value_stops(true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn two_different_nodes_serve_nothing_until_the_third_one_decides() {
    let mut cluster = start(ALL_DATA_BYTES).await;
    let leader = cluster.leader().await;
    // One follower will store a wrong value, and the other one will be stopped.
    let (broken, missing) = (1 + leader % NODES, 1 + (leader + 1) % NODES);
    break_disk(&mut cluster, broken).await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("sound", "value")).await, done());
    let disk = cluster.stop_node(missing).await;
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(2, set(POISONED_KEY, "value")).await, done());
    wait_until("both nodes notice the difference", || {
        let is_undecided =
            |node| matches!(status(&cluster, node), ConsistencyStatus::Undecided { .. });
        is_undecided(leader) && is_undecided(broken)
    })
    .await;
    let serves = || cluster.hosts.values().any(Host::is_serving);
    wait_until("no node serves", || !serves()).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(!serves());
    assert!(!cluster.hosts.values().any(Host::has_failed));

    // A restart does not end the dispute.
    for node in [leader, broken] {
        let disk = cluster.stop_node(node).await;
        cluster.start_node(node, disk).await;
        assert!(matches!(status(&cluster, node), ConsistencyStatus::Undecided { .. }));
    }

    // The third node returns, and agrees with the sound one. So the broken node stops.
    cluster.start_node(missing, disk).await;
    cluster.fail_node(broken).await;
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(3, get(POISONED_KEY)).await, value("value"));
}

#[tokio::test(start_paused = true)]
async fn dispute_waits_for_a_slow_digest_and_is_checked_in_parts() {
    // The code of the module fills the first range.
    let cluster = start(memory::KV.len() / 2).await;
    let leader = cluster.leader().await;
    for host in cluster.hosts.values() {
        host.group.state().flush_memtable().await.unwrap();
    }
    let checks = |node: u64| cluster.hosts[&node].group.apply_status().consistency_checks();
    let earlier = checks(leader).newest();
    wait_until("a check begins", || checks(leader).newest() != earlier).await;
    // After half an interval of virtual time, all nodes have compared this check.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let index = checks(leader).newest().unwrap();

    // All keys are disputed, and a follower seems to be still computing its digest.
    let slow = cluster.follower(leader);
    checks(slow).settle(index, Digest::Unknown);
    for node in 1..=NODES {
        checks(node).dispute(index, (Vec::new(), Vec::new()));
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(checks(leader).newest(), Some(index));

    checks(slow).settle(index, Digest::Lost);
    wait_until("the next check begins", || checks(leader).newest() != Some(index)).await;
    let (first_key, end) = checks(leader).range(checks(leader).newest().unwrap()).unwrap();
    assert!(first_key.is_empty() && !end.is_empty(), "{first_key:02x?} to {end:02x?}");
    wait_until("the dispute ends", || (1..=NODES).all(|node| !checks(node).forbids_serving()))
        .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn checks_cover_all_keys_repeatedly_despite_a_leader_change() {
    let cluster = start(2000).await;
    let (mut client, credentials) = cluster.create_session().await;
    for key in 0..40 {
        let set = set(&format!("key-{key:02}"), &"v".repeat(100));
        assert_eq!(client.call(1 + key, set).await, done());
    }
    // Returns the key at which the range of the last check has ended.
    let end = |node: u64| {
        let view = cluster.hosts[&node].group.state().view();
        query::consistency_check_end(&*view).unwrap()
    };
    // Collect the ends of the checked ranges for five minutes, with a leader change in between.
    let mut ends = Vec::new();
    for round in 0..60 {
        let leader = cluster.leader().await;
        if round == 20 {
            cluster.hosts[&leader].group.transfer_leadership(Duration::from_secs(10)).await;
        }
        let newest = end(leader);
        if ends.last() != Some(&newest) {
            ends.push(newest);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    // A *pass* checks all keys once. Its last range has an empty end.
    let passes = ends.iter().filter(|end| end.is_empty()).count();
    assert!(passes >= 3, "{ends:02x?}");
    assert!(ends.len() > 3 * passes, "a pass has several ranges: {ends:02x?}");
    for pass in ends.split(|end| end.is_empty()) {
        assert!(pass.is_sorted(), "{pass:02x?}");
    }
    for node in cluster.hosts.keys() {
        assert!(matches!(status(&cluster, *node), ConsistencyStatus::Agrees { .. }));
    }
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(41, set("a", "b")).await, done());
    assert!(!cluster.hosts.values().any(Host::has_failed));
}

/// Compares all stored data as `quorate cluster hash` does. Returns the result of each range, up to the first failure.
async fn compare_disks(cluster: &Cluster) -> Vec<DiskComparison> {
    let leader = &cluster.hosts[&cluster.leader().await].group;
    let mut ranges: Vec<DiskComparison> = Vec::new();
    loop {
        let after = ranges.last().map(|range| range.index);
        let range = leader.compare_disks(after, Duration::from_secs(10)).await.unwrap();
        let is_over = range.is_last || !range.different.is_empty() || !range.unread.is_empty();
        ranges.push(range);
        if is_over {
            return ranges;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn comparison_of_disks_reads_each_range() {
    // No check runs in the background, and the code of the module fills the first range.
    let mut cluster = Cluster::start_with(|_, setup| {
        setup.settings.tuning.consistency_check_bytes = memory::KV.len() / 2;
    })
    .await;
    let broken = cluster.follower(cluster.leader().await);
    break_disk(&mut cluster, broken).await;
    // The leader chooses ranges by the data in its file.
    for host in cluster.hosts.values() {
        host.group.state().flush_memtable().await.unwrap();
    }
    let ranges = compare_disks(&cluster).await;
    let [_, .., last] = &ranges[..] else { panic!("{ranges:?}") };
    assert!(last.is_last && last.different.is_empty() && last.unread.is_empty(), "{last:?}");

    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set(POISONED_KEY, "value")).await, done());
    let last = compare_disks(&cluster).await.pop().unwrap();
    assert_eq!(last.different, [broken.to_string()]);

    cluster.fail_node(broken).await;
    let last = compare_disks(&cluster).await.pop().unwrap();
    assert!(last.unread.contains_key(&broken.to_string()), "{last:?}");
}
