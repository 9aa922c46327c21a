//! Tests protocol version 1, which clients of the Scala library zio-raft speak.
//!
//! The nodes are in memory with the module kv, and time is virtual. `request(&client, 3, 1, ..)` sends the command with
//! id 3, and says that 1 is the lowest id whose response the client still needs. The helpers use the nonce 11 to create
//! a session, and 12 to continue one. A *server request* goes the other way: kv sends one to each client that watches a
//! key when this key changes.

use crate::memory;

use std::time::Duration;

use memory::version_1::{
    acknowledge, create, not_leader, request, response, resume, send_create, server_request,
};
use memory::{Cluster, Host, found, get, node_name, nonce, notification, set, wait_until, watch};
use quorate_protocol::RequestId;
use quorate_protocol::v1::{
    ClientCloseReason, ClientMessage, RequestErrorReason, ServerMessage, SessionCloseReason,
};
use quorate_storage::memory_disk::MemoryDisk;

#[tokio::test(start_paused = true)]
async fn request_ids_begin_at_0_and_may_have_gaps() {
    let (_host, mut client) = Host::with_client().await;
    create(&mut client).await;
    for id in [0, 3, 1, 2, 7] {
        request(&client, id, 0, set("a", &id.to_string())).await;
        assert_eq!(response(&mut client, id).await, b"");
    }
    request(&client, 8, 0, get("a")).await;
    assert_eq!(response(&mut client, 8).await, found("7"));
}

#[tokio::test(start_paused = true)]
async fn repeated_request_gets_its_response_until_it_is_evicted() {
    let (host, mut client) = Host::with_client().await;
    let session = create(&mut client).await;
    request(&client, 1, 1, set("a", "1")).await;
    let first = client.frame().await.unwrap();
    request(&client, 2, 1, set("a", "2")).await;
    response(&mut client, 2).await;
    request(&client, 1, 1, set("a", "1")).await;
    assert_eq!(client.frame().await.unwrap(), first);
    client.disconnect().await;
    let mut client = host.connect().await;
    assert_eq!(
        resume(&mut client, &session).await,
        ServerMessage::SessionContinued { nonce: nonce(12) }
    );
    request(&client, 1, 1, set("a", "1")).await;
    assert_eq!(client.frame().await.unwrap(), first);
    // Request 3 evicts the responses to earlier requests.
    request(&client, 3, 3, get("a")).await;
    assert_eq!(response(&mut client, 3).await, found("2"));
    request(&client, 1, 1, set("a", "1")).await;
    assert_eq!(
        client.next_v1().await,
        ServerMessage::RequestError {
            request: RequestId(1),
            reason: RequestErrorReason::ResponseEvicted
        }
    );
}

