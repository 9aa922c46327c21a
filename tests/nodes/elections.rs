//! Tests fast failover: a killed leader is replaced at once, and a healthy one is never deposed by mistake.
//!
//! A leader has a *lease*: for 1 s after its last message, the followers normally elect no other node. But when its
//! process ends, its port refuses connections. The followers then ask each other with the call `LeaderLoss`. If a
//! majority has lost the leader, they elect a successor at once. To a single follower, a firewall looks the same as a
//! dead leader, but it must not cause an election.
//!
//! The nodes are in memory, and time is virtual. `network.refuse(a, b)` acts as a firewall that refuses the connections
//! from node a to node b.
#![allow(clippy::disallowed_methods, reason = "the clock of these tests is paused")]

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::v2::{ClientMessage, ServerMessage};
use quorate_raft::Timing;
use quorate_raft::rpc::Kind;
use tokio::time::{Instant, sleep};

use crate::memory::{Cluster, LinkFaults, done, set, wait_until};

/// Much shorter than the lease of 1 s.
const AT_ONCE: Duration = Duration::from_millis(100);
/// Longer than any election.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Starts an idle cluster with this many voters, which node 1 leads.
async fn start(voters: u64) -> Cluster {
    grow(Cluster::start().await, voters).await
}

/// Adds voters to a new cluster, makes node 1 the leader, and waits until the cluster is idle.
async fn grow(mut cluster: Cluster, voters: u64) -> Cluster {
    for seat in 4..=voters {
        cluster.join(seat).await;
    }
    cluster.wait_for_members(&Vec::from_iter(1..=voters)).await;
    cluster.make_leader(1).await;
    // Followers notice a dead leader when the streams that carry its entries end. The leader opens these streams only
    // if it has something to send, so write some entries.
    let mut client = cluster.connect().await;
    client.create().await;
    client.send(ClientMessage::CloseSession).await;
    sleep(SETTLE_TIME).await;
    cluster
}

/// Returns the highest term that any running node has.
fn term(cluster: &Cluster) -> u64 {
    cluster.hosts.values().map(|host| host.group.consensus().status().term).max().unwrap()
}

/// Kills node 1, and checks that a single election follows. Returns the new leader, and the time until it served.
async fn kill_leader(cluster: &mut Cluster) -> (u64, Duration) {
    let term_before = term(cluster);
    let began = Instant::now();
    cluster.kill_node(1).await;
    let successor = cluster.new_leader(1).await;
    let took = began.elapsed();
    sleep(SETTLE_TIME).await;
    assert_eq!(term(cluster), term_before + 1);
    (successor, took)
}

/// Checks that node 1 still leads in the term `term_before`, also after the network has healed.
async fn assert_leader_stays(cluster: &Cluster, term_before: u64) {
    sleep(SETTLE_TIME).await;
    cluster.network.heal();
    sleep(SETTLE_TIME).await;
    assert_eq!((cluster.leader().await, term(cluster)), (1, term_before));
}

