//! Tests how nodes join, are replaced, leave, and move to new addresses.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.
//! `join(4)` opens seat 4, and starts a node in it. The first three nodes have no seats; `seats.rs` tests a cluster
//! in which they do. `fail_node` waits until a node fails by itself, and then stops it.
//!
//! The last tests cover a node that is kept from leading, and one that poses as another.

use crate::memory;

use std::time::Duration;

use memory::{Cluster, NODES, NodeSetup, done, set, value, wait_until};
use openraft::raft::AppendEntriesRequest;
use quorate_node::Exclusion;
use quorate_protocol::v2::{ClientMessage, Outcome, ServerMessage};
use quorate_raft::network::Caller;
use quorate_raft::rpc::{self, Kind};
use quorate_raft::types::{NodeId, Vote};
use quorate_storage::memory_disk::MemoryDisk;

fn moved_address(node: NodeId) -> String {
    format!("10.0.9.{node}:7100")
}

/// Starts a node at a new address. It does not know the new addresses of others.
async fn start_elsewhere(cluster: &mut Cluster, node: NodeId, disk: MemoryDisk) {
    let move_away = |setup: &mut NodeSetup| {
        setup.settings.member.raft = moved_address(node);
    };
    cluster.try_start_node(node, disk, move_away).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_node_takes_the_place_of_a_dead_one() {
    let mut cluster = Cluster::start().await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let leader = cluster.leader().await;
    let dead = cluster.follower(leader);
    let disk = cluster.kill_node(dead).await;

    let new = cluster.take_seat(dead, MemoryDisk::new()).await;
    assert_eq!(new, 1000 + dead);
    let left = (1..=NODES).filter(|node| *node != dead);
    cluster.wait_for_members(&left.chain([new]).collect::<Vec<_>>()).await;
    assert_eq!(client.call(2, set("a", "2")).await, done());
    cluster.wait_until_equal().await;

    // The new node can lead.
    cluster.make_leader(new).await;
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(3, memory::get("a")).await, value("2"));

    let exclusion = crate::restored::lasting_exclusion(&mut cluster, dead, &disk).await;
    assert!(matches!(exclusion, Exclusion::Removed), "{exclusion}");
}

#[tokio::test(start_paused = true)]
async fn two_learners_become_voters_together() {
    let mut cluster = Cluster::start_alone().await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    // A second node stays a learner, because the number of voters must be odd.
    cluster.join(2).await;
    cluster.wait_until_equal().await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let membership = cluster.hosts[&1].group.consensus().membership();
    assert_eq!(membership.voters.newest(), [1].into());
    cluster.join(3).await;
    cluster.wait_for_members(&[1, 2, 3]).await;
    // Nodes 2 and 3 can elect a leader only if both of them vote.
    cluster.kill_node(1).await;
    cluster.leader().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_leader_transfers_leadership_and_stops() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.remove(leader).await.unwrap();
    let left: Vec<NodeId> = (1..=NODES).filter(|node| *node != leader).collect();
    cluster.wait_for_members(&left).await;
    let (fault, _) = cluster.fail_node(leader).await;
    assert!(fault.needs_operator && fault.message.contains("removed"), "{fault}");
    assert_eq!(read_in_new_session(&cluster).await, value("1"));
}

