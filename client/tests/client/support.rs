//! Fake nodes for the tests of the client.
//!
//! The client connects through channels in memory. Each connection appears in the test as a
//! [`TestNode`], with which the test reads the client's messages and sends the answers.

use futures::future::BoxFuture;
use quorate_client::{
    Client, ClientBuilder, NodeConnection, SeededRandomness, Transport, TransportError,
    protocol::{
        Generation, LogIndex, NodeId, RequestId, SessionId, SessionSecret,
        v2::{ClientMessage, Member, Outcome, ServerMessage, SessionCloseReason},
    },
};
use tokio::sync::mpsc;

/// The id and the secret of each session that a fake node creates.
pub(crate) const SESSION: SessionId = SessionId([9; 16]);
pub(crate) const SECRET: SessionSecret = SessionSecret([7; 32]);

/// Sends the node's end of each new connection to the test.
struct MemoryTransport {
    accepted: mpsc::UnboundedSender<TestNode>,
}

/// The node's end of a connection. Dropping it breaks the connection.
pub(crate) struct TestNode {
    pub(crate) endpoint: String,
    incoming: mpsc::Receiver<Vec<u8>>,
    outgoing: mpsc::Sender<Vec<u8>>,
}

impl Transport for MemoryTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        // Each direction holds only 4 frames, so that a test can fill the connection.
        let (to_node, incoming) = mpsc::channel(4);
        let (outgoing, from_node) = mpsc::channel(4);
        self.accepted.send(TestNode { endpoint, incoming, outgoing }).unwrap();
        Box::pin(async { Ok(NodeConnection { outgoing: to_node, incoming: from_node }) })
    }
}

impl TestNode {
    /// Returns the next message, or `None` once the client has closed the connection.
    pub(crate) async fn receive(&mut self) -> Option<ClientMessage> {
        Some(ClientMessage::decode(&self.incoming.recv().await?).unwrap())
    }

    pub(crate) async fn send(&self, message: ServerMessage) {
        self.outgoing.send(message.encode().unwrap()).await.unwrap();
    }

    /// Grants the session that the client asks for.
    pub(crate) async fn grant(&mut self) {
        let asked = self.receive().await.unwrap();
        self.send(session_grant(asked, RequestId(0))).await;
    }

    /// Answers all messages until the client closes the connection. Commands and queries get their
    /// payload back. The command with the id `n` gets the log index `10 + n`, and a query the index 10.
    pub(crate) async fn serve(mut self) {
        while let Some(message) = self.receive().await {
            let answer = match message {
                ClientMessage::Command { request, payload, .. } => ServerMessage::CommandResponse {
                    request,
                    commit_index: Some(LogIndex(10 + request.0)),
                    outcome: Outcome::Success { payload },
                },
                ClientMessage::Query { correlation, payload, .. } => ServerMessage::QueryResponse {
                    correlation,
                    applied_index: LogIndex(10),
                    outcome: Outcome::Success { payload },
                },
                ClientMessage::TopologyRequest { nonce } => ServerMessage::Topology {
                    nonce,
                    leader: Some(NodeId(1)),
                    members: vec![member()],
                },
                ClientMessage::KeepAlive { timestamp } => {
                    ServerMessage::KeepAliveResponse { timestamp }
                }
                ClientMessage::CloseSession => ServerMessage::SessionClosed {
                    reason: SessionCloseReason::ClosedByClient,
                    leader: None,
                },
                other => panic!("unexpected message: {other:?}"),
            };
            self.send(answer).await;
        }
    }
}

/// Returns the answer that grants the session that a client has asked for. `last_executed` is the
/// last command of a session that is continued.
pub(crate) fn session_grant(asked: ClientMessage, last_executed: RequestId) -> ServerMessage {
    let timeout_ms = 30_000;
    match asked {
        ClientMessage::CreateSession { nonce, .. } => ServerMessage::SessionCreated {
            nonce,
            session: SESSION,
            secret: SECRET,
            generation: Generation(1),
            timeout_ms,
        },
        ClientMessage::ContinueSession { nonce, .. } => ServerMessage::SessionContinued {
            nonce,
            // Each new connection of a session gets a higher generation.
            generation: Generation(2),
            last_executed,
            // The cluster may have forgotten the outcomes of all commands before this one.
            highest_lowest_pending: last_executed,
            timeout_ms,
        },
        other => panic!("unexpected message: {other:?}"),
    }
}

/// The only member of the fake cluster.
pub(crate) fn member() -> Member {
    Member { node: NodeId(1), client: "tcp://a:1".into(), admin: "http://a:2".into() }
}

/// Returns a builder, and a channel that receives a [`TestNode`] for each connection that its client opens.
pub(crate) fn builder(endpoints: &[&str]) -> (ClientBuilder, mpsc::UnboundedReceiver<TestNode>) {
    let (accepted, nodes) = mpsc::unbounded_channel();
    let builder = Client::builder(endpoints.iter().copied())
        .transport(MemoryTransport { accepted })
        .randomness(SeededRandomness(1));
    (builder, nodes)
}

/// Returns a connected client, its node, and the channel with the nodes of its later connections.
pub(crate) async fn connected() -> (Client, TestNode, mpsc::UnboundedReceiver<TestNode>) {
    connect(builder(&["tcp://a:1", "tcp://b:1"])).await
}

/// Like [`connected`], but takes the result of [`builder`], so that a test can choose the endpoints.
pub(crate) async fn connect(
    (builder, mut nodes): (ClientBuilder, mpsc::UnboundedReceiver<TestNode>),
) -> (Client, TestNode, mpsc::UnboundedReceiver<TestNode>) {
    let (client, node) = tokio::join!(builder.connect(), async {
        let mut node = nodes.recv().await.unwrap();
        node.grant().await;
        node
    });
    (client.unwrap(), node, nodes)
}
