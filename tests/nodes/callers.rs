//! Tests the rights of authenticated clients at the gateway, with three nodes in memory and the module kv.
//!
//! There is no handshake here. `connect_as` hands the gateway the [`Caller`] that a handshake would have proven.
//!
//! `creation` and `create_with` take a *creation key*, with which a client can repeat the creation of a session, and a
//! timeout, where 0 means the default. The first argument of `call` is the number of the command in its session.

use std::time::Duration;

use crate::keyed_commands::{call, count};
use crate::memory;
use crate::queries::query;

use memory::{Cluster, creation, done, rejection, set};
use quorate_core::access::{AccessChange, RevokedKey};
use quorate_gateway::acting_for::ActingFor;
use quorate_gateway::client_socket::Caller;
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome, RejectReason, ServerMessage};
use tokio::time::sleep;

const LINEARIZABLE: Consistency = Consistency::Linearizable;

/// Returns a client with this name and all rights.
fn caller(name: &str) -> Caller {
    Caller { name: name.to_owned(), ..Caller::node() }
}

#[tokio::test(start_paused = true)]
async fn session_belongs_to_the_client_that_created_it() {
    let cluster = Cluster::start().await;
    let mut billing = cluster.connect_as(caller("billing")).await;
    let credentials = billing.create().await;
    assert_eq!(billing.call(1, set("a", "1")).await, done());
    billing.disconnect().await;

    // Neither a different client nor an anonymous one can continue the session, even with its secret.
    for thief in [Some(caller("shop")), None] {
        let mut thief = cluster.connect_with(thief).await;
        assert_eq!(rejection(thief.try_resume(&credentials).await), RejectReason::SessionExpired);
    }

    let mut billing = cluster.connect_as(caller("billing")).await;
    billing.resume(&credentials).await;
}

/// A client with the role `backup` may connect, to find the nodes. It may send neither commands nor queries.
#[tokio::test(start_paused = true)]
async fn client_without_rights_gets_no_session() {
    let cluster = Cluster::start().await;
    let backup = Caller { name: "backup".to_owned(), ..Caller::default() };
    let mut client = cluster.connect_as(backup).await;
    let refused = client.ask(creation([1; 16], 0, &[])).await;
    assert!(matches!(refused, ServerMessage::SessionRejected { .. }), "{refused:?}");
}

/// A client that repeats the creation of a session gets the same one. Another client must not.
#[tokio::test(start_paused = true)]
async fn creation_key_is_worth_nothing_for_another_client() {
    let cluster = Cluster::start().await;
    let mut billing = cluster.connect_as(caller("billing")).await;
    let created = billing.create_with([7; 16], 0).await;
    let mut shop = cluster.connect_as(caller("shop")).await;
    assert_ne!(shop.create_with([7; 16], 0).await.session, created.session);
    let mut again = cluster.connect_as(caller("billing")).await;
    assert_eq!(again.create_with([7; 16], 0).await.session, created.session);
}

#[tokio::test(start_paused = true)]
async fn client_cannot_choose_its_name() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    // The capability `quorate.client` tells the module the client's name, so only the node may set it.
    let refused = client.ask(creation([1; 16], 0, &[("quorate.client", "billing")])).await;
    assert_eq!(rejection(refused), RejectReason::InvalidCapabilities);
}

#[tokio::test(start_paused = true)]
async fn client_without_a_right_is_refused() {
    let cluster = Cluster::start().await;
    let mut reader = cluster.connect_as(Caller { may_command: false, ..caller("reader") }).await;
    reader.create().await;
    assert_eq!(reader.call(1, set("a", "1")).await, Outcome::Forbidden);
    assert!(matches!(query(&mut reader, LINEARIZABLE).await, Outcome::Success { .. }));

    let mut writer = cluster.connect_as(Caller { may_query: false, ..caller("writer") }).await;
    writer.create().await;
    assert_eq!(writer.call(1, set("a", "1")).await, done());
    assert_eq!(query(&mut writer, LINEARIZABLE).await, Outcome::Forbidden);
}

