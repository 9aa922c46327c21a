//! Tests seats: a node that has lost its disk replaces itself, without an operator.
//!
//! A seat is a stable number in a node's configuration, and equals the node's id modulo 1,000. An empty node asks the
//! leader for a new id in its seat, and is *admitted* once the former node has been silent for 30 s. A new id is higher
//! than all earlier ones: if seat 2 and then seat 1 lose their disks, their *successors* are the nodes 1002 and 2001.
//!
//! Until it has an id, a node runs under the number of its seat. Then it restarts, copies the data, and takes over the
//! vote. A *closed* seat, such as that of a removed node, admits nobody until an operator opens it.
//!
//! The nodes are in memory with the module kv, and time is virtual.
//!
//! `fail_node` waits until a node fails by itself, and then stops it. `missing_vote` returns a reason while a node
//! lacks a vote that it should have.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_admin_api::MemberState;
use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::records::PlannedMember;
use quorate_core::seat::{NOBODY, RESERVATION_TIME, seat_of};
use quorate_node::repair::new_cluster::Survivor;
use quorate_node::{Exclusion, StartError, id_in_seat};
use quorate_raft::rpc::Kind;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk as _;
use quorate_storage::memory_disk::MemoryDisk;
use tokio::time::{Instant, sleep};

use crate::memory::start::{raft_address, settings};
use crate::memory::{Cluster, NODES, NodeSetup, done, get, set, value, wait_until};

/// Longer than a node must be silent to lose its seat.
const LONG_SILENCE: Duration = Duration::from_secs(40);

/// Gives a node its seat, and the name and addresses of that seat.
fn configure_seat(node: NodeId, setup: &mut NodeSetup) {
    setup.settings.seat = Some(seat_of(node));
    setup.settings.member = settings(seat_of(node), NODES).member;
}

/// Starts three seats, with a key in their data and node 1 as the leader.
async fn start() -> Cluster {
    let cluster = Cluster::start_with(configure_seat).await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.make_leader(1).await;
    cluster
}

/// Kills a node, and starts an empty one in its seat.
async fn wipe(cluster: &mut Cluster, node: NodeId) {
    cluster.kill_node(node).await;
    cluster.start_node(seat_of(node), MemoryDisk::new()).await;
}

/// Returns true if the empty node in a seat has got its new id.
fn is_admitted(cluster: &Cluster, seat: u64) -> bool {
    cluster.hosts[&seat].group.formation().admitted().now_or_never().is_some()
}

/// Waits until the empty node in a seat has got an id, and stops it. Returns the id and the disk.
async fn stop_once_admitted(cluster: &mut Cluster, seat: u64) -> (NodeId, MemoryDisk) {
    wait_until("the node gets an id", || is_admitted(cluster, seat)).await;
    let disk = cluster.stop_node(seat).await;
    (id_in_seat(&disk, seat).unwrap(), disk)
}

/// Waits until the empty node in a seat has got an id, and restarts it under that id, as `quorate serve` does.
async fn take_seat(cluster: &mut Cluster, seat: u64) -> NodeId {
    let (node, disk) = stop_once_admitted(cluster, seat).await;
    cluster.start_node(node, disk).await;
    node
}

/// Checks that the empty node in a seat gets no id, and that its health names the reason `why`.
async fn assert_waits(cluster: &Cluster, seat: u64, why: &str) {
    sleep(LONG_SILENCE).await;
    assert!(!is_admitted(cluster, seat));
    let problem = cluster.hosts[&seat].group.health().problem.unwrap();
    assert!(problem.contains(why), "{problem}");
}

/// Makes the stopped node in a seat the only member of a new cluster, like `quorate repair quorum`.
async fn repair_quorum(disk: &MemoryDisk, seat: u64) {
    let seed = 1000 + seat;
    let survivor = Survivor::inspect(Arc::new(disk.clone()), Driver::simulation(seed, 0));
    survivor.await.unwrap().begin_cluster().await.unwrap();
}

/// Makes the node the leader, and reads the key that [`start`] has set.
async fn assert_has_data(cluster: &Cluster, node: NodeId) {
    cluster.make_leader(node).await;
    let mut client = cluster.connect().await;
    client.create().await;
    assert_eq!(client.call(1, get("a")).await, value("1"));
}

