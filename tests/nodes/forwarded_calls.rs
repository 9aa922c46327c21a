//! Tests that the leader hands calls back, if a node forwards more large ones than it can have found room for.
//!
//! The node is in memory, with the module kv, whose `get` is both a command and a query. A connection plays the node that
//! forwards calls, by sending a trace id with each one.

use crate::memory;

use memory::{ClientConnection, Host, done, get, linearizable_query, set};
use quorate_gateway::forwarded_calls::{FORWARDED_BYTES_MAX, HANDED_BACK};
use quorate_protocol::v2::{ClientMessage, KeyLifetime, Outcome, ServerMessage, TraceId};
use tokio::task::coop::unconstrained;

const VALUE_BYTES: usize = 200_000;
const CALLS: usize = 200;
/// A node may forward this many of the calls at a time.
const ALLOWED_CALLS: usize = FORWARDED_BYTES_MAX / VALUE_BYTES;

/// Returns a call with this number and payload.
type Call = fn(u64, Vec<u8>) -> ClientMessage;

fn command(number: u64, payload: Vec<u8>) -> ClientMessage {
    ClientMessage::KeyedCommand {
        correlation: number,
        key: u128::from(number).to_le_bytes(),
        lifetime: KeyLifetime::Hours,
        fingerprint: [0; 16],
        module: [0; 32],
        session: None,
        payload,
    }
}

/// Counts the calls that the leader has not handed back.
#[derive(Debug, Default)]
struct Kept {
    calls: usize,
    /// `core` refuses the others, because their entry has too many bytes of responses.
    ran: usize,
}

struct Link {
    connection: ClientConnection,
    last_number: u64,
}

impl Link {
    /// Returns a link to a new node, in which the key `large` has [`VALUE_BYTES`].
    async fn start() -> (Host, Self) {
        let (host, mut client) = Host::with_client().await;
        client.create().await;
        assert_eq!(client.call(1, set("large", &"x".repeat(VALUE_BYTES))).await, done());
        let connection = host.connect().await;
        (host, Self { connection, last_number: 0 })
    }

    /// Sends `count` calls at once, and waits for their outcomes.
    async fn forward(&mut self, call: Call, count: usize, payload: &[u8]) -> Kept {
        let trace = TraceId::new("test").unwrap();
        for _ in 0..count {
            self.last_number += 1;
            let frame = call(self.last_number, payload.to_vec()).encode().unwrap();
            // tokio would interrupt the burst, and a node in memory answers without taking any time.
            unconstrained(self.connection.send_frame(trace.encode(&frame).unwrap())).await;
        }
        let mut kept = Kept::default();
        for _ in 0..count {
            let ServerMessage::QueryResponse { outcome, .. } = self.connection.next().await else {
                panic!("not a response");
            };
            kept.calls += usize::from(outcome != HANDED_BACK);
            kept.ran += usize::from(matches!(outcome, Outcome::Success { .. }));
        }
        kept
    }
}

async fn assert_only_the_surplus_goes_back(call: Call) {
    let (_host, mut link) = Link::start().await;
    let expected = ALLOWED_CALLS..2 * ALLOWED_CALLS;

    // The leader learns the size during the first flood, and knows it before the second.
    let first = link.forward(call, CALLS, &get("large")).await;
    assert!(expected.contains(&first.ran), "{first:?}");
    let second = link.forward(call, CALLS, &get("large")).await;
    assert!(expected.contains(&second.calls), "{second:?}");

    assert_eq!(link.forward(call, ALLOWED_CALLS, &get("large")).await.calls, ALLOWED_CALLS);
}

#[tokio::test(start_paused = true)]
async fn surplus_of_large_queries_goes_back() {
    assert_only_the_surplus_goes_back(linearizable_query).await;
}

#[tokio::test(start_paused = true)]
async fn surplus_of_large_commands_goes_back() {
    assert_only_the_surplus_goes_back(command).await;
}

#[tokio::test(start_paused = true)]
async fn calls_with_small_answers_need_no_room() {
    let (_host, mut link) = Link::start().await;
    link.forward(linearizable_query, 1, &get("large")).await;
    assert_eq!(link.forward(command, CALLS, &set("small", "1")).await.calls, CALLS);
}