/// A node that was cut off does not hear that it has no vote any more.
#[tokio::test(start_paused = true)]
async fn a_removed_node_stops_although_it_missed_the_change() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let removed = cluster.follower(leader);
    cluster.network.isolate(removed);
    cluster.remove(removed).await.unwrap();
    let left: Vec<NodeId> = (1..=NODES).filter(|node| *node != removed).collect();
    cluster.wait_for_members(&left).await;
    cluster.network.heal();
    let (fault, _) = cluster.fail_node(removed).await;
    assert!(fault.message.contains("removed"), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_votes_as_long_as_it_is_needed() {
    let mut cluster = Cluster::start().await;
    let (mut client, _) = cluster.create_session().await;
    let leader = cluster.leader().await;
    let followers: Vec<NodeId> = (1..=NODES).filter(|node| *node != leader).collect();
    let [removed, other] = followers[..] else { unreachable!() };

    // The removal is planned, but both followers die before it is complete.
    cluster.remove(removed).await.unwrap();
    let removed_disk = cluster.kill_node(removed).await;
    let other_disk = cluster.kill_node(other).await;
    // A power loss closes the files of both nodes. The closure decides about each unsynced write, and 1 keeps it.
    removed_disk.lose_power(&mut |_| 1);
    other_disk.lose_power(&mut |_| 1);
    tokio::time::sleep(Duration::from_secs(2)).await;

    // Only the removed node returns, and forms a majority with the leader. Repeat a command until they commit it.
    cluster.start_node(removed, removed_disk).await;
    while client.call(1, set("a", "1")).await != done() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.start_node(other, other_disk).await;
    cluster.wait_for_members(&[leader, other]).await;
}

/// Reads the key `a` in a new session.
async fn read_in_new_session(cluster: &Cluster) -> Outcome {
    let mut client = cluster.connect().await;
    // The arguments are a creation key, which differs from that of `create_session`, and a timeout in milliseconds.
    client.create_with([2; 16], 10_000).await;
    client.call(1, memory::get("a")).await
}

#[tokio::test(start_paused = true)]
async fn removing_a_node_must_leave_a_majority() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = (1..=NODES).filter(|node| *node != leader).collect();
    let [dead, alive] = others[..] else { unreachable!() };
    // An open seat does not count towards the majority.
    cluster.open_seat(4).await;
    cluster.kill_node(dead).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    // Without `alive`, the voters would be the leader and the dead node, and only one of these two
    // answers.
    assert_eq!(cluster.remove(alive).await, Err("majority-lost".to_owned()));
    assert_eq!(cluster.remove(9).await, Err("node-unknown".to_owned()));
    cluster.remove(dead).await.unwrap();
    cluster.wait_for_members(&[leader, alive]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_died_does_not_count_for_a_removal() {
    let mut cluster = Cluster::start().await;
    cluster.make_leader(1).await;
    cluster.kill_node(3).await;
    assert_eq!(cluster.remove(2).await, Err("majority-lost".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_planned_removal_waits_if_a_remaining_voter_fails() {
    for is_disk_hanging in [false, true] {
        let mut cluster = Cluster::start().await;
        cluster.make_leader(1).await;
        let (mut client, _) = cluster.create_session().await;
        if is_disk_hanging {
            // Node 3 still answers heartbeats. It lacks an entry only once the removal is planned.
            tokio::time::sleep(Duration::from_secs(1)).await;
            cluster.hosts[&3].driver.hang("quorate-log");
            cluster.remove(2).await.unwrap();
        } else {
            cluster.remove(2).await.unwrap();
            cluster.kill_node(3).await;
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(client.call(1, set("a", "1")).await, done());
        assert!(cluster.hosts[&1].group.consensus().status().voters.contains(2));
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_count_as_answering_between_rare_heartbeats() {
    let cluster = Cluster::start_with(|_, setup| {
        let timing = &mut setup.settings.timing;
        timing.heartbeat = Duration::from_secs(7);
        timing.election_min = Duration::from_secs(15);
        timing.election_max = Duration::from_secs(20);
    })
    .await;
    let leader = cluster.leader().await;
    let consensus = cluster.hosts[&leader].group.consensus();
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let follower = cluster.follower(leader);
        assert!(consensus.status().answering.contains(&follower));
        assert!(consensus.voter_reports().contains_key(&follower));
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_seat_closes_by_the_clocks_of_a_majority() {
    const DAY_US: i64 = 24 * 3600 * 1_000_000;
    // A seat is open for an hour. The leader's clock jumps a day ahead: at first alone, and in
    // the second round together with that of a follower, which makes a majority.
    for (wrong_clocks, is_open) in [(1, true), (2, false)] {
        let mut cluster = Cluster::start().await;
        let leader = cluster.leader().await;
        cluster.open_seat(4).await;
        for node in [leader, cluster.follower(leader)].into_iter().take(wrong_clocks) {
            cluster.hosts[&node].driver.shift_wall_clock(DAY_US);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        cluster.start_in_seat(4, MemoryDisk::new()).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.hosts[&4].has_cluster(), is_open);
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_is_never_used_again() {
    let mut cluster = Cluster::start().await;
    let removed = cluster.join(4).await;
    cluster.remove(removed).await.unwrap();
    cluster.wait_for_members(&[1, 2, 3]).await;
    assert_eq!(cluster.open_seat(4).await, 1004);
}

/// The answer to the request may get lost after the leader has added the node.
#[tokio::test(start_paused = true)]
async fn a_node_joins_although_the_answer_was_lost() {
    let mut cluster = Cluster::start().await;
    // The new node asks node 1 first.
    cluster.make_leader(1).await;
    cluster.kill_node(3).await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    cluster.network.lose_response(Kind::TakeSeat);
    let new = cluster.take_seat(3, MemoryDisk::new()).await;
    assert_eq!(new, 1003);
    assert!(cluster.network.has_lost_response());
    // The first value of `state` is the applied index.
    wait_until("the new node has the data", || cluster.hosts[&new].state().0 > 0).await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_follows_a_node_to_its_new_address() {
    let mut cluster = Cluster::start().await;
    let (mut client, _) = cluster.create_session().await;
    let leader = cluster.leader().await;
    let node = cluster.follower(leader);
    let disk = cluster.stop_node(node).await;
    start_elsewhere(&mut cluster, node, disk).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.wait_until_equal().await;
    wait_until("the membership has the new address", || {
        let members = cluster.hosts[&leader].group.consensus().members();
        members[&node].raft == moved_address(node)
    })
    .await;
}

/// The nodes find each other with the configured peers.
#[tokio::test(start_paused = true)]
async fn all_nodes_can_move_at_once() {
    let mut cluster = Cluster::start().await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let mut disks = Vec::new();
    for node in 1..=NODES {
        disks.push((node, cluster.stop_node(node).await));
    }
    for (node, disk) in disks {
        let move_away = |setup: &mut NodeSetup| {
            setup.settings.member.raft = moved_address(node);
            setup.settings.peers = (1..=NODES).map(|node| (node, moved_address(node))).collect();
        };
        cluster.try_start_node(node, disk, move_away).await.unwrap();
    }
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(2, memory::get("a")).await, value("1"));
    cluster.wait_until_equal().await;
}

/// Another cluster may have its old address by now, so a client must not be sent there.
#[tokio::test(start_paused = true)]
async fn a_moved_node_names_its_new_address_without_a_majority() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let disk = cluster.stop_node(1).await;
    for node in 2..=NODES {
        cluster.stop_node(node).await;
    }
    let moved = "tcp://10.0.9.1:7001";
    let move_away = |setup: &mut NodeSetup| setup.settings.member.client = moved.to_owned();
    cluster.try_start_node(1, disk, move_away).await.unwrap();

    let mut client = cluster.hosts[&1].connect().await;
    client.send(ClientMessage::TopologyRequest { nonce: memory::nonce(3) }).await;
    let ServerMessage::Topology { members, .. } = client.next().await else {
        panic!("no topology")
    };
    assert_eq!(members[0].client, moved);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_address_can_be_taken_back() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let node = cluster.follower(leader);
    let disk = cluster.stop_node(node).await;
    start_elsewhere(&mut cluster, node, disk).await;
    // The node announces this address, but nothing reaches it there.
    cluster.network.remove(&moved_address(node));
    let address =
        |cluster: &Cluster| cluster.hosts[&leader].group.consensus().members()[&node].raft.clone();
    wait_until("the membership has the wrong address", || address(&cluster) == moved_address(node))
        .await;
    let disk = cluster.stop_node(node).await;
    cluster.start_node(node, disk).await;
    wait_until("the membership has the right one", || address(&cluster) != moved_address(node))
        .await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_gets_no_vote_until_it_has_the_data() {
    let mut cluster = Cluster::start_alone().await;
    let (mut client, _) = cluster.create_session().await;
    // Nodes 2 and 3 answer heartbeats, but get no entries.
    cluster.network.lose_calls(Some(Kind::AppendStream));
    cluster.join(2).await;
    cluster.join(3).await;
    for request in 1..20 {
        assert_eq!(client.call(request, set("a", "1")).await, done());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(cluster.hosts[&1].group.consensus().membership().voters.all(), [1].into());
    cluster.network.lose_calls(None);
    cluster.wait_for_members(&[1, 2, 3]).await;
}

/// An operator drains a node to keep it from leading.
#[tokio::test(start_paused = true)]
async fn a_drained_node_does_not_lead() {
    let mut cluster = Cluster::start().await;
    let drained = cluster.leader().await;
    cluster.hosts[&drained].group.members().set_drained(true);
    let leader = cluster.new_leader(drained).await;
    let other = (1..=NODES).find(|node| ![drained, leader].contains(node)).unwrap();
    // Leadership goes to the other node, also if the leader stops.
    cluster.stop_node(leader).await;
    wait_until("the node that is not drained leads", || cluster.hosts[&other].is_serving()).await;
    let error = cluster.hosts[&other].group.members().make_leader(drained).await.unwrap_err();
    assert_eq!(error.code(), "cannot-lead");
    // When the drain has ended, and the leader has heard of that, the node can lead again.
    cluster.hosts[&drained].group.members().set_drained(false);
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.hosts[&other].group.members().make_leader(drained).await.unwrap();
    assert_eq!(cluster.leader().await, drained);
}

/// A heartbeat with a higher term deposes the leader. So it counts only if the caller's certificate belongs to the node
/// that the heartbeat names as its sender.
#[tokio::test(start_paused = true)]
async fn a_node_cannot_speak_for_another() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let claimed = cluster.follower(leader);
    let leader = &cluster.hosts[&leader].group;
    let claimed = &cluster.hosts[&claimed].group;
    let term = || leader.consensus().status().term;
    let old_term = term();
    let heartbeat = AppendEntriesRequest {
        vote: Vote::new_committed(old_term + 1000, claimed.local_node().name().node),
        prev_log_id: None,
        leader_commit: None,
        entries: Vec::new(),
    };
    let envelope = claimed.local_node().envelope(leader.local_node().name(), Kind::Append);
    let frame = envelope.encode(&rpc::encode_append(&heartbeat));
    let remote = "10.0.0.9:50000".parse().unwrap();
    let call_with_certificate_of =
        |node| leader.service().call(Caller::Node { node, remote }, frame.clone());

    // 9 stands for any node other than the one that the heartbeat names.
    let refused = call_with_certificate_of(9).await.unwrap_err();
    assert!(refused.reason.ends_with("the certificate is that of node 9"), "{refused}");
    assert_eq!(term(), old_term);
    call_with_certificate_of(envelope.from.node).await.unwrap();
    wait_until("the message counts with the right certificate", || term() > old_term).await;
}
