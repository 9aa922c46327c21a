//! Scenario 3 of the quickstart of zio-raft, a Raft library for Scala: a session survives a leader change.

use quorate_client::protocol::RequestId;
use quorate_tests::{Cluster, kv, wait_until};

use crate::clients::watched_client;

#[tokio::test]
async fn session_survives_leader_election() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let session_timeout = std::time::Duration::from_secs(3);
    // `transport` counts the messages of the client, by their kind.
    let (client, transport) = watched_client(&cluster, session_timeout).await;
    let session = client.session_id().unwrap();
    let old = cluster.wait_for_leader().await.unwrap();
    let old_term = cluster.status(old).await.unwrap().term;
    let old_connections = quorate_tests::connections(&cluster.endpoint(old)).unwrap();
    assert_eq!(old_connections.len(), 1);

    let set = client.call_bytes(kv::set("test", "initial")).await.unwrap();
    assert_eq!(set.response, b"");
    assert_eq!(set.request_id, RequestId(1));

    cluster.kill_node(old).unwrap();
    let new = cluster.wait_for_new_leader(old).await.unwrap();
    assert_ne!(new, old);
    assert!(cluster.status(new).await.unwrap().term > old_term);

    // The session continues over another connection.
    let get = client.call_bytes(kv::get("test")).await.unwrap();
    assert_eq!(get.response, kv::value(Some("initial")));
    assert_eq!(get.request_id, RequestId(2));
    assert!(get.commit_index > set.commit_index);
    assert_eq!(client.session_id(), Some(session));
    let new_connections = quorate_tests::connections(&cluster.endpoint(new)).unwrap();
    assert_eq!(new_connections.len(), 1);
    assert_ne!(new_connections, old_connections);
    assert_eq!(transport.count(|traffic| &traffic.sessions_created), 1);
    assert_eq!(cluster.sessions().await.unwrap(), 1);

    let answered = transport.count(|traffic| &traffic.keep_alive_responses);
    wait_until("the new leader answers a keep-alive", async || {
        let now = transport.count(|traffic| &traffic.keep_alive_responses);
        now > answered
    })
    .await;

    // The old leader catches up, and then has the same data as the others.
    cluster.restart_node(old).unwrap();
    cluster.equal_hash().await.unwrap();

    client.close().await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap(), 0);
}
