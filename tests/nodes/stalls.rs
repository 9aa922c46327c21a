//! A leader that is stuck gives way, and one that is only slow does not. The simulation tries each kind of illness.
//! These tests check what it cannot: the reported cause, who leads afterwards, and that no election begins.
//!
//! The nodes run in memory with the module kv, and time is virtual. Node 1 leads at first.

use std::time::Duration;

use quorate_raft::rpc::Kind;
use tokio::time::sleep;

use crate::memory::{
    ClientConnection, Cluster, Host, LinkFaults, Party, SessionCredentials, done, set, wait_until,
};

/// Longer than any leader waits before it gives way.
const LONG: Duration = Duration::from_secs(120);

struct Served {
    cluster: Cluster,
    client: ClientConnection,
    credentials: SessionCredentials,
}

async fn start() -> Served {
    let cluster = Cluster::start_with_latency(0, |_, _| ()).await;
    cluster.make_leader(1).await;
    let (client, credentials) = cluster.create_session().await;
    cluster.wait_until_equal().await;
    Served { cluster, client, credentials }
}

fn large_command() -> Vec<u8> {
    set("large", &"v".repeat(4_000))
}

/// Loses the large messages from `node` to all others, as with a wrong MTU.
fn lose_large_messages(cluster: &Cluster, node: u64) {
    for other in cluster.hosts.keys().filter(|other| **other != node) {
        cluster.network.cut_for_large(Party::Node(node), Party::Node(*other), 1_300);
    }
}

fn slow_down_disk(host: &Host, sync: Duration) {
    host.driver.slow_disk(sync..=sync);
}

/// Lets the next write of the disk take this long, and makes that write. The disk is quick again afterwards.
async fn hang_disk_of_leader(served: &mut Served, time: Duration) {
    slow_down_disk(&served.cluster.hosts[&1], time);
    assert_eq!(served.client.call(1, set("a", "1")).await, done());
    slow_down_disk(&served.cluster.hosts[&1], Duration::ZERO);
}

/// Checks that node 1 has never given way, still leads in `term_before`, and runs the command with this number.
async fn assert_leader_has_stayed(served: &mut Served, term_before: u64, request: u64) {
    assert_eq!(served.cluster.hosts[&1].metrics.gave_way.get(), 0);
    assert_eq!(term(&served.cluster), term_before);
    assert_eq!(served.client.call(request, set("a", "1")).await, done());
}

fn term(cluster: &Cluster) -> u64 {
    cluster.hosts.values().map(|host| host.group.consensus().status().term).max().unwrap()
}

async fn wait_for_problem(host: &Host, expected: &str) {
    wait_until(expected, || host.group.health().problem.as_deref() == Some(expected)).await;
}

/// Checks that a different node takes over from node 1, and runs the first command of the session.
async fn assert_successor_serves(served: &Served) -> u64 {
    let successor = served.cluster.new_leader(1).await;
    let mut client = served.cluster.hosts[&successor].resume(&served.credentials).await;
    assert_eq!(client.call(1, large_command()).await, done());
    successor
}