#[tokio::test(start_paused = true)]
async fn each_seat_in_turn_replaces_itself() {
    let mut cluster = start().await;
    let mut voters = [1, 2, 3];
    // The seat that loses its disk, and the id that its next node must get.
    for (seat, expected) in [(2, 1002), (1, 2001), (3, 2003), (2, 3002)] {
        let wiped_at = Instant::now();
        wipe(&mut cluster, voters[seat - 1]).await;
        assert_eq!(take_seat(&mut cluster, seat as u64).await, expected);
        assert!(wiped_at.elapsed() > Duration::from_secs(29));
        voters[seat - 1] = expected;
        cluster.wait_for_members(&voters).await;
    }
    assert_has_data(&cluster, 3002).await;
}

#[tokio::test(start_paused = true)]
async fn successor_votes_and_is_ready_only_with_the_data() {
    let mut cluster = start().await;
    wipe(&mut cluster, 2).await;
    let (node, disk) = stop_once_admitted(&mut cluster, 2).await;

    // The successor gets no entries, so the former node keeps the vote.
    cluster.network.lose_calls(Some(Kind::AppendStream));
    cluster.start_node(node, disk).await;
    sleep(LONG_SILENCE).await;
    let leader = &cluster.hosts[&1].group;
    let successor = &cluster.hosts[&node].group;
    assert_eq!(leader.consensus().membership().voters.all(), [1, 2, 3].into());
    assert!(successor.missing_vote().is_some());
    let note = leader.members().list().await.unwrap().pop().unwrap().note.unwrap();
    assert_eq!(note, "seat 2: node 1002 replaces node 2, and is copying the data");

    cluster.network.lose_calls(None);
    wait_until("the node is ready", || successor.missing_vote().is_none()).await;
    assert_eq!(successor.consensus().membership().voters.all(), [1, 3, 1002].into());
    // Node 1002 has the address of node 2, so it has received the calls for node 2. No node may fail because
    // of that, or conclude that another cluster has this address.
    assert!(cluster.hosts.values().all(|host| !host.has_failed()));
    assert!(cluster.hosts.values().all(|host| host.group.other_cluster().is_none()));
}

#[tokio::test(start_paused = true)]
async fn seat_of_an_answering_node_is_not_given_away() {
    let mut cluster = start().await;

    // Node 2 keeps running, while an empty node at another address (that of a node 9) asks for its seat.
    let original = cluster.hosts.remove(&2).unwrap();
    let elsewhere = |setup: &mut NodeSetup| setup.settings.member = settings(9, NODES).member;
    cluster.try_start_node(2, MemoryDisk::new(), elsewhere).await.unwrap();
    assert_waits(&cluster, 2, "node 2 is replaced when it has been silent for 30 s").await;
    // A new leader has not heard from node 2 before, but must not take that for silence.
    cluster.make_leader(3).await;
    assert_waits(&cluster, 2, "silent for 30 s").await;
    assert!(!original.has_failed());
}

