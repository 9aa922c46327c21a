//! Tests leader changes, failures of the network and of disks, and the forming of new clusters. Some tests cover
//! followers: they receive snapshots, answer stale queries, and tell clients the *topology*, which is the leader and
//! the members.
//!
//! Three nodes run in memory with the module kv, and time is virtual. The first argument of `call` and `command` is the
//! number of the command in its session. `create_with` and `creation` take an arbitrary creation key, and the session
//! timeout in milliseconds, where 0 means the default.

use crate::memory;

use std::sync::Arc;
use std::time::Duration;

use memory::{
    ClientConnection, Cluster, Host, NODES, client_endpoint, creation, done, get,
    linearizable_query, nonce, rejection, set, value, wait_until,
};
use quorate_core::query;
use quorate_gateway::genesis::{Genesis, UNREADABLE, UnusableModule};
use quorate_protocol::NodeId;
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome, RejectReason, ServerMessage};
use quorate_raft::rpc::Kind;
use quorate_storage::memory_disk::{Fault, MemoryDisk};

/// Id of a cluster that was not formed yet.
const NO_CLUSTER: [u8; 16] = [0; 16];

#[tokio::test(start_paused = true)]
async fn leader_change_keeps_the_session() {
    let mut cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    let credentials = client.create_with([1; 16], 5_000).await;
    client.command(1, set("a", "1")).await;
    let response = client.frame().await.unwrap();
    let leader = cluster.leader().await;
    let disk = cluster.stop_node(leader).await;

    let mut client = cluster.connect().await;
    client.resume(&credentials).await;
    client.command(1, set("a", "1")).await;
    assert_eq!(client.frame().await.unwrap(), response);
    assert_eq!(client.call(2, set("a", "2")).await, done());

    cluster.start_node(leader, disk).await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_new_cluster_needs_the_first_module() {
    let start = async |disk: MemoryDisk| {
        Host::start_with(disk, |setup| {
            let unusable = UnusableModule { code: UNREADABLE, reason: "is gone".to_owned() };
            let genesis = Genesis::without_module(memory::limits(), unusable);
            setup.environment.genesis = Arc::new(genesis);
        })
        .await
    };
    let error = start(MemoryDisk::new()).await.err().expect("a new cluster needs a module");
    assert_eq!(error.to_string(), "the module of [genesis] is gone");

    let disk = Host::start(MemoryDisk::new()).await.stop().await;
    start(disk).await.unwrap().connect().await.create().await;
}

/// A node grants its vote only after it has stored the vote.
#[tokio::test(start_paused = true)]
async fn slow_disks_do_not_prevent_an_election() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    // A vote needs two syncs of 250 ms, which a simulated disk counts as one.
    let sync = Duration::from_millis(2 * 250);
    for host in cluster.hosts.values() {
        host.driver.slow_disk(sync..=sync);
    }
    cluster.network.isolate(leader);
    let elected = tokio::time::timeout(Duration::from_secs(30), cluster.new_leader(leader));
    elected.await.expect("there is a new leader within 30 s");
}

/// A new leader starts its clock at the time of the last entry, so that time must not get old. In an idle cluster, the
/// entries of the consistency check advance it.
#[tokio::test(start_paused = true)]
async fn time_goes_on_without_commands() {
    let cluster = Cluster::start_with(|_, setup| {
        setup.settings.tuning.consistency_check_interval = Duration::from_secs(1);
    })
    .await;
    let host = &cluster.hosts[&cluster.leader().await];
    let time_us = || query::meta(&*host.group.state().view()).unwrap().time_us;
    let before = time_us();
    tokio::time::sleep(Duration::from_secs(60)).await;
    // Replicated time has advanced by most of that minute.
    assert!(time_us() - before > 50_000_000);
}

/// Starts a cluster that keeps little log.
async fn start_with_short_log() -> Cluster {
    let short = |_, setup: &mut memory::NodeSetup| {
        setup.settings.log_keep_bytes = 1;
        setup.settings.tuning.log_entries_kept_min = 8;
    };
    Cluster::start_with(short).await
}

