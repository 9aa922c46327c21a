//! The block with `Idempotent`.

use super::LossyCounter;

// The page's block begins here.
use quorate_client::{CallError, Client, Idempotent, TypedCallError};
use quorate_module_counter::CounterCalls;

/// Returns `None` if the caller must try again later, with the same order.
async fn count(client: &Client, order: u64) -> Result<Option<u64>, TypedCallError> {
    match Idempotent(client, &format!("order-{order}")).add(5).await {
        Ok(applied) => Ok(Some(applied.response)),
        Err(TypedCallError::Call(CallError::KeyedOutcomeUnknown { .. })) => Ok(None),
        Err(error) => Err(error),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeat_in_a_new_session_adds_once() {
    let counter = LossyCounter::over_zeromq().await;
    counter.check_repeat(async || count(&counter.connect().await, 7).await.unwrap()).await;
}