/// Restarts the nodes 1 and 3, and lets a new leader serve for a while.
async fn restart_the_others(cluster: &mut Cluster, started_at: Instant) {
    let disks = [(1, cluster.kill_node(1).await), (3, cluster.kill_node(3).await)];
    // The simulated wall clock begins anew with each start.
    let passed_us = started_at.elapsed().as_micros() as i64;
    for (node, disk) in disks {
        let set_clock =
            |setup: &mut NodeSetup| setup.environment.driver.shift_wall_clock(passed_us);
        cluster.try_start_node(node, disk, set_clock).await.unwrap();
    }
    sleep(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn seat_is_taken_although_all_nodes_keep_restarting() {
    let started_at = Instant::now();
    let mut cluster = start().await;
    let wiped_at = Instant::now();
    wipe(&mut cluster, 2).await;
    while !is_admitted(&cluster, 2) {
        assert!(wiped_at.elapsed() < 2 * LONG_SILENCE, "each leader waits anew");
        restart_the_others(&mut cluster, started_at).await;
    }
    assert!(wiped_at.elapsed() > Duration::from_secs(29));
    assert_eq!(take_seat(&mut cluster, 2).await, 1002);
    cluster.wait_for_members(&[1, 3, 1002]).await;
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_seat_begins_anew_once_its_node_has_answered() {
    let mut cluster = start().await;
    let former = cluster.kill_node(2).await;
    cluster.start_node(2, MemoryDisk::new()).await;
    sleep(Duration::from_secs(20)).await;
    cluster.kill_node(2).await;
    cluster.start_node(2, former).await;
    sleep(LONG_SILENCE).await;
    assert_eq!(cluster.hosts[&1].group.members().list().await.unwrap().len(), 3);

    let wiped_at = Instant::now();
    wipe(&mut cluster, 2).await;
    take_seat(&mut cluster, 2).await;
    assert!(wiped_at.elapsed() > Duration::from_secs(29));
}

#[tokio::test(start_paused = true)]
async fn step_of_the_wall_clocks_does_not_shorten_the_wait_for_a_seat() {
    let mut cluster = start().await;
    let wiped_at = Instant::now();
    wipe(&mut cluster, 2).await;
    wait_for_claim(&cluster, 1002).await;
    for host in cluster.hosts.values() {
        host.driver.shift_wall_clock(LONG_SILENCE.as_micros() as i64);
    }
    assert_eq!(take_seat(&mut cluster, 2).await, 1002);
    assert!(wiped_at.elapsed() > Duration::from_secs(29));
}

#[tokio::test(start_paused = true)]
async fn removal_closes_a_claimed_seat() {
    let mut cluster = start().await;
    wipe(&mut cluster, 2).await;
    wait_for_claim(&cluster, 1002).await;
    cluster.remove(2).await.unwrap();
    assert_waits(&cluster, 2, "`quorate cluster seat open 2`").await;
}

/// Waits until node 1 has reserved the id `node` for an empty node.
async fn wait_for_claim(cluster: &Cluster, node: NodeId) {
    wait_until("the seat is claimed", || {
        let plan = query::membership_plan(&*cluster.hosts[&1].group.state().view()).unwrap();
        plan.is_some_and(|plan| plan.members.contains_key(&node))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn same_directory_gets_the_same_id_unless_it_had_a_log() {
    let mut cluster = start().await;
    wipe(&mut cluster, 2).await;
    let (node, disk) = stop_once_admitted(&mut cluster, 2).await;

    // Pretend that the answer was lost, by removing the file with the new id. The node asks again, and gets the same id
    // even from a new leader.
    disk.remove("admitted").unwrap();
    let before_the_log = disk.copy();
    cluster.make_leader(3).await;
    cluster.start_node(2, disk).await;
    assert_eq!([node, take_seat(&mut cluster, 2).await], [1002, 1002]);
    cluster.wait_for_members(&[1, 3, 1002]).await;

    // The directory of node 1002 does not fit another seat.
    let disk = cluster.kill_node(1002).await;
    assert!(matches!(id_in_seat(&disk, 3), Err(StartError::OtherSeat { node: 1002, seat: 3 })));

    // The same directory returns as it was before it had a log. Node 1002 has become a voter since then, so the leader
    // concludes that the log is lost, and gives out a new id.
    cluster.start_node(2, before_the_log).await;
    assert_eq!(take_seat(&mut cluster, 2).await, 2002);
}

/// Node 1002 is admitted, but its disk is dropped. The next successor must replace node 2 in its stead.
#[tokio::test(start_paused = true)]
async fn successor_that_loses_its_disk_too_passes_its_task_on() {
    let mut cluster = start().await;
    wipe(&mut cluster, 2).await;
    stop_once_admitted(&mut cluster, 2).await;
    cluster.start_node(2, MemoryDisk::new()).await;
    assert_eq!(take_seat(&mut cluster, 2).await, 2002);
    cluster.wait_for_members(&[1, 3, 2002]).await;
}

#[tokio::test(start_paused = true)]
async fn successor_is_removed_if_the_former_self_returns_in_its_place() {
    let mut cluster = start().await;
    let former = cluster.kill_node(2).await;
    cluster.start_node(2, MemoryDisk::new()).await;
    stop_once_admitted(&mut cluster, 2).await;
    // The old disk returns before the successor has started under its new id.
    cluster.start_node(2, former).await;
    sleep(LONG_SILENCE).await;
    cluster.wait_for_members(&[1, 2, 3]).await;
    assert_eq!(cluster.hosts[&1].group.consensus().members().len(), 3);
    assert_has_data(&cluster, 2).await;
}

/// A founder is one of the first members. A new leader asks each of them which feature levels it supports.
#[tokio::test(start_paused = true)]
async fn founder_that_is_lost_before_it_tells_its_levels_is_replaced() {
    let mut cluster = Cluster::new(configure_seat);
    cluster.network.lose_calls(Some(Kind::Levels));
    for seat in 1..=NODES {
        cluster.start_node(seat, MemoryDisk::new()).await;
    }
    sleep(LONG_SILENCE).await;
    wipe(&mut cluster, 2).await;
    cluster.network.lose_calls(None);
    assert_eq!(take_seat(&mut cluster, 2).await, 1002);
    cluster.wait_for_members(&[1, 3, 1002]).await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_stays_out_until_its_seat_is_opened() {
    let mut cluster = start().await;
    cluster.remove(3).await.unwrap();
    let (_, disk) = cluster.fail_node(3).await;

    // Neither the old disk nor an empty one gets the removed node back in.
    let error = cluster.try_start_node(3, disk, |_| ()).await.unwrap_err();
    assert!(matches!(error, StartError::Excluded(Exclusion::Removed)), "{error}");
    cluster.start_node(3, MemoryDisk::new()).await;
    assert_waits(&cluster, 3, "`quorate cluster seat open 3`").await;

    // The operator opens the seat. Repeating that gives the same id.
    let members = cluster.hosts[&1].group.members().clone();
    assert_eq!(members.closed_seats(), [3]);
    // Seat 2 has a node, and seats end at 999.
    assert_eq!(members.open_seat(2).await.unwrap_err().code(), "seat-taken");
    assert_eq!(members.open_seat(1000).await.unwrap_err().code(), "invalid-request");
    for _ in 0..2 {
        assert_eq!(members.open_seat(3).await.unwrap().node_id, 1003);
    }
    take_seat(&mut cluster, 3).await;
    assert!(members.closed_seats().is_empty());
    cluster.wait_for_members(&[1, 2, 1003]).await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_stops_although_it_has_no_entry() {
    let mut cluster = start().await;
    wipe(&mut cluster, 2).await;
    let (node, disk) = stop_once_admitted(&mut cluster, 2).await;
    cluster.remove(node).await.unwrap();
    cluster.wait_for_members(&[1, 2, 3]).await;

    // The node restarts in isolation, so that it cannot learn of the removal at its start.
    cluster.network.isolate(node);
    cluster.start_node(node, disk).await;
    assert!(cluster.hosts[&node].group.consensus().members().is_empty());
    cluster.network.heal();
    let (fault, _) = cluster.fail_node(node).await;
    assert!(fault.message.contains("removed"), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn cluster_grows_by_open_seats() {
    let mut cluster = start().await;
    // The ids 4 and 5 are still unused, so the new nodes get the numbers of their seats as ids.
    for seat in [4, 5] {
        cluster.start_node(seat, MemoryDisk::new()).await;
        assert_waits(&cluster, seat, "the seat is not open").await;
        cluster.hosts[&1].group.members().open_seat(seat).await.unwrap();
        let group = &cluster.hosts[&seat].group;
        // Node 4 is ready without a vote, because the number of voters stays odd.
        wait_until("the node is ready", || group.missing_vote().is_none()).await;
    }
    cluster.wait_for_members(&[1, 2, 3, 4, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn two_lost_disks_wait_for_a_repair() {
    let mut cluster = start().await;
    cluster.wait_until_equal().await;

    // Without a majority, no leader can give out ids.
    wipe(&mut cluster, 1).await;
    wipe(&mut cluster, 2).await;
    for seat in [1, 2] {
        assert_waits(&cluster, seat, "`quorate repair quorum`").await;
    }
    let disk = cluster.stop_node(3).await;
    // Without the last node, the others do not form a cluster either.
    assert_waits(&cluster, 1, "not part of a cluster").await;

    // A repair makes node 3 a cluster of its own, in which the other seats are closed.
    repair_quorum(&disk, 3).await;
    cluster.start_node(3, disk).await;
    for seat in [1, 2] {
        assert_waits(&cluster, seat, "the seat is not open").await;
        cluster.hosts[&3].group.members().open_seat(seat).await.unwrap();
        take_seat(&mut cluster, seat).await;
    }
    cluster.wait_for_members(&[3, 1001, 1002]).await;
    assert_has_data(&cluster, 1001).await;
}

/// With `has_only_seats`, the configuration says that all members have seats.
#[tokio::test(start_paused = true)]
async fn repair_opens_the_seats_of_a_cluster_that_has_only_seats() {
    let mut cluster = Cluster::start_with(|node, setup| {
        configure_seat(node, setup);
        setup.settings.has_only_seats = true;
    })
    .await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.wait_until_equal().await;
    cluster.kill_node(1).await;
    cluster.kill_node(2).await;
    let disk = cluster.stop_node(3).await;

    repair_quorum(&disk, 3).await;
    cluster.start_node(3, disk).await;
    for seat in [1, 2] {
        cluster.start_node(seat, MemoryDisk::new()).await;
        take_seat(&mut cluster, seat).await;
    }
    cluster.wait_for_members(&[3, 1001, 1002]).await;
    assert_has_data(&cluster, 1001).await;

    let members = cluster.hosts[&1001].group.members();
    // An operator's script may open seat 2 just after its node has taken it. That must not be an error.
    assert_eq!(members.open_seat(2).await.unwrap().node_id, 1002);
    // Seat 3 was never open, because its node has survived.
    assert_eq!(members.open_seat(3).await.unwrap_err().code(), "seat-taken");
}

#[tokio::test(start_paused = true)]
async fn two_repaired_seats_notice_each_other() {
    let mut cluster = start().await;
    cluster.wait_until_equal().await;
    let mut disks = Vec::new();
    for seat in [1, 2, 3] {
        disks.push((seat, cluster.stop_node(seat).await));
    }

    // By mistake, the operator repairs two nodes, which gives two clusters.
    for (seat, disk) in disks.into_iter().take(2) {
        repair_quorum(&disk, seat).await;
        cluster.start_node(seat, disk).await;
    }
    let notices = |seat| cluster.hosts[&seat].group.other_cluster().is_some();
    wait_until("each seat notices the other cluster", || notices(1) && notices(2)).await;
}

#[tokio::test(start_paused = true)]
async fn node_of_another_cluster_name_gets_no_seat() {
    let mut cluster = start().await;
    cluster.kill_node(2).await;
    let other = |setup: &mut NodeSetup| setup.settings.cluster_name = "other".to_owned();
    cluster.try_start_node(2, MemoryDisk::new(), other).await.unwrap();
    assert_waits(&cluster, 2, "cluster.name is").await;
}

/// Releases up to 0.1.6 reserved an id in the membership plan for each join token.
#[tokio::test(start_paused = true)]
async fn stored_invitation_blocks_no_seat_and_expires() {
    let mut cluster = start().await;
    let leader = &cluster.hosts[&1];
    let mut plan = query::membership_plan(&*leader.group.state().view()).unwrap().unwrap();
    let join_until_us = leader.driver.wall_us() + RESERVATION_TIME.as_micros() as u64;
    plan.members.insert(4, PlannedMember { join_key: [7; 32], join_until_us, replaces: NOBODY });
    plan.next_node = 5;
    plan.version += 1;
    leader.group.consensus().propose_operation(Operation::SetMembershipPlan(plan)).await.unwrap();
    let members = leader.group.members().clone();
    assert_eq!(members.list().await.unwrap()[3].state, Some(MemberState::Invited));

    assert_eq!(cluster.join(4).await, 1004);
    for host in cluster.hosts.values() {
        host.driver.shift_wall_clock(2 * RESERVATION_TIME.as_micros() as i64);
    }
    sleep(Duration::from_secs(5)).await;
    let listed: Vec<NodeId> =
        members.list().await.unwrap().iter().map(|member| member.id).collect();
    assert_eq!(listed, [1, 2, 3, 1004]);
}

#[tokio::test(start_paused = true)]
async fn ids_that_fit_no_seat_are_refused_until_they_are_replaced() {
    const FOUNDERS: [NodeId; 3] = [1, 1000, 1001];
    let mut cluster = Cluster::new(|_, setup| {
        setup.settings.peers = FOUNDERS.map(|node| (node, raft_address(node))).into();
    });
    for node in FOUNDERS {
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    cluster.join(2).await;
    cluster.wait_until_equal().await;
    let in_seat_1 = |setup: &mut NodeSetup| setup.settings.seat = Some(1);

    let disk = cluster.stop_node(1000).await;
    assert!(matches!(id_in_seat(&disk, 1), Err(StartError::FitsNoSeat { node: 1000 })));
    cluster.start_node(1000, disk).await;
    let disk = cluster.stop_node(1).await;
    let error = cluster.try_start_node(1, disk.copy(), in_seat_1).await.unwrap_err();
    assert!(matches!(error, StartError::SharedSeat { node: 1, other: 1001 }), "{error}");
    cluster.start_node(1, disk).await;

    // The node of seat 2 takes the vote of node 1001, which frees seat 1.
    cluster.make_leader(1).await;
    sleep(Duration::from_secs(2)).await;
    cluster.remove(1001).await.unwrap();
    cluster.wait_for_members(&[1, 1000, 1002]).await;
    let disk = cluster.stop_node(1).await;
    cluster.try_start_node(1, disk, in_seat_1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn new_node_without_a_seat_names_the_way_to_join() {
    let mut cluster = Cluster::start().await;
    let waits = |setup: &mut NodeSetup| setup.settings.may_form = false;
    cluster.try_start_node(4, MemoryDisk::new(), waits).await.unwrap();
    assert_waits(&cluster, 4, "it needs node.seat; see \"Move to seats\"").await;
}
