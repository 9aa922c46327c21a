//! Tests how operators list, show and close sessions.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.
//! A *request* is a message from the cluster to a client. `sessions(None, 1000)` lists up to 1,000 sessions, from the
//! first one on. The field `live` of a session has what only the leader knows, such as its connection.
//! `host.group` is the node without its sockets, so the tests call its methods in place of the admin API.

use crate::memory;

use memory::{
    ClientConnection, Cluster, Host, SessionCredentials, admin_address, creation, done, nonce, set,
    watch,
};
use quorate_admin_api::SessionInfo;
use quorate_node::admin::HttpError;
use quorate_protocol::v1;
use quorate_protocol::v2::{RejectReason, ServerMessage, SessionCloseReason};
use quorate_protocol::{Capabilities, SessionId};
use quorate_storage::memory_disk::MemoryDisk;

/// Creates a session with a timeout of 5 s and the capability `role=worker`. `key` fills its creation key. A repeat
/// with the same creation key gets the same session.
async fn create_with_capability(client: &mut ClientConnection, key: u8) -> SessionId {
    client.send(creation([key; 16], 5_000, &[("role", "worker")])).await;
    match client.next().await {
        ServerMessage::SessionCreated { session, .. } => session,
        other => panic!("the session is not created: {other:?}"),
    }
}

fn ids(sessions: &[SessionInfo]) -> Vec<String> {
    sessions.iter().map(|session| session.id.clone()).collect()
}

fn error_code<T: std::fmt::Debug>(result: Result<T, HttpError>) -> String {
    result.unwrap_err().code().to_owned()
}

async fn expect_close_by_operator(client: &mut ClientConnection) {
    let closed = ServerMessage::SessionClosed {
        reason: SessionCloseReason::ClosedByAdministrator,
        leader: None,
    };
    assert_eq!(client.next().await, closed);
    // `None` means that the node has closed the connection.
    assert_eq!(client.frame().await, None);
}

