//! Polls for a condition until a deadline, so that tests need no fixed sleeps.

use anyhow::Result;
use quorate_cluster::processes::Wait;

/// Calls `probe` every 20 ms until it returns a value.
///
/// # Errors
/// Returns an error with the text `why` after [`crate::DEADLINE`].
pub async fn wait_for<T>(why: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let wait = Wait::until(why);
    loop {
        if let Some(found) = probe().await {
            return Ok(found);
        }
        wait.pause().await?;
    }
}

/// Like [`wait_for`], for a condition. Panics after [`crate::DEADLINE`].
pub async fn wait_until(why: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waited = wait_for(why, async || condition().await.then_some(())).await;
    waited.unwrap_or_else(|error| panic!("{error}"));
}