#[tokio::test(start_paused = true)]
async fn killed_leader_is_replaced_at_once() {
    for voters in [3, 5] {
        let (_, took) = kill_leader(&mut start(voters).await).await;
        assert!(took < AT_ONCE, "{voters} voters: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn three_of_five_voters_replace_a_killed_leader_at_once() {
    let mut cluster = start(5).await;
    cluster.kill_node(2).await;
    let (_, took) = kill_leader(&mut cluster).await;
    assert!(took < AT_ONCE, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn follower_with_the_longer_log_replaces_a_killed_leader_at_once() {
    for (behind, ahead) in [(2, 3), (3, 2)] {
        let mut cluster = start(3).await;
        let (mut client, _) = cluster.create_session().await;
        cluster.network.refuse(1, behind);
        assert_eq!(client.call(1, set("a", "1")).await, done());
        assert!(cluster.hosts[&behind].last_entry() < cluster.hosts[&ahead].last_entry());
        let (next, took) = kill_leader(&mut cluster).await;
        assert!(next == ahead && took < AT_ONCE, "node {next} after {took:?}");
    }
}

/// A drained node is one that an operator keeps from leading.
#[tokio::test(start_paused = true)]
async fn drained_follower_does_not_replace_a_killed_leader() {
    let mut cluster = start(3).await;
    cluster.hosts[&2].group.members().set_drained(true);
    let (next, took) = kill_leader(&mut cluster).await;
    assert!(next == 3 && took < AT_ONCE, "node {next} after {took:?}");
}

/// If the calls `LeaderLoss` are lost, the followers start an election when the lease ends. That is still before the
/// election timeout of at least 1.75 s.
#[tokio::test(start_paused = true)]
async fn nodes_that_lose_their_calls_replace_a_killed_leader_after_its_lease() {
    let mut cluster = start(3).await;
    cluster.network.lose_calls(Some(Kind::LeaderLoss));
    let (_, took) = kill_leader(&mut cluster).await;
    assert!(took > AT_ONCE && took < Duration::from_millis(1500), "{took:?}");
}

/// After the lease, the voters become candidates one after the other, a heartbeat interval apart. With slow disks, the
/// first election takes longer than that. The next voter must not start a second one.
#[tokio::test(start_paused = true)]
async fn slow_disks_need_one_election_after_a_kill() {
    for lost_calls in [None, Some(Kind::LeaderLoss)] {
        let mut cluster = start(5).await;
        cluster.network.lose_calls(lost_calls);
        let sync_time = Duration::from_millis(150);
        for host in cluster.hosts.values() {
            host.driver.slow_disk(sync_time..=sync_time);
        }
        kill_leader(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn broken_connections_do_not_depose_a_leader_with_a_slow_disk() {
    let cluster = start(3).await;
    let term_before = term(&cluster);
    let (mut client, _) = cluster.create_session().await;
    let sync_time = Duration::from_millis(500);
    cluster.hosts[&1].driver.slow_disk(sync_time..=sync_time);
    for request in 1..=10 {
        cluster.network.break_connections(|_, _| true);
        assert_eq!(client.call(request, set("a", "1")).await, done());
    }
    assert_leader_stays(&cluster, term_before).await;
}

/// Every follower loses the leader at some time, but never a majority at once. These losses must not add up.
#[tokio::test(start_paused = true)]
async fn firewall_of_a_minority_does_not_depose_the_leader() {
    // The groups of followers that are cut off from the leader, one group at a time.
    let minorities_of_three: [&[u64]; 2] = [&[2], &[3]];
    let minorities_of_five: [&[u64]; 2] = [&[2, 3], &[4, 5]];
    for (voters, minorities) in [(3, minorities_of_three), (5, minorities_of_five)] {
        let cluster = start(voters).await;
        let term_before = term(&cluster);
        for minority in minorities {
            for follower in minority {
                cluster.network.refuse(*follower, 1);
                cluster.network.refuse(1, *follower);
            }
            assert_leader_stays(&cluster, term_before).await;
        }
        assert!(cluster.network.calls(Kind::LeaderLoss) > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_closed_port_stays_while_its_entries_reach_a_majority() {
    let cluster = start(3).await;
    let term_before = term(&cluster);
    // No follower can connect to the leader. The leader still reaches node 3, and these two are a majority.
    for (from, to) in [(2, 1), (3, 1), (1, 2)] {
        cluster.network.refuse(from, to);
    }
    assert_leader_stays(&cluster, term_before).await;
    assert!(cluster.network.calls(Kind::LeaderLoss) > 0);
}

#[tokio::test(start_paused = true)]
async fn follower_that_restarts_or_is_cut_off_does_not_depose_the_leader() {
    let mut cluster = start(3).await;
    let term_before = term(&cluster);
    let disk = cluster.stop_node(2).await;
    cluster.start_node(2, disk).await;
    assert_leader_stays(&cluster, term_before).await;
    cluster.network.isolate(3);
    cluster.network.break_connections(|_, _| true);
    assert_leader_stays(&cluster, term_before).await;
}

#[tokio::test(start_paused = true)]
async fn cluster_that_restarts_elects_a_leader_at_once() {
    // The nodes that return, in the order of their starts.
    let cases: [&[u64]; 4] = [&[1, 2, 3], &[3, 2, 1], &[1, 3], &[2, 1]];
    for nodes in cases {
        let mut cluster = start(3).await;
        let term_before = term(&cluster);
        let mut disks = BTreeMap::new();
        for node in [3, 2, 1] {
            disks.insert(node, cluster.kill_node(node).await);
        }
        for node in nodes {
            sleep(AT_ONCE).await;
            cluster.start_node(*node, disks.remove(node).unwrap()).await;
        }
        let began = Instant::now();
        cluster.leader().await;
        assert!(began.elapsed() < 3 * AT_ONCE, "{nodes:?}: {:?}", began.elapsed());
        sleep(SETTLE_TIME).await;
        assert_eq!(term(&cluster), term_before + 1, "{nodes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_restarts_does_not_depose_its_successor() {
    for voters in [3, 5] {
        let mut cluster = start(voters).await;
        let disk = cluster.kill_node(1).await;
        let successor = cluster.new_leader(1).await;
        let term_before = term(&cluster);
        // Node 1 does not hear of its successor, and so keeps asking for its followers.
        cluster.network.refuse(successor, 1);
        cluster.start_node(1, disk).await;
        sleep(SETTLE_TIME).await;
        assert_eq!((cluster.leader().await, term(&cluster)), (successor, term_before));
    }
}

/// A replaced leader may still run, and answer keep-alives until its lease ends. The new leader never sees those, but
/// must not expire the session earlier than the client expects.
#[tokio::test(start_paused = true)]
async fn keep_alive_at_a_replaced_leader_counts_for_the_whole_timeout() {
    const TIMEOUT_MS: u32 = 3_000;
    let cluster = start(3).await;
    let mut client = cluster.connect().await;
    let creation_key = [1; 16];
    client.create_with(creation_key, TIMEOUT_MS).await;
    cluster.wait_until_equal().await;

    // The followers think that node 1 is dead, and elect node 2 while the lease of node 1 still runs.
    for follower in [2, 3] {
        cluster.network.refuse(follower, 1);
        cluster.network.refuse(1, follower);
    }
    sleep(Duration::from_millis(600)).await;
    wait_until("node 2 serves", || cluster.hosts[&2].is_serving()).await;

    // Node 1 still answers a keep-alive.
    client.send(ClientMessage::KeepAlive { timestamp: 1 }).await;
    assert!(matches!(client.next().await, ServerMessage::KeepAliveResponse { timestamp: 1 }));

    // So node 2 must keep the session for a whole timeout from now, and expire it only later.
    sleep(Duration::from_millis(TIMEOUT_MS.into())).await;
    assert_eq!(cluster.hosts[&2].sessions().await.len(), 1);
    sleep(SETTLE_TIME).await;
    assert!(cluster.hosts[&2].sessions().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn leader_serves_if_a_round_trip_is_longer_than_the_interval_of_heartbeats() {
    // The seed chooses the random latency of each message. Between nodes, the link faults add 125 ms, so a round
    // trip takes at least 250 ms.
    let seed = 0;
    let cluster = Cluster::start_with_latency(seed, |_, _| ()).await;
    let (mut client, _) = cluster.create_session().await;
    cluster.network.set_link_faults(LinkFaults { delay_ms: (125, 125), ..LinkFaults::default() });
    for number in 1..=3 {
        // Only heartbeats keep the lease of an idle leader.
        sleep(Duration::from_secs(5)).await;
        assert_eq!(client.call(number, set("a", "1")).await, done());
    }
}

/// Ends node 1 in one of two ways, and checks that few elections lead to a successor that stays and serves.
async fn assert_slow_disks_elect(mut cluster: Cluster, is_frozen: bool, case: &str) {
    let term_before = term(&cluster);
    if is_frozen {
        cluster.hosts[&1].driver.pause();
    } else {
        cluster.kill_node(1).await;
    }
    let successor = cluster.new_leader(1).await;
    let term_of_successor = term(&cluster);
    assert!(term_of_successor <= term_before + 3, "{case}: {term_before} to {term_of_successor}");
    let mut client = cluster.hosts[&successor].connect().await;
    client.create_with([2; 16], 3_600_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done(), "{case}");
    assert_eq!(term(&cluster), term_of_successor, "{case}");
}

#[tokio::test(start_paused = true)]
async fn elections_end_with_disks_of_any_speed() {
    // The time of a write on each node but the leader, in milliseconds.
    let cases: [&[u64]; 8] = [
        &[1_600, 1_600],
        &[30_000, 30_000],
        &[0, 10_000],
        &[10_000, 0],
        &[3_000, 3_000, 3_000, 3_000],
        &[10_000, 10_000, 0, 0],
        &[0, 1_600, 5_000, 20_000],
        &[20_000, 0, 0, 0],
    ];
    for (seed, write_times) in (0..).zip(cases) {
        for is_frozen in [false, true] {
            let cluster = Cluster::start_with_latency(seed, |_, _| ()).await;
            let cluster = grow(cluster, write_times.len() as u64 + 1).await;
            for (node, time) in (2..).zip(write_times) {
                let time = Duration::from_millis(*time);
                cluster.hosts[&node].driver.slow_disk(time..=time + time / 10);
            }
            let case = format!("{write_times:?}, frozen: {is_frozen}");
            assert_slow_disks_elect(cluster, is_frozen, &case).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn elections_with_slow_disks_end_with_any_heartbeat() {
    for heartbeat in [Duration::from_millis(50), Duration::from_secs(3)] {
        let timing =
            Timing { heartbeat, election_min: 5 * heartbeat, election_max: 10 * heartbeat };
        let cluster = Cluster::start_with(move |_, setup| {
            setup.settings.timing = timing;
            setup.settings.gateway.quorum_age_max = timing.lease();
        });
        let cluster = grow(cluster.await, 3).await;
        let time = Duration::from_secs(12);
        for host in cluster.hosts.values() {
            host.driver.slow_disk(time..=time);
        }
        assert_slow_disks_elect(cluster, true, &format!("{heartbeat:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_elections_do_not_delay_the_next_one() {
    let mut cluster = start(3).await;
    let term_before = term(&cluster);
    cluster.network.lose_calls(Some(Kind::Vote));
    cluster.kill_node(1).await;
    sleep(Duration::from_secs(120)).await;
    assert!(term(&cluster) > term_before + 20);
    cluster.network.lose_calls(None);
    let began = Instant::now();
    cluster.new_leader(1).await;
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
}
