//! Tests a node's verdict on its own health, which must come from recent contact with the others.
//!
//! Knowing a leader is not enough, because a node that is cut off still remembers the last one.
//!
//! Some tests break the *stream of appends*, over which the leader sends log entries to a follower. Others have a
//! *drained* leader, which an operator has told to hand its leadership to another node. The nodes run in memory with
//! the module kv, and time is virtual.

use std::time::Duration;

use quorate_raft::rpc::Kind;
use tokio::time::sleep;

use crate::memory::{Cluster, Host, NODES, done, set, wait_until};

/// Returns true if the node reports this problem, and neither its health nor its metrics name a leader.
fn has_problem(host: &Host, expected: &str) -> bool {
    let health = host.group.health();
    let metrics_name_no_leader =
        host.metrics.has_leader.get() == 0 && host.metrics.is_leader.get() == 0;
    health.leader.is_none() && health.problem.as_deref() == Some(expected) && metrics_name_no_leader
}

/// Waits until each node has no problem, knows a leader, and hears from all voters.
async fn wait_until_healthy(cluster: &Cluster) {
    let is_healthy = |host: &Host| {
        let all_answer = host.metrics.voters_answering.get() == cluster.hosts.len() as i64;
        host.group.health().problem.is_none() && host.metrics.has_leader.get() == 1 && all_answer
    };
    wait_until("all nodes are healthy", || cluster.hosts.values().all(is_healthy)).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_is_cut_off_is_unhealthy_until_it_has_contact_again() {
    let cluster = Cluster::start().await;
    for is_leader in [false, true] {
        wait_until_healthy(&cluster).await;
        let leader = cluster.leader().await;
        let node = if is_leader { leader } else { cluster.follower(leader) };
        let host = &cluster.hosts[&node];
        cluster.network.isolate(node);
        // `catch_up` waits until the node has applied every acknowledged command. It fails without a majority.
        assert!(host.group.catch_up().await.is_err());
        wait_until("the node notices", || has_problem(host, "no majority: 1 of 3 voters answer"))
            .await;
        cluster.network.heal();
    }
    wait_until_healthy(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn restarted_node_does_not_believe_in_the_leader_that_it_remembers() {
    let mut cluster = Cluster::start().await;
    let follower = cluster.follower(cluster.leader().await);
    let disk = cluster.stop_node(follower).await;
    for node in (1..=NODES).filter(|node| *node != follower) {
        cluster.kill_node(node).await;
    }

    // Alone, it is unhealthy from the first moment on, for all of ten seconds.
    cluster.start_node(follower, disk).await;
    for _ in 0..100 {
        assert!(has_problem(&cluster.hosts[&follower], "no majority: 1 of 3 voters answer"));
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_a_leader_without_a_majority_do_not_make_a_follower_healthy() {
    let mut cluster = Cluster::start().await;
    cluster.join(4).await;
    cluster.join(5).await;
    cluster.wait_for_members(&[1, 2, 3, 4, 5]).await;
    wait_until_healthy(&cluster).await;

    // Only the leader and one follower are left.
    let leader = cluster.leader().await;
    let left = [leader, cluster.follower(leader)];
    for node in (1..=5).filter(|node| !left.contains(node)) {
        cluster.kill_node(node).await;
    }
    let notices = |host| has_problem(host, "no majority: 2 of 5 voters answer");
    wait_until("both nodes notice", || cluster.hosts.values().all(notices)).await;
}

#[tokio::test(start_paused = true)]
async fn follower_catches_up_with_all_acknowledged_commands_or_names_the_leader() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = &cluster.hosts[&cluster.follower(leader)];
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=5 {
        assert_eq!(client.call(number, set("a", &number.to_string())).await, done());
        // `state` returns the index of the node's last applied entry, and the hash of its data.
        let (acknowledged, _) = cluster.hosts[&leader].state();
        follower.group.catch_up().await.unwrap();
        let (applied, _) = follower.state();
        assert!(applied >= acknowledged);
    }

    // Without the call `ReadIndex`, the follower cannot learn how far it must catch up, and its error names the leader.
    cluster.network.lose_calls(Some(Kind::ReadIndex));
    assert_eq!(follower.group.catch_up().await.unwrap_err().leader, Some(leader));
}

#[tokio::test(start_paused = true)]
async fn drained_leader_that_is_cut_off_keeps_running() {
    let cluster = Cluster::start().await;
    wait_until_healthy(&cluster).await;
    let leader = cluster.leader().await;
    cluster.network.isolate(leader);
    cluster.hosts[&leader].group.members().set_drained(true);
    sleep(Duration::from_secs(20)).await;
    assert!(!cluster.hosts[&leader].has_failed());
    cluster.network.heal();
    wait_until_healthy(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn drained_leader_waits_until_its_only_successor_has_the_log() {
    let mut cluster = Cluster::start().await;
    cluster.make_leader(1).await;

    // Node 2 misses an entry. Then node 3 dies, so node 2 is the only possible successor.
    cluster.network.isolate(2);
    drop(cluster.create_session().await);
    cluster.kill_node(3).await;
    cluster.network.lose_calls(Some(Kind::AppendStream));
    // Wait until the leader no longer counts node 3 as answering, and its open stream of appends to
    // node 2 has ended. `heal` then reconnects node 2, but new streams are still lost.
    sleep(Duration::from_secs(10)).await;
    cluster.network.heal();

    // While node 2 gets no entries, the drained leader neither hands over nor stops.
    let members = cluster.hosts[&1].group.members().clone();
    members.set_drained(true);
    sleep(Duration::from_secs(20)).await;
    assert!(!cluster.hosts[&1].has_failed());
    assert_eq!(members.make_leader(2).await.unwrap_err().code(), "cannot-lead");

    cluster.network.lose_calls(None);
    assert_eq!(cluster.new_leader(1).await, 2);
}

#[tokio::test(start_paused = true)]
async fn election_does_not_count_as_a_lost_majority() {
    let mut cluster = Cluster::start().await;
    wait_until_healthy(&cluster).await;
    cluster.kill_node(cluster.leader().await).await;
    // `lost_majority` gets a value only once a node has lacked a majority for longer than an election takes.
    for _ in 0..200 {
        assert!(cluster.hosts.values().all(|host| host.group.lost_majority().borrow().is_none()));
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_node_refuses_nothing_for_an_earlier_lack_of_a_majority() {
    let cluster = Cluster::start().await;
    let follower = cluster.follower(cluster.leader().await);
    let group = &cluster.hosts[&follower].group;
    cluster.network.isolate(follower);
    wait_until("the majority is lost", || group.lost_majority().borrow().is_some()).await;
    cluster.network.heal();
    wait_until("the node is healthy", || group.health().problem.is_none()).await;
    assert_eq!(*group.lost_majority().borrow(), None);
}

#[tokio::test(start_paused = true)]
async fn leader_that_refuses_new_sessions_is_unhealthy_and_still_leads() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let (mut client, _) = cluster.create_session().await;
    let set_limit = async |sessions| {
        let set = [("sessions-max".to_owned(), sessions)].into();
        host.group.set_limits(quorate_admin_api::LimitChanges { set }).await.unwrap();
    };

    // The one session uses up the limit. Its client is still served.
    set_limit(1).await;
    wait_until("the metric shows it", || host.metrics.refuses_clients.get() == 1).await;
    let health = host.group.health();
    assert!(health.problem.unwrap().contains("sessions-max"));
    assert_eq!(health.leader, Some(leader));
    assert_eq!(client.call(1, set("a", "1")).await, done());

    set_limit(2).await;
    wait_until_healthy(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn follower_with_a_stalled_stream_gets_a_new_one() {
    let cluster = Cluster::start().await;
    let (mut client, _) = cluster.create_session().await;
    let leader = cluster.leader().await;
    let term = cluster.hosts[&leader].group.consensus().status().term;
    let follower = cluster.follower(leader);
    for number in 1..=3 {
        cluster.network.stall_streams(follower);
        assert_eq!(client.call(number, set("a", &number.to_string())).await, done());
        assert!(cluster.hosts[&follower].state() != cluster.hosts[&leader].state());
        cluster.wait_until_equal().await;
    }
    assert_eq!(cluster.hosts[&leader].group.consensus().status().term, term);
}

#[tokio::test(start_paused = true)]
async fn follower_that_gets_only_heartbeats_is_unhealthy_until_it_catches_up() {
    let cluster = Cluster::start().await;
    let (mut client, _) = cluster.create_session().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower(leader);
    let group = &cluster.hosts[&follower].group;
    // In an idle cluster, a follower also gets only heartbeats, and must stay healthy.
    sleep(Duration::from_secs(20)).await;
    assert_eq!(group.health().problem, None);

    // The open stream of appends stalls, and no new one can be opened.
    cluster.network.stall_streams(follower);
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.network.lose_calls(Some(Kind::AppendStream));
    wait_until("the follower notices", || group.health().problem.is_some()).await;
    sleep(Duration::from_secs(60)).await;
    let health = group.health();
    assert!(health.problem.unwrap().contains("lacks committed entries"));
    assert_eq!(health.leader, Some(leader));

    cluster.network.lose_calls(None);
    wait_until_healthy(&cluster).await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn drained_leader_serves_again_if_its_successor_does_not_take_over() {
    let cluster = Cluster::start().await;
    wait_until_healthy(&cluster).await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let term = host.group.consensus().status().term;

    // The successor never learns that it should take over.
    cluster.network.lose_calls(Some(Kind::Transfer));
    host.group.members().set_drained(true);
    // If its successor does not take over in time, the leader starts an election itself, which raises the term.
    let has_new_term = || host.group.consensus().status().term > term;
    wait_until("the transfer expires", has_new_term).await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    sleep(Duration::from_secs(20)).await;
    assert!(!host.has_failed());

    cluster.network.lose_calls(None);
    cluster.new_leader(leader).await;
}
