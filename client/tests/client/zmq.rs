//! Tests a client with its default transport against a ZeroMQ ROUTER socket, on which the test plays the node.

use std::time::Duration;

use quorate_client::{
    AttemptError, Client, ConnectError,
    protocol::{
        LogIndex, RequestId,
        v2::{ClientMessage, Outcome, ServerMessage},
    },
};
use zeromq::{RouterSocket, Socket, SocketRecv, SocketSend, ZmqMessage};

use crate::support::session_grant;

/// A node that the test plays, on a real socket.
struct Router {
    socket: RouterSocket,
    endpoint: String,
}

impl Router {
    async fn bind() -> Self {
        let mut socket = RouterSocket::new();
        let endpoint = socket.bind("tcp://127.0.0.1:0").await.unwrap().to_string();
        Self { socket, endpoint }
    }

    /// Returns the envelope that routes an answer back to the client, and the message.
    async fn receive(&mut self) -> (ZmqMessage, ClientMessage) {
        let mut envelope = self.socket.recv().await.unwrap();
        let last_frame = envelope.split_off(envelope.len() - 1);
        let [body] = last_frame.into_vec().try_into().unwrap();
        (envelope, ClientMessage::decode(&body).unwrap())
    }

    async fn send(&mut self, mut envelope: ZmqMessage, message: ServerMessage) {
        envelope.push_back(message.encode().unwrap().into());
        self.socket.send(envelope).await.unwrap();
    }

    /// Grants the session that the client asks for. For a continued session, reports that command 1 was executed.
    async fn grant(&mut self) {
        let (envelope, asked) = self.receive().await;
        self.send(envelope, session_grant(asked, RequestId(1))).await;
    }

    /// Answers the next command with its own payload.
    async fn echo(&mut self) {
        let (envelope, message) = self.receive().await;
        let ClientMessage::Command { request, payload, .. } = message else {
            panic!("unexpected message: {message:?}")
        };
        let commit_index = Some(LogIndex(7));
        let outcome = Outcome::Success { payload };
        self.send(envelope, ServerMessage::CommandResponse { request, commit_index, outcome })
            .await;
    }
}

#[tokio::test]
async fn session_survives_the_loss_of_its_node() {
    let mut first = Router::bind().await;
    let mut second = Router::bind().await;
    let builder = Client::builder([first.endpoint.clone(), second.endpoint.clone()]);
    let (client, ()) = tokio::join!(builder.connect(), first.grant());
    let client = client.unwrap();
    // The payload needs many TCP segments, and the long form of a ZMTP frame.
    let payload: Vec<u8> = (0..1_000_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    let (applied, ()) = tokio::join!(client.call_bytes(payload.clone()), first.echo());
    assert_eq!(applied.unwrap().response, payload);
    // The first node goes away. The client notices that without a timeout, and continues its session at the second.
    drop(first);
    second.grant().await;
    let (applied, ()) = tokio::join!(client.call_bytes(vec![2]), second.echo());
    let applied = applied.unwrap();
    assert_eq!((applied.request_id, applied.response), (RequestId(2), vec![2]));
}

#[tokio::test]
async fn connect_fails_in_time_if_the_node_is_silent() {
    // Accepts connections, but sends nothing.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
    let error = Client::builder([endpoint.clone()])
        .attempt_timeout(Duration::from_millis(50))
        .connect_timeout(Duration::from_millis(200))
        .connect()
        .await
        .unwrap_err();
    assert_eq!(error, ConnectError::TimedOut { last: AttemptError::NoAnswer { endpoint } });
}