#[tokio::test(start_paused = true)]
async fn query_needs_no_log_entry() {
    let (host, mut client) = Host::with_client().await;
    create(&mut client).await;
    request(&client, 1, 1, set("a", "1")).await;
    response(&mut client, 1).await;
    let before = host.last_entry();
    client
        .send_v1(ClientMessage::Query {
            correlation: "0b7e".to_owned(),
            payload: get("a"),
            created_at: 0,
        })
        .await;
    assert_eq!(
        client.next_v1().await,
        ServerMessage::QueryResponse { correlation: "0b7e".to_owned(), payload: found("1") }
    );
    assert_eq!(host.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn watcher_gets_ten_requests_until_it_acknowledges_them() {
    let (host, mut watcher) = Host::with_client().await;
    let session = create(&mut watcher).await;
    request(&watcher, 0, 0, watch("k")).await;
    response(&mut watcher, 0).await;
    let mut writer = host.connect().await;
    create(&mut writer).await;
    for change in 1..=15 {
        request(&writer, change, change, set("k", &change.to_string())).await;
        response(&mut writer, change).await;
    }
    // Only ten server requests are sent at first. The others follow after one acknowledgement, which covers all ten.
    for change in 1..=10_u64 {
        let (id, payload) = server_request(&mut watcher).await;
        assert_eq!(id, change);
        assert_eq!(payload, notification("k", &change.to_string()));
    }
    assert!(watcher.is_silent());
    acknowledge(&watcher, 10).await;
    for change in 11..=15 {
        assert_eq!(server_request(&mut watcher).await.0, change);
    }
    acknowledge(&watcher, 13).await;
    // The response to a command shows that the node has handled the acknowledgement.
    request(&watcher, 1, 1, get("k")).await;
    response(&mut watcher, 1).await;
    // The next connection gets the unacknowledged server requests again.
    watcher.disconnect().await;
    let mut watcher = host.connect().await;
    resume(&mut watcher, &session).await;
    assert_eq!(server_request(&mut watcher).await.0, 14);
    assert_eq!(server_request(&mut watcher).await.0, 15);
}

/// zio-raft's clients stop at `SessionError`, but continue after `NotLeaderAnymore`.
#[tokio::test(start_paused = true)]
async fn client_without_a_session_is_told_the_leader_and_can_continue() {
    let (host, mut client) = Host::with_client().await;
    let session = create(&mut client).await;
    let mut other = host.connect().await;
    request(&other, 0, 0, get("a")).await;
    assert_eq!(
        other.next_v1().await,
        ServerMessage::SessionClosed {
            reason: SessionCloseReason::NotLeaderAnymore,
            leader: Some(node_name(1))
        }
    );
    // The connection stays open, so that the next message of the client is not lost.
    let answer = resume(&mut other, &session).await;
    assert_eq!(answer, ServerMessage::SessionContinued { nonce: nonce(12) });
    // The old connection is closed without a message, because a message would stop its client.
    assert_eq!(client.frame().await, None);
}

#[tokio::test(start_paused = true)]
async fn follower_names_the_leader_and_closes_the_connection() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.hosts[&cluster.follower(leader)].connect().await;
    send_create(&client).await;
    assert_eq!(client.next_v1().await, not_leader(leader));
    assert_eq!(client.frame().await, None);
}

/// zio-raft's TypeScript client stops if a rejection does not name the leader.
#[tokio::test(start_paused = true)]
async fn new_leader_creates_a_session_as_soon_as_it_serves() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    // With slow disks, the new leader needs a while between its election and serving. The client connects in that time.
    let sync = Duration::from_millis(100);
    cluster.hosts.values().for_each(|host| host.driver.slow_disk(sync..=sync));
    cluster.kill_node(leader).await;
    let elected = || {
        let mut hosts = cluster.hosts.values();
        hosts.find(|host| host.group.consensus().leadership().is_leader)
    };
    wait_until("a node is elected", || elected().is_some()).await;
    let new = elected().unwrap();
    assert!(!new.is_serving());
    let mut client = new.connect().await;
    create(&mut client).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_session_is_rejected() {
    let host = Host::start(MemoryDisk::new()).await;
    let before = host.last_entry();
    for session in ["", "not a session", "00000000-0000-4000-8000-000000000000"] {
        let mut client = host.connect().await;
        let answer = resume(&mut client, session).await;
        assert_eq!(
            answer,
            ServerMessage::SessionRejected {
                reason: quorate_protocol::v1::RejectReason::SessionExpired,
                nonce: nonce(12),
                leader: None
            }
        );
    }
    assert_eq!(host.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn closed_session_cannot_be_continued() {
    let (host, mut client) = Host::with_client().await;
    let session = create(&mut client).await;
    client.send_v1(ClientMessage::CloseSession { reason: ClientCloseReason::ClientShutdown }).await;
    assert_eq!(client.frame().await, None);
    let mut client = host.connect().await;
    let answer = resume(&mut client, &session).await;
    assert!(matches!(answer, ServerMessage::SessionRejected { .. }), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn connection_uses_one_version() {
    let (_host, mut client) = Host::with_client().await;
    create(&mut client).await;
    client.send(quorate_protocol::v2::ClientMessage::KeepAlive { timestamp: 1 }).await;
    let closed =
        ServerMessage::SessionClosed { reason: SessionCloseReason::SessionError, leader: None };
    assert_eq!(client.next_v1().await, closed);
    assert_eq!(client.frame().await, None);
}
