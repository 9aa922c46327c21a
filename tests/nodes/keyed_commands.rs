//! Tests commands with an idempotency key, which need no session.
//!
//! The three nodes are in memory. Their module is tally (`tests/src/tally.rs`), in version 1 and state version 1. A
//! command is a name, and the response says how often the module has counted it.
//!
//! A node passes on the commands of its HTTP clients, and names the client with the message `ActFor`. Each client has
//! its own idempotency keys.

use crate::memory;

use std::time::Duration;

use memory::{ClientConnection, Cluster, linearizable_query, wait_until};
use quorate_core::idempotency::StoredKeys;
use quorate_core::stored_modules::hash_of;
use quorate_core::{levels, query};
use quorate_gateway::client_socket::Caller;
use quorate_protocol::v2::{
    ClientMessage, KeyLifetime, Outcome, ServerMessage, SessionCloseReason,
};
use quorate_tests::tally::Tally;

/// Returns a command that counts `name`, with an idempotency key made of the byte `key`. The *correlation* is an
/// arbitrary id that the response repeats. A repeat must have the same `fingerprint`, a hash of its input.
pub(crate) fn count(key: u8, name: &[u8]) -> ClientMessage {
    ClientMessage::KeyedCommand {
        correlation: 7,
        key: [key; 16],
        lifetime: KeyLifetime::Hours,
        fingerprint: [0; 16],
        module: hash_of(&Tally::new(1, 1).wasm()).0,
        session: None,
        payload: name.to_vec(),
    }
}

/// The response of the module: its version and the count.
fn counted(count: u64) -> Outcome {
    Outcome::Success { payload: [&[1][..], &count.to_le_bytes()].concat() }
}

/// Sends a command or query with the correlation 7, and returns its outcome. Both get a `QueryResponse`.
pub(crate) async fn call(client: &mut ClientConnection, message: ClientMessage) -> Outcome {
    client.send(message).await;
    match client.next().await {
        ServerMessage::QueryResponse { correlation: 7, outcome, .. } => outcome,
        other => panic!("not a response: {other:?}"),
    }
}

/// Returns the newest replicated time that any node has.
fn replicated_time_us(cluster: &Cluster) -> u64 {
    let views = cluster.hosts.values().map(|host| host.group.state().view());
    views.map(|view| query::meta(&*view).unwrap().time_us).max().unwrap()
}

async fn start() -> Cluster {
    Cluster::start_with(|_, setup| setup.use_tally()).await
}

#[tokio::test(start_paused = true)]
async fn hash_of_zeros_names_the_active_module() {
    let cluster = start().await;
    let mut client = cluster.connect().await;
    let mut command = count(1, b"a");
    if let ClientMessage::KeyedCommand { module, .. } = &mut command {
        *module = [0; 32];
    }
    assert_eq!(call(&mut client, command).await, counted(1));
}

#[tokio::test(start_paused = true)]
async fn repeated_command_takes_effect_once_across_a_leader_change() {
    let mut cluster = start().await;
    let mut client = cluster.connect().await;
    assert_eq!(call(&mut client, count(1, b"a")).await, counted(1));

    let leader = cluster.leader().await;
    let follower = cluster.follower(leader);
    let mut elsewhere = cluster.hosts[&follower].connect().await;
    let outcome = call(&mut elsewhere, count(1, b"a")).await;
    assert!(matches!(outcome, Outcome::NotLeader { leader: Some(_) }), "{outcome:?}");

    cluster.kill_node(leader).await;
    cluster.new_leader(leader).await;
    let mut client = cluster.connect().await;
    assert_eq!(call(&mut client, count(1, b"a")).await, counted(1));
    assert_eq!(call(&mut client, count(2, b"a")).await, counted(2));
    let query = linearizable_query(7, b"a".to_vec());
    assert_eq!(call(&mut client, query).await, counted(2), "a query needs no session either");
}

/// A *level* is a version of the behaviour that all nodes share.
#[tokio::test(start_paused = true)]
async fn new_cluster_serves_at_the_newest_level() {
    let cluster = start().await;
    let leader = &cluster.hosts[&cluster.leader().await];
    let levels = query::levels(&*leader.group.state().view()).unwrap();
    assert_eq!(levels.core, levels::NEWEST);
}

#[tokio::test(start_paused = true)]
async fn key_outlasts_jumps_of_all_clocks() {
    const HOUR_US: i64 = 3_600_000_000;
    let mut cluster = start().await;
    assert_eq!(call(&mut cluster.connect().await, count(0, b"a")).await, counted(1));
    // Each round moves all wall clocks ahead by some hours, and sends a command with a new idempotency key. It then
    // waits until the replicated time has jumped too. Both the new key and key 0 must still have their responses.
    for (key, (hours, has_election)) in (1..).zip([(3, false), (72, false), (3, true)]) {
        let before_us = replicated_time_us(&cluster);
        cluster.hosts.values().for_each(|host| host.driver.shift_wall_clock(hours * HOUR_US));
        let first = call(&mut cluster.connect().await, count(key, b"b")).await;
        if has_election {
            let leader = cluster.leader().await;
            cluster.kill_node(leader).await;
            cluster.new_leader(leader).await;
        }
        // Replicated time follows a small jump after ten seconds or an election, and a large one after a minute.
        let wait_seconds = if hours > 24 { 65 } else { 12 };
        tokio::time::sleep(Duration::from_secs(wait_seconds)).await;
        let mut client = cluster.connect().await;
        assert_eq!(call(&mut client, count(key, b"b")).await, first, "{hours} h");
        assert_eq!(call(&mut client, count(0, b"a")).await, counted(1), "{hours} h");
        let after_us = replicated_time_us(&cluster);
        assert!(after_us >= before_us + (hours * HOUR_US) as u64, "the time has jumped");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn response_stays_for_its_lifetime_and_goes_away_without_commands() {
    let cluster = start().await;
    let mut command = count(1, b"a");
    if let ClientMessage::KeyedCommand { lifetime, .. } = &mut command {
        *lifetime = KeyLifetime::Minutes;
    }
    assert_eq!(call(&mut cluster.connect().await, command.clone()).await, counted(1));
    // With this lifetime, the response is still there after six minutes, and is removed some minutes later.
    tokio::time::sleep(Duration::from_secs(6 * 60)).await;
    assert_eq!(call(&mut cluster.connect().await, command).await, counted(1));
    tokio::time::sleep(Duration::from_secs(4 * 60)).await;
    wait_until("no node stores a key", || {
        let mut views = cluster.hosts.values().map(|host| host.group.state().view());
        views.all(|view| StoredKeys::of(&*view).unwrap() == StoredKeys::None)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn clients_of_a_node_do_not_share_their_keys() {
    let cluster = start().await;
    let mut node = cluster.connect_as(Caller::node()).await;
    for (client, expected) in [("billing", 1), ("shop", 2), ("billing", 1)] {
        node.send(ClientMessage::ActFor { client: client.to_owned() }).await;
        assert_eq!(call(&mut node, count(1, b"a")).await, counted(expected), "{client}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_nodes_act_for_clients() {
    let cluster = start().await;
    // This client has all rights of a node, but not its name.
    let shop = Caller { name: "shop".to_owned(), ..Caller::node() };
    for caller in [None, Some(shop)] {
        let mut client = cluster.connect_with(caller).await;
        client.send(ClientMessage::ActFor { client: "billing".to_owned() }).await;
        let closed = client.next().await;
        let reason = SessionCloseReason::ProtocolError;
        assert!(matches!(closed, ServerMessage::SessionClosed { reason: r, .. } if r == reason));
    }
}