#[tokio::test(start_paused = true)]
async fn leader_whose_large_messages_are_lost_says_so_and_gives_way() {
    let served = start().await;
    lose_large_messages(&served.cluster, 1);
    served.client.command(1, large_command()).await;
    let ill = &served.cluster.hosts[&1];
    wait_for_problem(ill, "commands wait, but no majority has acknowledged a new entry for 6 s")
        .await;
    assert!(ill.metrics.commands_waiting.get() >= 6);
    assert_eq!(ill.group.stall_of_commands(), ill.group.health().problem);
    assert_successor_serves(&served).await;
    served.cluster.wait_until_equal().await;
    assert_eq!(ill.metrics.gave_way.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn leader_gives_way_if_the_large_messages_of_most_others_do_not_reach_it() {
    let served = start().await;
    let cluster = &served.cluster;
    let term_before = term(cluster);
    cluster.network.cut_for_large(Party::Node(2), Party::Node(1), 1_300);
    sleep(LONG).await;
    assert_eq!(term(cluster), term_before);
    cluster.network.cut_for_large(Party::Node(3), Party::Node(1), 1_300);
    let problem = "large packets of the other nodes have not arrived for 6 s";
    wait_for_problem(&cluster.hosts[&1], problem).await;
    cluster.new_leader(1).await;
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_hung_thread_names_it_and_gives_way() {
    for (thread, problem) in [
        ("quorate-apply", "the node has committed entries, and has applied none for 6 s"),
        ("quorate-gateway", "the task that serves clients has not run for 6 s"),
        ("quorate-log", "no write to raft.redb has ended for 30 s"),
        ("quorate-flush", "the flush to state.redb has not moved for 6 s"),
    ] {
        let cluster = Cluster::start_with(move |_, setup| {
            if thread == "quorate-flush" {
                // The command below fills the memtables.
                setup.settings.tuning.state.flush_bytes = 1;
                setup.settings.tuning.state.unflushed_bytes_max = 4_000;
            }
        })
        .await;
        cluster.make_leader(1).await;
        let (client, credentials) = cluster.create_session().await;
        let served = Served { cluster, client, credentials };
        let ill = &served.cluster.hosts[&1];
        ill.driver.hang(thread);
        served.client.command(1, large_command()).await;
        wait_for_problem(ill, problem).await;
        assert_successor_serves(&served).await;
        assert!(!ill.has_failed());
    }
}

#[tokio::test(start_paused = true)]
async fn compilation_is_reported_as_such_until_it_takes_too_long() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 3_600_000).await;
    // A real compilation would block the whole test.
    let compilation = host.group.apply_status().activities().begin_compilation();
    host.driver.hang("quorate-apply");
    client.command(1, set("a", "1")).await;
    sleep(Duration::from_secs(50)).await;
    assert_eq!(host.group.health().problem.unwrap(), "the node is compiling a module");
    assert_eq!([host.metrics.compiling.get(), host.metrics.stalled.get()], [1, 0]);

    wait_for_problem(&host, "the compilation of a module has not ended for 60 s").await;
    assert_eq!([host.metrics.compiling.get(), host.metrics.stalled.get()], [0, 1]);

    drop(compilation);
    wait_for_problem(&host, "the node has committed entries, and has applied none for 6 s").await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_compiles_longer_than_the_others_gives_way() {
    let served = start().await;
    let slow = &served.cluster.hosts[&1];
    let _compilation = slow.group.apply_status().activities().begin_compilation();
    slow.driver.hang("quorate-apply");
    served.client.command(1, large_command()).await;
    assert_successor_serves(&served).await;
    assert_eq!(slow.metrics.stalled.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn transfer_of_a_snapshot_is_a_stall_only_if_it_stops() {
    const RECEIVING: &str = "the node is receiving a snapshot";
    let mut cluster = Cluster::start_with_latency(0, |_, setup| {
        setup.settings.log_keep_bytes = 1;
        setup.settings.tuning.log_entries_kept_min = 8;
        setup.settings.tuning.state.chunk_bytes = 16 << 10;
    })
    .await;
    cluster.make_leader(1).await;
    let (mut client, _) = cluster.create_session().await;
    let end = cluster.hosts[&1].last_entry() + 1;
    let disk = cluster.stop_node(2).await;
    for request in 1..=40 {
        assert_eq!(client.call(request, set("a", "1")).await, done());
    }
    wait_until("the leader purges its log", || cluster.hosts[&1].first_entry() > end).await;

    // The snapshot contains the module, so it needs minutes at this many bytes per second.
    let slow = Some((1, 2, 2_000));
    cluster.network.set_link_faults(LinkFaults { slow, ..LinkFaults::default() });
    cluster.start_node(2, disk).await;
    let follower = &cluster.hosts[&2];
    wait_for_problem(follower, RECEIVING).await;
    sleep(Duration::from_secs(70)).await;
    assert_eq!(follower.group.health().problem.unwrap(), RECEIVING);
    assert_eq!([follower.metrics.receiving_snapshot.get(), follower.metrics.stalled.get()], [1, 0]);

    // The leader goes on offering the snapshot.
    cluster.network.lose_calls(Some(Kind::SnapshotChunk));
    wait_for_problem(follower, "the transfer of a snapshot has not moved for 60 s").await;

    cluster.network.lose_calls(None);
    cluster.network.heal();
    cluster.wait_until_equal().await;
    wait_until("the follower is healthy", || follower.group.health().problem.is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_leader_that_gets_no_reports_is_replaced() {
    let served = start().await;
    served.cluster.network.refuse_calls(Kind::Progress);
    lose_large_messages(&served.cluster, 1);
    served.client.command(1, large_command()).await;
    assert_successor_serves(&served).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_has_given_way_loses_the_next_elections() {
    let mut served = start().await;
    lose_large_messages(&served.cluster, 1);
    served.client.command(1, large_command()).await;
    assert_successor_serves(&served).await;
    let cluster = &mut served.cluster;
    // The leader ends in each way: with a transfer, with refused connections, and in silence.
    for round in 0..9 {
        cluster.wait_until_equal().await;
        sleep(Duration::from_secs(1)).await;
        let leader = cluster.leader().await;
        match round % 3 {
            0 => cluster.hosts[&leader].group.transfer_leadership(Duration::from_secs(3)).await,
            1 => {
                let disk = cluster.kill_node(leader).await;
                cluster.new_leader(leader).await;
                cluster.start_node(leader, disk).await;
            }
            _ => {
                cluster.hosts[&leader].driver.pause();
                cluster.new_leader(leader).await;
                cluster.hosts[&leader].driver.resume();
            }
        }
        assert_ne!(cluster.new_leader(leader).await, 1, "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_has_given_way_leads_if_no_other_node_can() {
    let mut served = start().await;
    lose_large_messages(&served.cluster, 1);
    served.client.command(1, large_command()).await;
    let successor = assert_successor_serves(&served).await;
    let cluster = &mut served.cluster;
    cluster.network.heal();
    // The third node misses an entry, so only node 1 can follow the successor.
    let third = if successor == 2 { 3 } else { 2 };
    let disk = cluster.kill_node(third).await;
    let mut client = cluster.hosts[&successor].resume(&served.credentials).await;
    assert_eq!(client.call(2, set("a", "1")).await, done());
    cluster.hosts[&successor].driver.pause();
    cluster.start_node(third, disk).await;
    assert_eq!(cluster.new_leader(successor).await, 1);
}

#[tokio::test(start_paused = true)]
async fn leader_does_not_give_way_to_nodes_that_are_down() {
    let Served { mut cluster, .. } = start().await;
    for node in [2, 3] {
        cluster.kill_node(node).await;
    }
    sleep(LONG).await;
    assert_eq!(cluster.hosts[&1].metrics.gave_way.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_disks_on_all_nodes_start_no_election() {
    let Served { cluster, mut client, .. } = start().await;
    let term_before = term(&cluster);
    for host in cluster.hosts.values() {
        host.driver.slow_disk(Duration::from_secs(8)..=Duration::from_secs(20));
    }
    for request in 1..=10 {
        assert_eq!(client.call(request, set("a", "1")).await, done());
    }
    assert_eq!(term(&cluster), term_before);
}

/// This stands for a costly command, a long step of a migration, and overloaded hosts.
#[tokio::test(start_paused = true)]
async fn entry_that_takes_long_on_all_nodes_starts_no_election() {
    let Served { cluster, mut client, .. } = start().await;
    let term_before = term(&cluster);
    // The leader needs half as long again as the others.
    for (node, host) in &cluster.hosts {
        let time = if *node == 1 { LONG * 3 / 4 } else { LONG / 2 };
        host.driver.slow_apply_between(time..=time);
    }
    assert_eq!(client.call(1, set("a", "1")).await, done());
    assert_eq!(term(&cluster), term_before);
}

#[tokio::test(start_paused = true)]
async fn pause_of_the_process_is_no_stall() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 3_600_000).await;
    // The command waits for the disk from before the pause until after it.
    let sync = LONG + Duration::from_secs(2);
    host.driver.slow_disk(sync..=sync);
    client.command(1, set("a", "1")).await;
    sleep(Duration::from_secs(1)).await;
    host.driver.pause();
    sleep(LONG).await;
    host.driver.resume();
    sleep(Duration::from_millis(500)).await;
    assert_eq!(host.group.health().problem, None);
    assert_eq!(client.response().await, (1, done()));
}

#[tokio::test(start_paused = true)]
async fn single_node_reports_its_stall_and_goes_on_afterwards() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 3_600_000).await;
    host.driver.slow_disk(LONG..=LONG);
    client.command(1, set("a", "1")).await;
    wait_for_problem(&host, "no write to raft.redb has ended for 6 s").await;
    host.driver.slow_disk(Duration::ZERO..=Duration::ZERO);
    assert_eq!(client.response().await, (1, done()));
    wait_until("the node is healthy", || host.group.health().problem.is_none()).await;
    assert_eq!(host.metrics.gave_way.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn leader_goes_on_in_its_term_if_nobody_is_elected() {
    let Served { cluster, mut client, .. } = start().await;
    let term_before = term(&cluster);
    cluster.network.lose_calls(Some(Kind::PreVote));
    lose_large_messages(&cluster, 1);
    client.command(1, large_command()).await;
    wait_until("the leader gives way", || cluster.hosts[&1].metrics.gave_way.get() == 1).await;
    cluster.network.heal();
    assert_eq!(client.response().await, (1, done()));
    assert_eq!(term(&cluster), term_before);
}

#[tokio::test(start_paused = true)]
async fn leader_that_commits_does_not_give_way_to_slow_followers() {
    for sync_ms in [1_600, 10_000] {
        let mut served = start().await;
        let term_before = term(&served.cluster);
        for follower in [2, 3] {
            slow_down_disk(&served.cluster.hosts[&follower], Duration::from_millis(sync_ms));
        }
        served.cluster.hosts[&1].driver.hang("quorate-log");
        for request in 1..=12 {
            assert_eq!(served.client.call(request, set("a", "1")).await, done());
        }
        // The followers are idle for longer than they remember their waits.
        sleep(LONG).await;
        assert_leader_has_stayed(&mut served, term_before, 13).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_commits_gives_way_only_once_its_followers_reach_each_other() {
    let mut served = start().await;
    let term_before = term(&served.cluster);
    served.cluster.network.cut(Party::Node(2), Party::Node(3));
    hang_disk_of_leader(&mut served, 10 * LONG).await;
    sleep(LONG).await;
    assert_leader_has_stayed(&mut served, term_before, 2).await;
    served.cluster.network.heal();
    served.cluster.new_leader(1).await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_commits_does_not_give_way_to_an_older_release() {
    let mut served = start().await;
    let term_before = term(&served.cluster);
    served.cluster.network.refuse_calls(Kind::CanElect);
    hang_disk_of_leader(&mut served, 10 * LONG).await;
    sleep(LONG).await;
    assert_leader_has_stayed(&mut served, term_before, 2).await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_commits_nothing_is_replaced_by_followers_with_slow_disks() {
    let served = start().await;
    for follower in [2, 3] {
        slow_down_disk(&served.cluster.hosts[&follower], Duration::from_secs(10));
    }
    served.cluster.hosts[&1].driver.hang("quorate-apply");
    served.client.command(1, large_command()).await;
    assert_successor_serves(&served).await;
}

#[tokio::test(start_paused = true)]
async fn leader_whose_disk_hangs_gives_way_once_and_remembers_it() {
    let mut served = start().await;
    hang_disk_of_leader(&mut served, LONG).await;
    let cluster = &mut served.cluster;
    let successor = cluster.new_leader(1).await;
    sleep(LONG).await;
    cluster.wait_until_equal().await;
    assert_eq!(cluster.hosts[&1].metrics.gave_way.get(), 1);
    // Among equal nodes, the lowest id would win.
    cluster.kill_node(successor).await;
    assert_ne!(cluster.new_leader(successor).await, 1);
}

#[tokio::test(start_paused = true)]
async fn leader_is_not_blamed_for_a_pause_of_its_followers() {
    let mut served = start().await;
    let term_before = term(&served.cluster);
    // The followers return before and after the stall begins, and before and after the leader falls silent.
    let pauses_ms = [6_900, 7_300, 9_000, 19_500, 21_000, 22_000, 23_500, 25_000, 60_000];
    for (request, pause_ms) in (1..).zip(pauses_ms) {
        for follower in [2, 3] {
            served.cluster.hosts[&follower].driver.pause();
        }
        served.client.command(request, set("a", "1")).await;
        sleep(Duration::from_millis(pause_ms)).await;
        for follower in [2, 3] {
            served.cluster.hosts[&follower].driver.resume();
        }
        sleep(Duration::from_secs(10)).await;
        served.client = served.cluster.resume(&served.credentials).await;
        assert_leader_has_stayed(&mut served, term_before, request).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_hears_nobody_is_replaced() {
    for sync in [Duration::ZERO, Duration::from_secs(10)] {
        let served = start().await;
        for follower in [2, 3] {
            slow_down_disk(&served.cluster.hosts[&follower], sync);
            served.cluster.network.cut_for_large(Party::Node(follower), Party::Node(1), 0);
        }
        assert_successor_serves(&served).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_whose_flush_hangs_say_so_and_stay_ready() {
    let mut served = start().await;
    let term_before = term(&served.cluster);
    assert_eq!(served.client.call(1, set("a", "1")).await, done());
    served.cluster.wait_until_equal().await;
    // The log has the command, so only the next flush meets the slow disk.
    sleep(Duration::from_millis(50)).await;
    for sync in [10 * LONG, Duration::ZERO] {
        served.cluster.hosts.values().for_each(|host| slow_down_disk(host, sync));
        sleep(LONG / 4).await;
    }
    for host in served.cluster.hosts.values() {
        wait_for_problem(host, "the flush to state.redb has not moved for 30 s").await;
        assert_eq!(host.group.stall_of_commands(), None);
    }
    assert_leader_has_stayed(&mut served, term_before, 2).await;
}