/// Stops a follower, and sends the commands 1 to 40 of the client's session. Waits until the leader
/// has purged entries that the follower lacks, and returns the follower's id and disk.
async fn stop_until_it_needs_a_snapshot(
    cluster: &mut Cluster,
    client: &mut ClientConnection,
) -> (u64, MemoryDisk) {
    cluster.wait_until_equal().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower(leader);
    let end = cluster.hosts[&follower].last_entry() + 1;
    let disk = cluster.stop_node(follower).await;
    for request in 1..=40 {
        assert_eq!(client.call(request, set("a", "1")).await, done());
    }
    let host = &cluster.hosts[&leader];
    wait_until("the leader purges entries that the follower lacks", || host.first_entry() > end)
        .await;
    (follower, disk)
}

/// The connection may break while a follower receives or installs a snapshot.
#[tokio::test(start_paused = true)]
async fn snapshot_is_sent_once_although_responses_are_lost() {
    let mut cluster = start_with_short_log().await;
    let (mut client, _) = cluster.create_session().await;
    let (follower, disk) = stop_until_it_needs_a_snapshot(&mut cluster, &mut client).await;
    // One chunk arrives twice, and the leader does not learn that the snapshot was installed.
    cluster.network.repeat_call(Kind::SnapshotChunk);
    cluster.network.lose_response(Kind::SnapshotInstall);
    let begun = cluster.network.calls(Kind::SnapshotBegin);
    cluster.start_node(follower, disk).await;
    cluster.wait_until_equal().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    // The leader has had a minute in which it could have sent the snapshot again.
    assert_eq!(cluster.network.calls(Kind::SnapshotInstall), 1);
    // The leader begins a second transfer, but learns from the answer that the snapshot is already installed.
    assert_eq!(cluster.network.calls(Kind::SnapshotBegin), begun + 2);
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn leader_purges_its_log_although_a_follower_is_dead() {
    let mut cluster = start_with_short_log().await;
    let (mut client, _) = cluster.create_session().await;
    stop_until_it_needs_a_snapshot(&mut cluster, &mut client).await;
    for request in 41..=400 {
        assert_eq!(client.call(request, set("a", "1")).await, done());
    }
    tokio::time::sleep(Duration::from_secs(300)).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let kept = host.last_entry() - host.first_entry();
    assert!(kept < 100, "{kept} entries");
}

#[tokio::test(start_paused = true)]
async fn follower_names_the_leader() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.hosts[&cluster.follower(leader)].connect().await;
    client.send(creation([1; 16], 0, &[])).await;
    match client.next().await {
        ServerMessage::SessionRejected {
            reason: RejectReason::NotLeader,
            leader: Some(named),
            ..
        } => assert_eq!(named.node.0, leader),
        other => panic!("unexpected: {other:?}"),
    }
    // The client can wait at this follower for the next leader. Skip the changes of the topology until one names that
    // leader.
    cluster.stop_node(leader).await;
    let next = Some(NodeId(cluster.leader().await));
    loop {
        let change = client.topology_change().await;
        if matches!(change, ServerMessage::TopologyChanged { leader: new, .. } if new == next) {
            break;
        }
    }
}

/// An isolated node would never learn of a new leader, so it must not let the client wait for one.
#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_sends_new_clients_away() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.hosts[&leader].connect().await;
    cluster.network.isolate(leader);
    // Wait until the leader's lease of 1 s, in which it counts as confirmed, is over.
    tokio::time::sleep(Duration::from_millis(1_900)).await;
    client.send(creation([1; 16], 0, &[])).await;
    assert_eq!(rejection(client.next().await), RejectReason::NotLeader);
    assert_eq!(client.frame().await, None);
}

