//! The block with `OutcomeOf`.

use quorate_tests::{DEADLINE, wait_until};

use super::{CALL_TIMEOUT, LossyCounter, TOTAL};

// The page's block begins here.
use quorate_client::{AppliedCommand, CallError, Client, OutcomeOf, TypedCallError};
use quorate_module_counter::CounterCalls;

async fn add(client: &Client) -> Result<AppliedCommand<u64>, TypedCallError> {
    match client.add(5).await {
        // The command was sent and may still take effect. A new call would be a second command.
        Err(TypedCallError::Call(CallError::OutcomeUnknown { request_id })) => {
            OutcomeOf(client, request_id).add(5).await
        }
        // The command did not take effect, and never will.
        Err(TypedCallError::Call(CallError::NotApplied { .. })) => client.add(5).await,
        other => other,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_the_outcome_adds_once() {
    let counter = LossyCounter::over_zeromq().await;
    let client = counter.connect().await;
    let lose_until_the_call_has_failed = async {
        wait_until("a response is lost", async || counter.has_lost_a_response()).await;
        tokio::time::sleep(CALL_TIMEOUT).await;
        counter.end_loss();
    };
    let (result, ()) = tokio::join!(add(&client), lose_until_the_call_has_failed);

    let applied = match result {
        // On a busy machine, the block's second wait can end too. The page says to ask again.
        Err(TypedCallError::Call(CallError::OutcomeUnknown { request_id })) => {
            OutcomeOf(&client.with_call_timeout(DEADLINE), request_id).add(5).await
        }
        other => other,
    };
    assert_eq!(applied.unwrap().response, TOTAL);
    counter.check_total().await;
}
