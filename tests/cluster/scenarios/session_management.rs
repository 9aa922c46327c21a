//! Scenario 1 of zio-raft's quickstart: a client creates a session and keeps it alive. All times are a tenth of those
//! in the scenario. zio-raft is the project whose client protocol Quorate continues.

use std::time::Duration;

use quorate_client::protocol::v2::{
    ClientMessage, RejectReason, ServerMessage, SessionCloseReason,
};
use quorate_client::protocol::{Capabilities, CreationKey, SessionId, SessionSecret};
use quorate_client::{ConnectionState, NodeConnection, Transport, ZmqTransport};
use quorate_cluster::Cluster;
use quorate_tests::wait_until;

use crate::clients::{nonce, watched_client};
use crate::module_tests::start;

const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which the test looks for the session again. It is longer than [`SESSION_TIMEOUT`].
const SECOND_CHECK: Duration = Duration::from_millis(3500);

#[tokio::test]
async fn create_session_and_maintain_with_heartbeats() {
    let mut cluster = start("kv").await;
    // `transport` counts the messages of the client, by their kind.
    let (client, transport) = watched_client(cluster.endpoints(), SESSION_TIMEOUT).await;

    // The server chose a random UUID.
    let session = client.session_id().unwrap();
    assert_eq!(uuid_version(session), 4);
    assert_eq!(transport.count(|traffic| &traffic.sessions_created), 1);
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);

    // A second session without keep-alives measures the time. When it expires, the first session is
    // older than its own timeout.
    let silent = SilentSession::create(&mut cluster, SECOND_CHECK).await;
    assert_eq!(cluster.sessions().await.unwrap().len(), 2);
    silent.wait_until_expired().await;
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);

    assert_eq!(client.session_id(), Some(session));
    assert_eq!(*client.state().borrow(), ConnectionState::Connected);
    wait_until("three keep-alives are answered", async || {
        let answered = transport.count(|traffic| &traffic.keep_alive_responses);
        answered >= 3
    })
    .await;
    let sent = transport.count(|traffic| &traffic.keep_alives);
    assert!(sent >= 3, "{sent} keep-alives were sent");

    // A closed session cannot be continued.
    client.close().await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap().len(), 0);
    assert_eq!(*client.state().borrow(), ConnectionState::Disconnected);
    assert_cannot_be_continued(&mut cluster, session).await;
}

fn uuid_version(session: SessionId) -> u8 {
    session.0[6] >> 4
}

async fn assert_cannot_be_continued(cluster: &mut Cluster, session: SessionId) {
    let leader = cluster.wait_for_leader().await.unwrap();
    let mut link = ZmqTransport.connect(cluster.endpoint(leader)).await.unwrap();
    let message = ClientMessage::ContinueSession {
        session,
        secret: SessionSecret::NONE,
        nonce: nonce(),
        received: None,
    };
    link.outgoing.send(message.encode().unwrap()).await.unwrap();
    let answer = ServerMessage::decode(&link.incoming.recv().await.unwrap()).unwrap();
    assert!(
        matches!(
            answer,
            ServerMessage::SessionRejected { reason: RejectReason::SessionExpired, .. }
        ),
        "{answer:?}"
    );
}

/// A session whose client sends no keep-alives.
struct SilentSession(NodeConnection);

impl SilentSession {
    async fn create(cluster: &mut Cluster, timeout: Duration) -> Self {
        let leader = cluster.wait_for_leader().await.unwrap();
        let mut link = ZmqTransport.connect(cluster.endpoint(leader)).await.unwrap();
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap();
        let message = ClientMessage::CreateSession {
            nonce: nonce(),
            creation_key: CreationKey([7; 16]),
            timeout_ms,
            capabilities: Capabilities::default(),
        };
        link.outgoing.send(message.encode().unwrap()).await.unwrap();
        let answer = ServerMessage::decode(&link.incoming.recv().await.unwrap()).unwrap();
        let ServerMessage::SessionCreated { timeout_ms: granted, .. } = answer else {
            panic!("no session: {answer:?}");
        };
        assert_eq!(granted, timeout_ms);
        Self(link)
    }

    /// Waits until the node closes the session. Skips the news about the cluster's members that may come first.
    async fn wait_until_expired(mut self) {
        let answer = loop {
            let frame = self.0.incoming.recv().await.unwrap();
            match ServerMessage::decode(&frame).unwrap() {
                ServerMessage::TopologyChanged { .. } => {}
                other => break other,
            }
        };
        assert!(
            matches!(
                answer,
                ServerMessage::SessionClosed { reason: SessionCloseReason::Expired, .. }
            ),
            "{answer:?}"
        );
    }
}