#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_answers_no_query() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.hosts[&leader].connect().await;
    client.create_with([1; 16], 60_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    for node in (1..=NODES).filter(|node| *node != leader) {
        cluster.stop_node(node).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    client.send(ClientMessage::KeepAlive { timestamp: 1 }).await;
    client.send(linearizable_query(1, get("a"))).await;
    // The node may refuse the query, close the connection, or stay silent. It must answer neither message.
    let received = tokio::time::timeout(Duration::from_secs(30), client.frame()).await;
    if let Ok(Some(frame)) = received {
        let message = ServerMessage::decode(&frame).unwrap();
        let is_refusal = matches!(
            message,
            ServerMessage::SessionClosed { .. }
                | ServerMessage::QueryResponse { outcome: Outcome::NotLeader { .. }, .. }
        );
        assert!(is_refusal, "{message:?}");
    }
}

/// Without a majority, a leader answers no keep-alives. So it must not count this time as silence
/// of the clients, even if it stays leader.
#[tokio::test(start_paused = true)]
async fn time_without_a_majority_does_not_expire_sessions() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    let credentials = client.create_with([1; 16], 5_000).await;
    let leader = cluster.leader().await;
    let term = || cluster.hosts[&leader].group.consensus().status().term;
    let before = term();
    // Prevent elections. Otherwise a follower could start one before the first heartbeat after the outage.
    cluster.network.lose_calls(Some(Kind::PreVote));
    for node in 1..=NODES {
        cluster.network.isolate(node);
    }
    // After a longer outage, the leader would fall silent, in case only the answers of its followers are lost.
    tokio::time::sleep(Duration::from_secs(15)).await;
    cluster.network.heal();
    // Long enough for a heartbeat, but shorter than the session timeout.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(cluster.hosts[&leader].is_serving());
    assert_eq!(term(), before, "there was an election");
    let mut client = cluster.connect().await;
    client.resume(&credentials).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());

    // With a majority, silence counts again: the session expires after its timeout of 5 s.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(cluster.hosts[&leader].sessions().await.is_empty());
}

