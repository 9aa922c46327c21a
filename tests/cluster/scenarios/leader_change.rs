//! Scenario 3 of the quickstart of zio-raft, a Raft library for Scala: a session survives a leader change.

use quorate_client::protocol::RequestId;
use quorate_tests::{connections, kv, wait_until};

use crate::clients::watched_client;
use crate::module_tests::start;

#[tokio::test]
async fn session_survives_leader_election() {
    let mut cluster = start("kv").await;
    let session_timeout = std::time::Duration::from_secs(3);
    // `transport` counts the messages of the client, by their kind.
    let (client, transport) = watched_client(cluster.endpoints(), session_timeout).await;
    let session = client.session_id().unwrap();
    let old = cluster.wait_for_leader().await.unwrap();
    let old_term = cluster.status(old).await.unwrap().term;
    let old_connections = connections(&cluster.endpoint(old)).unwrap();
    assert_eq!(old_connections.len(), 1);

    let set = client.call_bytes(kv::set("test", "initial")).await.unwrap();
    assert_eq!(set.response, b"");
    assert_eq!(set.request_id, RequestId(1));

    cluster.kill(old).await.unwrap();
    let new = cluster.wait_for_leader().await.unwrap();
    assert_ne!(new, old);
    assert!(cluster.status(new).await.unwrap().term > old_term);

    // The session continues over another connection.
    let get = client.call_bytes(kv::get("test")).await.unwrap();
    assert_eq!(get.response, kv::value(Some("initial")));
    assert_eq!(get.request_id, RequestId(2));
    assert!(get.commit_index > set.commit_index);
    assert_eq!(client.session_id(), Some(session));
    let new_connections = connections(&cluster.endpoint(new)).unwrap();
    assert_eq!(new_connections.len(), 1);
    assert_ne!(new_connections, old_connections);
    assert_eq!(transport.count(|traffic| &traffic.sessions_created), 1);
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);

    let answered = transport.count(|traffic| &traffic.keep_alive_responses);
    wait_until("the new leader answers a keep-alive", async || {
        let now = transport.count(|traffic| &traffic.keep_alive_responses);
        now > answered
    })
    .await;

    // The old leader catches up, and then has the same data as the others.
    cluster.start(old).await.unwrap();
    cluster.hash().await.unwrap();

    client.close().await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap().len(), 0);
}
