//! Tests of calls and requests with the Rust types of a module.

use quorate_client::protocol::v2::{ClientMessage, Consistency, Outcome, ServerMessage};
use quorate_client::protocol::{LogIndex, RequestId};
use quorate_client::{CallError, ModuleFunctions, OutcomeOf, StaleQueries, TypedCallError};
use quorate_guest::prelude::*;

use crate::support::{TestNode, builder, connected};

/// An enum with the variants `Ok` and `Err`. The second has another enum inside.
type Order = Result<u32, Result<u32, u32>>;

#[derive(Debug, PartialEq, ModuleError)]
enum EchoError {
    #[error(code = 1, "{name} is busy")]
    Busy { name: String },
}

struct Echo;

#[module(name = "echo", request = Order, error = EchoError)]
impl Echo {
    #[command(unnamed)]
    fn write(_: &mut Context<Self>, number: u32) -> Result<u32> {
        Ok(number)
    }

    #[query(unnamed)]
    fn read(_: &ReadContext, number: u32) -> Result<u32> {
        Ok(number)
    }
}

async fn send_requests(node: &TestNode, payloads: &[&str]) {
    for (id, payload) in (1..).zip(payloads) {
        let payload = payload.as_bytes().to_vec();
        node.send(ServerMessage::ServerRequest { request: RequestId(id), created_at: 5, payload })
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn request_of_an_unknown_kind_is_skipped_and_acknowledged() {
    let (client, mut node, _nodes) = connected().await;
    let mut requests = client.requests().unwrap().typed::<Echo>();
    send_requests(&node, &[r#""Drain""#, r#"{"Prefetch":{"shard":7}}"#, r#"{"Ok":7}"#]).await;
    assert_eq!(requests.next().await.unwrap().unwrap().ack(), Ok(7));
    // Without this acknowledgement, the client leaves the silent node, and `receive` returns `None`.
    while node.receive().await.unwrap() != (ClientMessage::Acknowledge { up_to: RequestId(3) }) {}
}

#[tokio::test(start_paused = true)]
async fn unreadable_request_of_a_known_kind_reaches_the_program() {
    let (client, node, _nodes) = connected().await;
    let mut requests = client.requests().unwrap().typed::<Echo>();
    let payloads = [r#"{"Ok":"seven"}"#, r#"{"Err":"Drain"}"#, r#""Ok""#, "{"];
    send_requests(&node, &payloads).await;
    for payload in payloads {
        let error = requests.next().await.unwrap().unwrap_err();
        assert_eq!(error.raw.payload, payload.as_bytes());
        error.raw.ack();
    }
}

#[tokio::test(start_paused = true)]
async fn repeat_returns_the_typed_outcome_of_the_first_command() {
    let (client, node, _nodes) = connected().await;
    let hurried = client.with_call_timeout(std::time::Duration::from_millis(10));
    let Err(TypedCallError::Call(CallError::OutcomeUnknown { request_id })) =
        hurried.write(5).await
    else {
        panic!("the node has not answered");
    };
    tokio::spawn(node.serve());
    let applied = OutcomeOf(&client, request_id).write(5).await.unwrap();
    assert_eq!(applied.request_id, request_id);
    assert_eq!(applied.response, 5);
}

struct Auction;

#[module(name = "auction")]
impl Auction {
    #[command]
    #[expect(deprecated, reason = "`Client::close` has the same name")]
    fn close(_: &mut Context<Self>) -> Result<String> {
        Ok(String::new())
    }
}

#[tokio::test(start_paused = true)]
async fn command_named_close_is_sent_through_the_wrapper() {
    let (client, node, _nodes) = connected().await;
    // The node responds with the command that it has received.
    tokio::spawn(node.serve());
    assert_eq!(ModuleFunctions(&client).close().await.unwrap().response, "close");
    assert_eq!(ModuleFunctions(&client).write(5).await.unwrap().response, 5);
}

async fn answer_stale_query(node: &mut TestNode, outcome: Outcome) {
    let Some(ClientMessage::Query { correlation, consistency: Consistency::Stale, .. }) =
        node.receive().await
    else {
        panic!("expected a stale query");
    };
    node.send(ServerMessage::QueryResponse { correlation, applied_index: LogIndex(10), outcome })
        .await;
}

#[tokio::test(start_paused = true)]
async fn stale_query_has_a_typed_answer() {
    let (client, mut node, _nodes) = connected().await;
    let answering = answer_stale_query(&mut node, Outcome::Success { payload: b"7".to_vec() });
    let (answered, ()) = tokio::join!(StaleQueries(&client).read(7), answering);
    assert_eq!(answered.unwrap().answer, 7);
}

/// Returns the error that a query without a session gets from a busy module.
async fn busy_error(name: &str) -> TypedCallError {
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let query = tokio::spawn(StaleQueries(builder).read(7));
    let mut node = nodes.recv().await.unwrap();
    let payload = Error::from(EchoError::Busy { name: name.into() }).into_payload().into();
    answer_stale_query(&mut node, Outcome::ApplicationError { code: 1, payload }).await;
    query.await.unwrap().unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn named_error_displays_its_message_if_that_is_safe() {
    assert_eq!(busy_error("ann").await.to_string(), "ann is busy");
    assert!(!busy_error("\x1b[2J").await.to_string().contains('\x1b'));
}
