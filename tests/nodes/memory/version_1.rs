//! Sends and receives the messages of protocol version 1, which clients of the Scala library zio-raft speak.

use quorate_protocol::v1::{ClientMessage, RejectReason, ServerMessage};
use quorate_protocol::{Capabilities, RequestId};

use super::{ClientConnection, node_name, nonce};

// The answer to a request repeats its nonce. The values are arbitrary.
const CREATE_NONCE: i64 = 11;
const CONTINUE_NONCE: i64 = 12;

pub async fn send_create(client: &ClientConnection) {
    // Capabilities are pairs of strings that describe the client. Their values do not matter here.
    let capabilities = [("protocol", "kvstore"), ("version", "1.0.0")];
    let capabilities = capabilities.map(|(key, value)| (key.to_owned(), value.to_owned()));
    client
        .send_v1(ClientMessage::CreateSession {
            capabilities: Capabilities(capabilities.into()),
            nonce: nonce(CREATE_NONCE),
        })
        .await;
}

/// Creates a session, and returns its id.
pub async fn create(client: &mut ClientConnection) -> String {
    send_create(client).await;
    match client.next_v1().await {
        ServerMessage::SessionCreated { session, nonce: received } => {
            assert_eq!(received, nonce(CREATE_NONCE));
            session
        }
        other => panic!("no session was created: {other:?}"),
    }
}

pub async fn resume(client: &mut ClientConnection, session: &str) -> ServerMessage {
    let session = session.to_owned();
    client.send_v1(ClientMessage::ContinueSession { session, nonce: nonce(CONTINUE_NONCE) }).await;
    client.next_v1().await
}

/// Sends a command. The cluster may forget the responses to ids below `lowest_pending`.
pub async fn request(client: &ClientConnection, id: u64, lowest_pending: u64, payload: Vec<u8>) {
    client
        .send_v1(ClientMessage::ClientRequest {
            request: RequestId(id),
            lowest_pending: RequestId(lowest_pending),
            payload,
            created_at: 0,
        })
        .await;
}

/// Receives the response to the request `id`.
pub async fn response(client: &mut ClientConnection, id: u64) -> Vec<u8> {
    match client.next_v1().await {
        ServerMessage::ClientResponse { request, payload } => {
            assert_eq!(request, RequestId(id));
            payload
        }
        other => panic!("not a response: {other:?}"),
    }
}

/// Acknowledges the cluster's requests up to `id`.
pub async fn acknowledge(client: &ClientConnection, id: u64) {
    client.send_v1(ClientMessage::ServerRequestAck { request: RequestId(id) }).await;
}

/// Receives a request of the cluster. Returns its id and payload.
pub async fn server_request(client: &mut ClientConnection) -> (u64, Vec<u8>) {
    match client.next_v1().await {
        ServerMessage::ServerRequest { request, payload, .. } => (request.0, payload),
        other => panic!("not a request: {other:?}"),
    }
}

/// Returns a follower's answer to [`send_create`].
pub fn not_leader(leader: u64) -> ServerMessage {
    ServerMessage::SessionRejected {
        reason: RejectReason::NotLeader,
        nonce: nonce(CREATE_NONCE),
        leader: Some(node_name(leader)),
    }
}
