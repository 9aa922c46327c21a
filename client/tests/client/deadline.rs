//! Tests the deadline of a session. The fake nodes grant a timeout of 30 s, so a confirmation lasts 27 s.

use std::time::Duration;

use quorate_client::protocol::v2::{ClientMessage, ServerMessage, SessionCloseReason};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{builder, connect, connected};

#[tokio::test(start_paused = true)]
async fn deadline_counts_from_sending_the_confirmed_keep_alive() {
    let (client, mut node, _nodes) = connected().await;
    assert_eq!(node.receive().await, Some(ClientMessage::KeepAlive { timestamp: 1 }));
    let sent = Instant::now();
    assert_eq!(node.receive().await, Some(ClientMessage::KeepAlive { timestamp: 2 }));
    node.send(ServerMessage::KeepAliveResponse { timestamp: 1 }).await;
    client.session_deadline().passed().await;
    assert!((26..=27).contains(&sent.elapsed().as_secs()), "{:?}", sent.elapsed());
}

#[tokio::test(start_paused = true)]
async fn deadline_counts_from_asking_for_the_session() {
    let (client, _node, mut nodes) = connected().await;
    client.disconnect().await;
    client.session_deadline().passed().await;
    let (connected, _node) = tokio::join!(client.connect(), async {
        let mut node = nodes.recv().await.unwrap();
        sleep(Duration::from_secs(4)).await;
        node.grant().await;
        node
    });
    connected.unwrap();
    assert!((22..=23).contains(&client.session_deadline().remaining().as_secs()));
}

#[tokio::test(start_paused = true)]
async fn deadline_does_not_pass_while_the_node_answers() {
    let (client, node, _nodes) = connected().await;
    tokio::spawn(node.serve());
    let deadline = client.session_deadline();
    assert!(timeout(Duration::from_secs(100), deadline.clone().passed()).await.is_err());
    drop(client);
    timeout(Duration::from_millis(10), deadline.passed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn deadline_has_passed_without_a_session() {
    assert!(builder(&["tcp://a:1"]).0.build().unwrap().session_deadline().has_passed());
    let (client, node, _nodes) = connected().await;
    let reason = SessionCloseReason::ClosedByAdministrator;
    node.send(ServerMessage::SessionClosed { reason, leader: None }).await;
    timeout(Duration::from_millis(10), client.session_deadline().passed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn deadline_passes_before_a_close_reaches_the_node() {
    let (client, mut node, _nodes) = connected().await;
    let deadline = client.session_deadline();
    tokio::spawn(async move { client.close().await });
    assert_eq!(node.receive().await, Some(ClientMessage::CloseSession));
    assert!(deadline.has_passed());
}

#[tokio::test(start_paused = true)]
async fn deadline_of_a_worker_allows_for_its_early_expiry() {
    let (builder, nodes) = builder(&["tcp://a:1"]);
    let (client, _node, _nodes) = connect((builder.capability("work-on", "mails"), nodes)).await;
    assert!(client.session_deadline().remaining() < Duration::from_secs(4));
}
