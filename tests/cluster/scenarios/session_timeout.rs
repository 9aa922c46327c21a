//! Scenario 8 of zio-raft's quickstart: the session of a disconnected client expires. The timeout is a tenth of that in
//! the scenario. zio-raft is the project whose client protocol Quorate continues.

use std::time::Duration;

use quorate_client::{ConnectError, SessionEndReason};
use quorate_tests::{kv, wait_until};
use tokio::time::Instant;

use crate::clients::client;
use crate::module_tests::start;

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn session_cleanup_after_client_timeout() {
    let mut cluster = start("kv").await;
    let watcher =
        client(cluster.endpoints()).session_timeout(SESSION_TIMEOUT).connect().await.unwrap();
    watcher.call_bytes(kv::watch("key")).await.unwrap();
    let (session, secret) = watcher.session().unwrap();
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);

    // The timeout counts from the last keep-alive, which may have come up to `keep_alive_interval` before this moment.
    let disconnected = Instant::now();
    watcher.disconnect().await;
    wait_until("the session expires", async || cluster.sessions().await.unwrap().is_empty()).await;
    let keep_alive_interval = SESSION_TIMEOUT / 3;
    // The session has not expired early.
    assert!(disconnected.elapsed() + keep_alive_interval >= SESSION_TIMEOUT);

    // No node continues the session.
    let again = client(cluster.endpoints()).resume(session, secret);
    let error = again.connect().await.unwrap_err();
    let end = SessionEndReason::Expired;
    assert_eq!(error, ConnectError::NoSession { end });
    assert_eq!(
        watcher.connect().await,
        Err(ConnectError::NoSession { end: SessionEndReason::Expired })
    );

    // The watch ended with the session, so a change sends no request.
    let writer = client(cluster.endpoints()).connect().await.unwrap();
    writer.call_bytes(kv::set("key", "1")).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let metrics = cluster.metrics(leader).await.unwrap();
    assert_eq!(metrics.get("quorate_server_requests_dispatched_total"), 0);
    assert_eq!(metrics.get("quorate_sessions_expired_total"), 1);
    writer.close().await.unwrap();
    cluster.hash().await.unwrap();
}
