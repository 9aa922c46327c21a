//! Rust clients for the tests, and a transport that can be blocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::protocol::Nonce;
use quorate_client::protocol::v2::{ClientMessage, ServerMessage};
use quorate_client::{
    Client, ClientBuilder, NodeConnection, Transport, TransportError, ZmqTransport,
};
use quorate_tests::DEADLINE;
use tokio::sync::{mpsc, watch};

/// Connects a client whose messages the test can count and block.
pub(crate) async fn watched_client(
    endpoints: Vec<String>,
    session_timeout: Duration,
) -> (Client, TestTransport) {
    let transport = TestTransport::default();
    let builder = client(endpoints).session_timeout(session_timeout);
    (builder.transport(transport.clone()).connect().await.unwrap(), transport)
}

/// Returns a client that sends unanswered messages again after 2 s, until [`DEADLINE`], the longest wait of any test.
/// Its session has a capability, a name and value that the tests of sessions can look for.
pub(crate) fn client(endpoints: Vec<String>) -> ClientBuilder {
    Client::builder(endpoints)
        .capability("test-worker", "v1.0")
        .request_timeout(Duration::from_secs(2))
        .attempt_timeout(Duration::from_secs(2))
        .call_timeout(DEADLINE)
        .connect_timeout(DEADLINE)
}

/// Returns a nonce for messages that a test builds by hand. Its value does not matter.
pub(crate) fn nonce() -> Nonce {
    Nonce::new(42).unwrap()
}

/// A ZeroMQ transport that counts messages, and can be blocked. While it is blocked, no messages
/// pass, and no connections are made. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct TestTransport {
    traffic: Arc<Traffic>,
    is_blocked: watch::Sender<bool>,
}

/// Numbers of messages on the connections of a client.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) keep_alives: AtomicU64,
    pub(crate) keep_alive_responses: AtomicU64,
    pub(crate) sessions_created: AtomicU64,
    /// Counts each `SessionRejected`, whatever its reason. A follower sends one to a client that asks it for a session.
    pub(crate) rejected_by_followers: AtomicU64,
}

impl Default for TestTransport {
    fn default() -> Self {
        Self { traffic: Arc::default(), is_blocked: watch::Sender::new(false) }
    }
}

impl TestTransport {
    pub(crate) fn block(&self) {
        self.is_blocked.send_replace(true);
    }

    pub(crate) fn unblock(&self) {
        self.is_blocked.send_replace(false);
    }

    /// Reads one counter, as in `count(|traffic| &traffic.keep_alives)`.
    pub(crate) fn count(&self, counter: impl Fn(&Traffic) -> &AtomicU64) -> u64 {
        counter(&self.traffic).load(Ordering::Relaxed)
    }

    async fn wait_until_unblocked(&self) {
        // Fails only if the sender is dropped, and that is a field of `self`.
        let _ = self.is_blocked.subscribe().wait_for(|is_blocked| !*is_blocked).await;
    }

    /// Forwards and counts frames until one end is closed.
    async fn forward(
        self,
        mut from: mpsc::Receiver<Vec<u8>>,
        to: mpsc::Sender<Vec<u8>>,
        count: fn(&Traffic, &[u8]),
    ) {
        loop {
            let next = async {
                let frame = from.recv().await?;
                self.wait_until_unblocked().await;
                Some(frame)
            };
            let frame = tokio::select! {
                frame = next => frame,
                () = to.closed() => None,
            };
            let Some(frame) = frame else { return };
            count(&self.traffic, &frame);
            if to.send(frame).await.is_err() {
                return;
            }
        }
    }
}

impl Transport for TestTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let this = self.clone();
        Box::pin(async move {
            this.wait_until_unblocked().await;
            let inner = ZmqTransport.connect(endpoint).await?;
            let (outgoing, from_client) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
            let (to_client, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
            tokio::spawn(this.clone().forward(from_client, inner.outgoing, Traffic::count_sent));
            tokio::spawn(this.forward(inner.incoming, to_client, Traffic::count_received));
            Ok(NodeConnection { outgoing, incoming })
        })
    }
}

impl Traffic {
    fn count_sent(&self, frame: &[u8]) {
        if let Ok(ClientMessage::KeepAlive { .. }) = ClientMessage::decode(frame) {
            self.keep_alives.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn count_received(&self, frame: &[u8]) {
        let counter = match ServerMessage::decode(frame) {
            Ok(ServerMessage::KeepAliveResponse { .. }) => &self.keep_alive_responses,
            Ok(ServerMessage::SessionCreated { .. }) => &self.sessions_created,
            Ok(ServerMessage::SessionRejected { .. }) => &self.rejected_by_followers,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
