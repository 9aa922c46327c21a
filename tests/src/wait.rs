//! Polls for a condition until a deadline, so that tests need no fixed sleeps.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::Instant;

/// Longest time to wait for a condition. Long enough for a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(90);

const INTERVAL: Duration = Duration::from_millis(20);

/// Calls `probe` every 20 ms until it returns a value.
///
/// # Errors
/// Returns an error with the text `why` after [`DEADLINE`].
pub async fn wait_for<T>(why: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        if let Some(found) = probe().await {
            return Ok(found);
        }
        tokio::time::sleep(INTERVAL).await;
    }
    bail!("not within {DEADLINE:?}: {why}")
}

/// Like [`wait_for`], for a condition. Panics after [`DEADLINE`].
pub async fn wait_until(why: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waited = wait_for(why, async || condition().await.then_some(())).await;
    waited.unwrap_or_else(|error| panic!("{error}"));
}