async fn assert_gone(client: &mut ClientConnection, credentials: &SessionCredentials) {
    let answer = client.try_resume(credentials).await;
    let is_expired = matches!(
        answer,
        ServerMessage::SessionRejected { reason: RejectReason::SessionExpired, .. }
    );
    assert!(is_expired, "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn sessions_are_listed_in_pages_by_id() {
    let host = Host::start(MemoryDisk::new()).await;
    let mut expected = Vec::new();
    let mut clients = Vec::new();
    for _ in 0..5 {
        let mut client = host.connect().await;
        expected.push(client.create().await.session.to_string());
        clients.push(client);
    }
    expected.sort();
    let whole = host.group.sessions(None, 1000).await.unwrap();
    assert_eq!((ids(&whole.sessions), whole.next), (expected.clone(), None));
    // `state` returns the applied index and the hash.
    assert_eq!(whole.applied_index, host.state().0);

    let mut after = None;
    let mut found = Vec::new();
    for length in [2, 2, 1] {
        let page = host.group.sessions(after, 2).await.unwrap();
        assert_eq!(page.sessions.len(), length);
        found.extend(ids(&page.sessions));
        after = page.next.map(|next| next.parse().unwrap());
    }
    assert_eq!((found, after), (expected, None));
}

#[tokio::test(start_paused = true)]
async fn session_is_shown_with_its_commands_and_requests() {
    let (host, mut client) = Host::with_client().await;
    let session = create_with_capability(&mut client, 1).await;
    // The client watches the key, so setting it brings both a response and a request. The client does not acknowledge
    // the request.
    assert_eq!(client.call(1, watch("a")).await, done());
    client.command(2, set("a", "1")).await;
    let arrived = [client.next().await, client.next().await];
    let is_request =
        |message: &ServerMessage| matches!(message, ServerMessage::ServerRequest { .. });
    assert_eq!(arrived.iter().filter(|message| is_request(message)).count(), 1);

    let shown = host.group.session(session).await.unwrap();
    assert_eq!(shown.id, session.to_string());
    assert_eq!(shown.capabilities["role"], "worker");
    // The generation counts the connections of the session.
    assert_eq!((shown.timeout_ms, shown.generation), (5_000, 1));
    assert_eq!((shown.protocol_version, shown.last_executed), (2, 2));
    // The client has confirmed no response, so the cluster keeps both.
    assert_eq!((shown.lowest_pending, shown.cached_responses), (1, 2));
    assert_eq!(shown.pending_requests, 1);
    assert!(shown.cached_bytes > 0 && shown.pending_request_bytes > 0);
    // The virtual clock starts at this time.
    assert!(shown.created_at.starts_with("2023-11-14T22:"), "{shown:?}");
    let live = shown.live.unwrap();
    assert_eq!(live.connection, Some(client.id.number()));
    assert_eq!(live.remote, Some(format!("client-{}", client.id.number())));
    assert!((1..=5_000).contains(&live.expires_in_ms), "{live:?}");
    let in_flight = (live.commands_in_flight, live.queries_in_flight, live.requests_in_flight);
    assert_eq!(in_flight, (0, 0, 1));

    // A session without a connection exists until it expires. Ask until the gateway has noticed the disconnect.
    client.disconnect().await;
    let live = loop {
        let live = host.group.session(session).await.unwrap().live.unwrap();
        if live.connection.is_none() {
            break live;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!((live.remote, live.requests_in_flight), (None, 0));
    let unknown = SessionId([9; 16]);
    let answer = host.group.session(unknown).await;
    assert_eq!(error_code(answer), "no-session");
}

#[tokio::test(start_paused = true)]
async fn closed_session_is_gone_and_its_client_is_told() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create().await;
    let mut other = host.connect().await;
    other.create().await;
    host.group.close_session(credentials.session).await.unwrap();
    expect_close_by_operator(&mut client).await;
    let page = host.group.sessions(None, 1000).await.unwrap();
    assert!(!ids(&page.sessions).contains(&credentials.session.to_string()));
    assert_gone(&mut host.connect().await, &credentials).await;
    let again = host.group.close_session(credentials.session).await;
    assert_eq!(error_code(again), "no-session");
    let metrics = host.metrics.encode();
    let counted = r#"quorate_sessions_closed_total{reason="closed-by-administrator"} 1"#;
    assert!(metrics.contains(counted), "{metrics}");
    assert_eq!(other.call(1, set("a", "1")).await, done());
}

/// Version 1 of the protocol has no reason for a close by an operator.
#[tokio::test(start_paused = true)]
async fn version_1_client_of_a_closed_session_is_told_that_it_expired() {
    let (host, mut client) = Host::with_client().await;
    client
        .send_v1(v1::ClientMessage::CreateSession {
            capabilities: Capabilities([("version".to_owned(), "1".to_owned())].into()),
            nonce: nonce(1),
        })
        .await;
    let v1::ServerMessage::SessionCreated { session, .. } = client.next_v1().await else {
        panic!("no session");
    };
    let session = session.parse().unwrap();
    let shown = host.group.session(session).await.unwrap();
    assert_eq!(shown.protocol_version, 1);
    host.group.close_session(session).await.unwrap();
    let closed = v1::ServerMessage::SessionClosed {
        reason: v1::SessionCloseReason::SessionExpired,
        leader: None,
    };
    assert_eq!(client.next_v1().await, closed);
}

#[tokio::test(start_paused = true)]
async fn session_that_its_client_just_continued_is_not_closed() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create().await;
    let mut newer = host.connect().await;
    newer.send(credentials.continuation(None)).await;
    // Let the gateway propose the continuation, but not apply it yet. The close is then meant for the older connection,
    // but follows the continuation in the log.
    tokio::task::yield_now().await;
    let closed = host.group.close_session(credentials.session).await;
    assert_eq!(error_code(closed), "session-continued");
    let answer = newer.next().await;
    assert!(matches!(answer, ServerMessage::SessionContinued { .. }), "{answer:?}");
    assert_eq!(newer.call(1, set("a", "1")).await, done());
    // A second request closes the session.
    host.group.close_session(credentials.session).await.unwrap();
    expect_close_by_operator(&mut newer).await;
}

#[tokio::test(start_paused = true)]
async fn follower_shows_sessions_but_cannot_close_them() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    let credentials = client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    cluster.wait_until_equal().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower(leader);
    let (leading, following) = (&cluster.hosts[&leader], &cluster.hosts[&follower]);

    let following_page = following.group.sessions(None, 1000).await.unwrap();
    let leading_page = leading.group.sessions(None, 1000).await.unwrap();
    let session = leading_page.sessions[0].clone();
    assert!(session.live.is_some());
    assert_eq!(following_page.sessions[0], SessionInfo { live: None, ..session });
    let shown = following.group.session(credentials.session).await.unwrap();
    assert_eq!(shown, following_page.sessions[0]);

    let refused = following.group.close_session(credentials.session).await.unwrap_err();
    assert_eq!((refused.code(), refused.leader()), ("not-leader", Some(&*admin_address(leader))));
    assert!(leading.group.session(credentials.session).await.is_ok());

    leading.group.close_session(credentials.session).await.unwrap();
    expect_close_by_operator(&mut client).await;
    cluster.wait_until_equal().await;
    assert!(following.group.session(credentials.session).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_does_not_report_that_a_session_is_unknown() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    cluster.network.isolate(leader);
    let deposed = &cluster.hosts[&leader];
    let closed = deposed.group.close_session(SessionId([9; 16])).await;
    assert_eq!(error_code(closed), "not-leader");
}

#[tokio::test(start_paused = true)]
async fn outcome_of_a_close_is_unknown_if_its_entry_is_lost() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    let credentials = client.create_with([1; 16], 60_000).await;
    cluster.wait_until_equal().await;
    let leader = cluster.leader().await;
    cluster.network.isolate(leader);
    let closing = cluster.hosts[&leader].group.close_session(credentials.session);
    let others = async {
        cluster.new_leader(leader).await;
        cluster.network.heal();
    };
    let (closed, ()) = tokio::join!(closing, others);
    assert_eq!(error_code(closed), "outcome-unknown");
    cluster.wait_until_equal().await;
    for host in cluster.hosts.values() {
        assert!(host.group.session(credentials.session).await.is_ok());
    }
}
