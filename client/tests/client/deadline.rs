//! Tests the deadline of a session. The fake nodes grant a timeout of 30 s, so a confirmation lasts 27 s.

use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use quorate_client::Worker;
use quorate_client::protocol::v2::{ClientMessage, ServerMessage, SessionCloseReason};
use quorate_guest::TypedJobs;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::observation::request;
use crate::support::{SECRET, SESSION, builder, connect, connected};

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
    for is_resumed in [false, true] {
        let (builder, nodes) = builder(&["tcp://a:1"]);
        let builder = if is_resumed {
            builder.resume(SESSION, SECRET)
        } else {
            builder.capability("work-on", "mails")
        };
        let (client, node, _nodes) = connect((builder, nodes)).await;
        assert!(client.session_deadline().remaining() < Duration::from_secs(4));
        tokio::spawn(node.serve());
        assert!(
            timeout(Duration::from_secs(100), client.session_deadline().passed()).await.is_err()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn worker_drops_its_handler_at_the_deadline_if_asked_to() {
    const MAILS: TypedJobs<u64, ()> = TypedJobs::new("mails");
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let builder = Mutex::new(Some(builder));
    let worker = Worker::new(move || builder.lock().unwrap().take().unwrap());
    // The handler holds a sender for as long as it runs.
    let (started, mut handlers) = mpsc::unbounded_channel();
    let working = worker.stop_at_deadline().until(pending()).run(&MAILS, |_, _| async {
        let (_running, ended) = oneshot::channel::<()>();
        started.send(ended).unwrap();
        pending().await
    });
    let silent_node = async {
        let mut node = nodes.recv().await.unwrap();
        node.grant().await;
        let job = r#"{"quorate.jobs.mails":{"id":7,"key":"k","attempt":1,"lease-seconds":60,"payload":1}}"#;
        request(&node, 1, job).await;
        timeout(Duration::from_secs(4), handlers.recv().await.unwrap()).await
    };
    tokio::select! {
        result = working => panic!("{result:?}"),
        ended = silent_node => assert!(ended.is_ok()),
    }
}