/// Sends a stale query. Returns its outcome and the applied index of the node.
async fn query_stale(client: &mut ClientConnection, key: &str) -> (Outcome, u64) {
    let payload = get(key);
    client
        .send(ClientMessage::Query { correlation: 5, consistency: Consistency::Stale, payload })
        .await;
    match client.next().await {
        ServerMessage::QueryResponse { correlation: 5, applied_index, outcome } => {
            (outcome, applied_index.0)
        }
        other => panic!("not a response: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_answer_stale_queries_with_their_applied_index() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower(leader);
    let mut writer = cluster.connect().await;
    writer.create().await;
    assert_eq!(writer.call(1, set("a", "old")).await, done());
    cluster.wait_until_equal().await;

    cluster.network.isolate(follower);
    assert_eq!(writer.call(2, set("a", "new")).await, done());
    // This client has no session.
    let mut reader = cluster.hosts[&follower].connect().await;
    let (outcome, old_index) = query_stale(&mut reader, "a").await;
    assert_eq!(outcome, value("old"));
    let (outcome, new_index) = query_stale(&mut writer, "a").await;
    assert_eq!(outcome, value("new"));
    assert!(old_index < new_index, "{old_index} < {new_index}");

    cluster.network.heal();
    cluster.wait_until_equal().await;
    assert_eq!(query_stale(&mut reader, "a").await.0, value("new"));
}

#[tokio::test(start_paused = true)]
async fn clients_learn_the_members_and_each_new_leader() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.connect().await;
    client.create().await;
    let topology = |message: ServerMessage| match message {
        ServerMessage::TopologyChanged { leader, members } => {
            let members = members.into_iter().map(|member| member.client);
            (leader, members.collect::<Vec<_>>())
        }
        other => panic!("not a topology change: {other:?}"),
    };
    let members = [1, 2, 3].map(client_endpoint).to_vec();
    let first = topology(client.topology_change().await);
    assert_eq!(first, (Some(NodeId(leader)), members.clone()));

    // A client without a session learns the changes from a follower too, once it has sent any message.
    let follower = cluster.follower(leader);
    let mut other = cluster.hosts[&follower].connect().await;
    other.send(ClientMessage::TopologyRequest { nonce: nonce(3) }).await;
    assert!(matches!(other.next().await, ServerMessage::Topology { .. }));
    cluster.stop_node(leader).await;
    let next = Some(NodeId(cluster.leader().await));
    loop {
        // Skip the changes until one names the new leader.
        let (leader, known) = topology(other.topology_change().await);
        if leader == next {
            assert_eq!(known, members);
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cluster_is_formed_only_after_all_nodes_have_answered() {
    let mut cluster = Cluster::new(|_, _| ());
    for node in 1..NODES {
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    for host in cluster.hosts.values() {
        assert_eq!(host.group.local_node().cluster(), NO_CLUSTER);
    }
    cluster.start_node(NODES, MemoryDisk::new()).await;
    for host in cluster.hosts.values() {
        host.ready().await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_with_different_peers_form_no_cluster() {
    let mut cluster = Cluster::new(|_, _| ());
    // Node 1 does not know node 3.
    let change = |setup: &mut memory::NodeSetup| {
        setup.settings.peers.remove(&3);
    };
    cluster.try_start_node(1, MemoryDisk::new(), change).await.unwrap();
    for node in 2..=NODES {
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    for host in cluster.hosts.values() {
        assert_eq!(host.group.local_node().cluster(), NO_CLUSTER);
    }
    // The nodes form a cluster as soon as they have the same peers.
    let disk = cluster.stop_node(1).await;
    cluster.start_node(1, disk).await;
    for host in cluster.hosts.values() {
        host.ready().await;
    }
    let first = cluster.hosts[&1].group.local_node().cluster();
    assert!(cluster.hosts.values().all(|host| host.group.local_node().cluster() == first));
}

#[tokio::test(start_paused = true)]
async fn node_with_an_emptied_directory_does_not_take_part() {
    let mut cluster = Cluster::start().await;
    // Empty node 1, because that is the node that would form a new cluster.
    cluster.stop_node(1).await;
    cluster.start_node(1, MemoryDisk::new()).await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    tokio::time::sleep(Duration::from_secs(30)).await;
    let emptied = &cluster.hosts[&1];
    assert_eq!(emptied.group.local_node().cluster(), NO_CLUSTER);
    let (applied_index, _) = emptied.state();
    assert_eq!(applied_index, 0);
    assert_ne!(cluster.leader().await, 1);
}

fn is_success(message: &ServerMessage) -> bool {
    matches!(message, ServerMessage::CommandResponse { outcome: Outcome::Success { .. }, .. })
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_failed_disk_acknowledges_nothing() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    // Slow the followers' disks down. Otherwise both could store the next command before the leader
    // fails, and it would be committed.
    let followers = cluster.hosts.iter().filter(|(node, _)| **node != leader);
    let slow = Duration::from_millis(50);
    followers.for_each(|(_, host)| host.driver.slow_disk(slow..=slow));
    // The next write to the leader's disk fails.
    cluster.hosts[&leader].disk.arm(Some(Fault::Change(0)));
    client.command(2, set("a", "2")).await;
    let fault = cluster.hosts[&leader].group.failure().wait().await;
    assert!(fault.message.contains("raft.redb"), "{fault}");

    // The failed node keeps running, but `cluster.leader` must not find it.
    let failed = cluster.hosts.remove(&leader).unwrap();
    let next = cluster.leader().await;
    assert!(!client.arrived().iter().any(is_success));
    let mut client = cluster.hosts[&next].resume(&credentials).await;
    assert_eq!(client.call(2, set("a", "2")).await, done());
    assert!(!failed.is_serving());
    assert!(failed.group.stop().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_drops_uncommitted_entries_and_can_lead_again() {
    let cluster = Cluster::start().await;
    let old = cluster.leader().await;
    let (mut isolated, credentials) = cluster.create_session().await;
    assert_eq!(isolated.call(1, set("a", "1")).await, done());
    cluster.network.isolate(old);
    for request in 2..=6 {
        isolated.command(request, set("a", "lost")).await;
        isolated.send(ClientMessage::KeepAlive { timestamp: 1 }).await;
    }
    let next = cluster.new_leader(old).await;
    let mut client = cluster.hosts[&next].resume(&credentials).await;
    assert_eq!(client.call(2, set("a", "kept")).await, done());
    assert!(!isolated.arrived().iter().any(is_success));

    cluster.network.heal();
    cluster.wait_until_equal().await;
    wait_until("the old leader steps down", || !cluster.hosts[&old].is_serving()).await;
    assert!(!isolated.arrived().iter().any(is_success));

    cluster.make_leader(old).await;
    let mut client = cluster.hosts[&old].resume(&credentials).await;
    assert_eq!(client.call(3, get("a")).await, value("kept"));
    // A leader has at most four entries under way. The dropped ones must not count, or these commands would hang.
    for request in 4..=20 {
        client.command(request, set("a", &request.to_string())).await;
    }
    for request in 4..=20 {
        assert_eq!(client.response().await, (request, done()));
    }
    cluster.wait_until_equal().await;
}

/// Until a majority has its first entry, a new leader may not have applied all acknowledged commands.
#[tokio::test(start_paused = true)]
async fn new_leader_serves_only_after_a_majority_has_confirmed_it() {
    let cluster = Cluster::start().await;
    let old = cluster.leader().await;
    for node in cluster.hosts.keys().filter(|node| **node != old) {
        cluster.network.lose_appends(*node);
    }
    cluster.network.isolate(old);
    let others = || cluster.hosts.iter().filter(|(node, _)| **node != old);
    // For 30 s, count how often another node leads. Its appends are lost, so it must never serve.
    let mut led = 0;
    for _ in 0..3000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        for (_, host) in others() {
            if host.group.consensus().leadership().is_leader {
                led += 1;
            }
            assert!(!host.is_serving());
        }
    }
    // 100 samples are a second. So another node has really led while the loop checked that it does
    // not serve.
    assert!(led > 100, "{led}");

    cluster.network.heal();
    // The old leader lacks entries of the others, so it cannot be elected.
    wait_until("another node serves", || others().any(|(_, host)| host.is_serving())).await;
}

#[tokio::test(start_paused = true)]
async fn leadership_transfer_needs_one_election() {
    let cluster = Cluster::start().await;
    for _ in 0..10 {
        let leader = cluster.leader().await;
        let status = || cluster.hosts[&leader].group.consensus().status();
        wait_until("both followers have the whole log", || {
            let status = status();
            let last = Some(&status.last_log_index);
            (1..=NODES).filter(|node| *node != leader).all(|node| {
                status.answering.contains(&node) && status.replicated.get(&node) == last
            })
        })
        .await;
        let before = status().term;
        cluster.hosts[&leader].group.transfer_leadership(Duration::from_secs(10)).await;
        // Of two equal followers, the leader chooses the one with the higher id.
        let next = (1..=NODES).rev().find(|node| *node != leader).unwrap();
        wait_until("the chosen node serves", || cluster.hosts[&next].is_serving()).await;
        let term = cluster.hosts[&next].group.consensus().status().term;
        assert_eq!(term, before + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_proposes_four_entries_at_once() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let (mut client, _) = cluster.create_session().await;
    // The leader must know that this command needs little fuel.
    client.call(1, set("a", "v")).await;
    cluster.network.isolate(leader);
    // Each of these commands is so large that it gets its own entry.
    let value = "v".repeat(300_000);
    for request in 2..=13 {
        client.command(request, set("a", &value)).await;
    }
    wait_until("four entries are proposed", || host.metrics.proposals_pending.get() == 4).await;
    // After `settle`, the gateway has seen all twelve commands, but must not have proposed a fifth entry.
    client.settle().await;
    assert_eq!(host.metrics.proposals_pending.get(), 4);
}
