//! Scenario 5 of zio-raft's quickstart: a client recovers from a network failure. The failure lasts until the client
//! notices it, and the session timeout of 20 s is longer than that.

use std::time::Duration;

use quorate_client::ConnectionState;
use quorate_tests::{connections, wait_until};

use crate::clients::watched_client;
use crate::module_tests::start;

#[tokio::test]
async fn client_recovers_from_network_partition() {
    let mut cluster = start("counter").await;
    let (client, transport) = watched_client(cluster.endpoints(), Duration::from_secs(20)).await;
    let session = client.session_id().unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    // `connections` returns the remote ports of the leader's client connections, so a new connection is recognisable.
    let before = connections(&cluster.endpoint(leader)).unwrap();
    assert_eq!(before.len(), 1);
    assert_eq!(client.query_bytes(b"null".to_vec()).await.unwrap().answer, b"0");

    // The network fails: no message passes, and no connection is made.
    transport.block();
    let mut state = client.state();
    let noticed = state.wait_for(|state| *state == ConnectionState::Connecting);
    tokio::time::timeout(quorate_tests::DEADLINE, noticed)
        .await
        .expect("the client notices the missing keep-alives")
        .unwrap();
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.call_bytes(br#"{"add":1}"#.to_vec()).await }
    });
    wait_until("the command is queued", async || client.pending().await == 1).await;
    assert!(!call.is_finished());

    transport.unblock();
    assert_eq!(call.await.unwrap().unwrap().response, b"1");
    assert_eq!(client.session_id(), Some(session));
    assert_eq!(client.query_bytes(b"null".to_vec()).await.unwrap().answer, b"1");
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);

    wait_until("a new connection replaces the old one", async || {
        let now = connections(&cluster.endpoint(leader)).unwrap();
        now.len() == 1 && now.is_disjoint(&before)
    })
    .await;
    client.close().await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap().len(), 0);
}
