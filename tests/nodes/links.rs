//! Tests the leader's side of the credit on its link to another node.
//!
//! The leader is in memory, with the module kv, whose `get` is also a command. A connection plays the other node. Time is
//! virtual.

use crate::memory;

use std::time::Duration;

use memory::{ClientConnection, Host, done, get, notification, set, value, watch};
use quorate_gateway::links::LinkMessage;
use quorate_gateway::negotiation::offer_link;
use quorate_protocol::RequestId;
use quorate_protocol::v2::{ClientMessage, KeyLifetime, Outcome, ServerMessage};
use tokio::time::timeout;

const VALUE_BYTES: usize = 200_000;
const COMMANDS: usize = 60;

/// Returns a leader in which the key `large` has [`VALUE_BYTES`], and a client that has sent its first command.
async fn start() -> (Host, ClientConnection) {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    assert_eq!(client.call(1, set("large", &large())).await, done());
    (host, client)
}

fn large() -> String {
    "x".repeat(VALUE_BYTES)
}

struct OtherNode {
    connection: ClientConnection,
    last_number: u64,
}

impl OtherNode {
    /// Connects as release 0.2.0 does, which knows no credit.
    async fn connect(leader: &Host) -> Self {
        Self { connection: leader.connect().await, last_number: 0 }
    }

    async fn join(leader: &Host, window: usize) -> Self {
        let mut node = Self::connect(leader).await;
        node.connection.send_frame(offer_link()).await;
        let answer = LinkMessage::decode(&node.connection.frame().await.unwrap());
        assert!(matches!(answer, Some(LinkMessage::Grant { node: 1, .. })), "{answer:?}");
        node.connection.send_frame(LinkMessage::grant(2, window).encode()).await;
        node
    }

    async fn forward(&mut self, count: usize, payload: &[u8]) {
        for _ in 0..count {
            self.last_number += 1;
            let command = ClientMessage::KeyedCommand {
                correlation: self.last_number,
                key: u128::from(self.last_number).to_le_bytes(),
                lifetime: KeyLifetime::Hours,
                fingerprint: [0; 16],
                module: [0; 32],
                session: None,
                payload: payload.to_vec(),
            };
            self.connection.send(command).await;
        }
    }

    async fn return_credit(&self, frames: usize) {
        self.connection.send_frame(LinkMessage::Credit { frames: frames as u32 }.encode()).await;
    }

    /// Receives messages until the leader has nothing more to send.
    async fn receive(&mut self) -> Vec<ServerMessage> {
        let mut messages = Vec::new();
        while let Ok(message) = timeout(Duration::from_millis(200), self.connection.next()).await {
            messages.push(message);
        }
        messages
    }

    /// Returns the number of responses, which must all be successes.
    async fn count_responses(&mut self) -> usize {
        let messages = self.receive().await;
        let is_success = |message: &ServerMessage| {
            matches!(message, ServerMessage::QueryResponse { outcome: Outcome::Success { .. }, .. })
        };
        assert!(messages.iter().all(is_success));
        messages.len()
    }

    /// Returns the payloads of the module's requests.
    async fn events(&mut self) -> Vec<Vec<u8>> {
        let messages = self.receive().await.into_iter();
        let payloads = messages.filter_map(|message| match message {
            ServerMessage::ServerRequest { payload, .. } => Some(payload),
            _ => None,
        });
        payloads.collect()
    }

    async fn watch_large(&mut self) {
        self.connection.create().await;
        self.connection.command(1, watch("large")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn frozen_node_holds_up_only_its_own_large_responses() {
    let (leader, mut client) = start().await;
    let mut node = OtherNode::join(&leader, 2 * VALUE_BYTES).await;
    // The leader learns the size of the response.
    assert_eq!(client.call(2, get("large")).await, value(&large()));
    node.forward(COMMANDS, &get("large")).await;
    let mut owed = node.count_responses().await;
    assert!((2..COMMANDS / 2).contains(&owed), "{owed}");

    assert_eq!(client.call(3, get("large")).await, value(&large()));
    node.forward(1, &set("small", "1")).await;
    assert_eq!(node.count_responses().await, 1);

    let mut responses = 0;
    while owed > 0 {
        responses += owed;
        node.return_credit(owed).await;
        owed = node.count_responses().await;
    }
    assert_eq!(responses, COMMANDS);
}

#[tokio::test(start_paused = true)]
async fn events_wait_for_credit_and_a_long_one_has_no_payload() {
    let (leader, mut client) = start().await;
    let mut node = OtherNode::join(&leader, 1).await;
    node.watch_large().await;
    assert_eq!(node.events().await, [Vec::<u8>::new()]);
    node.connection.send(ClientMessage::Acknowledge { up_to: RequestId(1) }).await;

    assert_eq!(client.call(2, set("large", "short")).await, done());
    assert!(node.events().await.is_empty());
    node.return_credit(1).await;
    assert_eq!(node.events().await, [notification("large", "short")]);
}

#[tokio::test(start_paused = true)]
async fn node_of_the_last_release_needs_no_credit() {
    let (leader, _client) = start().await;
    let mut node = OtherNode::connect(&leader).await;
    node.forward(1, &get("large")).await;
    assert_eq!(node.count_responses().await, 1);
    node.forward(COMMANDS, &get("large")).await;
    assert_eq!(node.count_responses().await, COMMANDS);
    node.watch_large().await;
    assert_eq!(node.events().await, [notification("large", &large())]);
}