/// A module gives jobs to sessions that declare a capability, and their client must report the results with commands.
#[tokio::test(start_paused = true)]
async fn session_with_capabilities_needs_the_right_to_send_commands() {
    let cluster = Cluster::start().await;
    let create = || creation([1; 16], 0, &[("mail", "v1")]);
    let is_refused = |answer: &ServerMessage| {
        matches!(answer, ServerMessage::SessionRejected { message, .. }
            if message.contains("worker may not send commands"))
    };

    // A client that may only query gets no such session.
    let query_only = Caller { may_command: false, ..caller("worker") };
    let mut reader = cluster.connect_as(query_only.clone()).await;
    reader.send(create()).await;
    let answer = reader.next().await;
    assert!(is_refused(&answer), "{answer:?}");

    // The client loses the right while it has the session.
    let mut worker = cluster.connect_as(caller("worker")).await;
    worker.send(create()).await;
    let ServerMessage::SessionCreated { session, secret, .. } = worker.next().await else {
        panic!("no session");
    };
    let mut reader = cluster.connect_as(query_only).await;
    let nonce = memory::nonce(2);
    reader.send(ClientMessage::ContinueSession { nonce, session, secret, received: None }).await;
    let answer = reader.next().await;
    assert!(is_refused(&answer), "{answer:?}");
}

/// A follower admits HTTP clients by its copy of the replicated list of clients, which may be out of date. It then
/// acts for them at the leader, so the leader must check the key again.
#[tokio::test(start_paused = true)]
async fn leader_refuses_a_revoked_key_that_a_node_still_admits() {
    let cluster = Cluster::start().await;
    cluster.make_leader(1).await;

    // The client `billing` has two keys, 1 and 2. `connect` plays a node that has admitted the client with one of them.
    // Of the two connections below, `stream` has a session, and `calls` has none.
    let connect = async |key| {
        let node = cluster.connect_as(Caller::node()).await;
        for message in (ActingFor { name: "billing".to_owned(), key: Some([key; 32]) }).messages() {
            node.send(message).await;
        }
        node
    };
    let mut stream = connect(1).await;
    let credentials = stream.create().await;
    let mut calls = connect(1).await;
    assert!(matches!(query(&mut calls, LINEARIZABLE).await, Outcome::Success { .. }));

    // Revoke key 1 after five idle seconds. The revocation must get the current time, not that of the last command.
    sleep(Duration::from_secs(5)).await;
    let leader = &cluster.hosts[&1].group;
    let time_us = || quorate_core::query::meta(&*leader.state().view()).unwrap().time_us;
    let before_us = time_us();
    let revoke = vec![RevokedKey { name: "billing".to_owned(), key: [1; 32] }];
    leader.change_access(AccessChange { revoke, ..AccessChange::default() }).await.unwrap();
    assert!(
        time_us() > before_us + 4_000_000,
        "a restore to an earlier time would include the change"
    );

    // The open connections with that key lose their access at once.
    assert_eq!(stream.frame().await, None);
    assert_eq!(query(&mut calls, LINEARIZABLE).await, Outcome::Forbidden);

    // New connections with that key are refused, by this leader and by the next one.
    for leader in [1, 2] {
        cluster.make_leader(leader).await;
        let mut revoked = connect(1).await;
        assert_eq!(
            rejection(revoked.try_resume(&credentials).await),
            RejectReason::InvalidCapabilities
        );
        assert_eq!(
            rejection(revoked.ask(creation([9; 16], 0, &[])).await),
            RejectReason::InvalidCapabilities
        );
        // `count` is a command with an idempotency key, which needs no session.
        assert_eq!(call(&mut revoked, count(1, b"a")).await, Outcome::Forbidden);
        // With its key 2, `billing` can still continue the session.
        connect(2).await.resume(&credentials).await;
    }
}
