//! Tests commands with an idempotency key.

use std::time::Duration;

use quorate_client::keyed::{KeyedCommand, known_module};
use quorate_client::protocol::LogIndex;
use quorate_client::protocol::v2::{ClientMessage, Outcome, ServerMessage, SessionCloseReason};
use quorate_client::{CallError, CallRejection, Idempotent, NotAppliedReason, PartitionedClient};

use crate::support::{TestNode, builder, connected};

/// The parts of a command that the cluster compares.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    key: [u8; 16],
    fingerprint: [u8; 16],
}

struct Received {
    correlation: u64,
    identity: Identity,
    module: [u8; 32],
}

impl TestNode {
    async fn answer(&self, correlation: u64, index: u64, outcome: Outcome) {
        let applied_index = LogIndex(index);
        self.send(ServerMessage::QueryResponse { correlation, applied_index, outcome }).await;
    }

    /// Returns the next command. Until then, describes a module whose hash consists of the byte `module`.
    async fn keyed_command(&mut self, module: u8) -> Received {
        loop {
            match self.receive().await.unwrap() {
                ClientMessage::Query { correlation, .. } => {
                    let payload = format!(r#"{{"module":{:?}}}"#, [module; 32]).into_bytes();
                    self.answer(correlation, 1, Outcome::Success { payload }).await;
                }
                ClientMessage::KeyedCommand {
                    correlation,
                    key,
                    fingerprint,
                    module,
                    session,
                    ..
                } => {
                    assert_eq!(session, None, "the command must not take a lock of this session");
                    return Received {
                        correlation,
                        identity: Identity { key, fingerprint },
                        module,
                    };
                }
                _ => {}
            }
        }
    }
}

fn success() -> Outcome {
    Outcome::Success { payload: b"done".to_vec() }
}

#[tokio::test(start_paused = true)]
async fn command_keeps_its_identity_in_another_session() {
    let (client, mut node, _nodes) = connected().await;
    let (result, first) = tokio::join!(Idempotent(&client, "order-7").call_bytes(vec![5]), async {
        let received = node.keyed_command(1).await;
        let reason = SessionCloseReason::ClosedByModule;
        node.send(ServerMessage::SessionClosed { reason, leader: None }).await;
        received
    });
    let error = result.unwrap_err();
    assert!(error.is_outcome_unknown() && error.to_string().contains("order-7"), "{error}");

    let (client, mut node, _nodes) = connected().await;
    let (result, ()) = tokio::join!(Idempotent(&client, "order-7").call_bytes(vec![5]), async {
        let repeat = node.keyed_command(1).await;
        assert_eq!(repeat.identity, first.identity);
        node.answer(repeat.correlation, 9, success()).await;
    });
    let applied = result.unwrap();
    assert_eq!((applied.commit_index, applied.response), (LogIndex(9), b"done".to_vec()));
}

#[tokio::test(start_paused = true)]
async fn command_is_repeated_over_a_new_connection_and_for_a_new_module() {
    let (client, mut node, mut nodes) = connected().await;
    let (result, _node) = tokio::join!(Idempotent(&client, "a").call_bytes(vec![5]), async {
        let lost = node.keyed_command(1).await;
        drop(node);
        let mut node = nodes.recv().await.unwrap();
        node.grant().await;
        let outdated = node.keyed_command(2).await;
        node.answer(outdated.correlation, 0, Outcome::Overloaded { retry_after_ms: 0 }).await;
        let last = node.keyed_command(2).await;
        assert_eq!((lost.module, last.module), ([1; 32], [2; 32]));
        assert_eq!([&outdated.identity, &last.identity], [&lost.identity; 2]);
        node.answer(last.correlation, 9, success()).await;
        node
    });
    assert_eq!(result.unwrap().response, b"done");
}

#[tokio::test(start_paused = true)]
async fn payload_for_one_module_is_not_sent_to_the_next() {
    let (client, mut node, _nodes) = connected().await;
    let command = KeyedCommand::new("a", b"5", vec![5], None).unwrap();
    let refuse = async {
        let outdated = node.keyed_command(2).await;
        assert_eq!(outdated.module, [1; 32]);
        node.answer(outdated.correlation, 0, Outcome::Overloaded { retry_after_ms: 0 }).await;
        node.keyed_command(2).await
    };
    tokio::select! {
        sent = command.send_to_module(&client, [1; 32]) => assert!(sent.unwrap().is_none()),
        again = refuse => panic!("the payload was sent to the module {:?}", again.module),
    }
    assert_eq!(known_module(&client).await.unwrap(), [2; 32]);
}

#[tokio::test(start_paused = true)]
async fn only_the_cluster_can_say_that_a_command_was_not_applied() {
    let (client, mut node, _nodes) = connected().await;
    let client = client.with_call_timeout(Duration::from_millis(10));
    let mut error_after = async |outcome| {
        let (result, ()) = tokio::join!(Idempotent(&client, "a").call_bytes(vec![5]), async {
            let received = node.keyed_command(1).await;
            node.answer(received.correlation, 0, outcome).await;
        });
        result.unwrap_err()
    };
    let used = error_after(Outcome::Conflict).await;
    assert!(matches!(used, CallError::Rejected { rejection: CallRejection::KeyUsed, .. }));
    assert_eq!(error_after(Outcome::Evicted).await, CallError::ResponseNotKept);
    // An earlier process may have run the command.
    for refusal in [Outcome::Forbidden, Outcome::Migrating] {
        assert!(matches!(error_after(refusal).await, CallError::KeyedOutcomeUnknown { .. }));
    }

    let reason = NotAppliedReason::InvalidKey;
    let without_key = Idempotent(&client, "").call_bytes(vec![5]).await;
    assert_eq!(without_key, Err(CallError::NotApplied { reason }));
}

#[tokio::test(start_paused = true)]
async fn growing_client_repeats_the_command_in_its_next_session() {
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let client = PartitionedClient::growing([builder]).unwrap();
    let (result, _node) =
        tokio::join!(Idempotent(&client, "a").call_bytes("ann", vec![5]), async {
            let mut node = nodes.recv().await.unwrap();
            node.grant().await;
            let lost = node.keyed_command(1).await;
            let reason = SessionCloseReason::Expired;
            node.send(ServerMessage::SessionClosed { reason, leader: None }).await;

            let mut node = nodes.recv().await.unwrap();
            node.grant().await;
            let repeat = node.keyed_command(1).await;
            assert_eq!(repeat.identity, lost.identity);
            node.answer(repeat.correlation, 9, success()).await;
            node
        });
    assert_eq!(result.unwrap().response, b"done");
}
