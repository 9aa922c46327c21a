//! The time limit of an attempt. A worker renews the lease of a job for as long as the attempt runs, so without a limit,
//! an attempt that hangs would keep its job and its slot for ever.

use std::time::Duration;

/// The limit unless the user sets one, or the job's lease is longer.
const DEFAULT_LIMIT: Duration = Duration::from_secs(600);

/// The error of an attempt that was stopped at this limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the attempt has exceeded its time limit of {0:?}")]
pub struct TimeLimitExceeded(Duration);

/// Runs the `work` of one attempt at a job with this `lease`. `chosen` is the limit that the user has set.
///
/// # Errors
/// If the limit passes. `work` is then dropped.
pub async fn within_time_limit<T>(
    chosen: Option<Duration>,
    lease: Duration,
    work: impl Future<Output = T>,
) -> Result<T, TimeLimitExceeded> {
    let limit = chosen.unwrap_or_else(|| DEFAULT_LIMIT.max(lease));
    tokio::time::timeout(limit, work).await.map_err(|_| TimeLimitExceeded(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempt_ends_at_the_chosen_limit_or_else_after_ten_minutes_or_a_longer_lease() {
        for (chosen, lease, expected) in [(None, 3, 600), (None, 3600, 3600), (Some(5), 60, 5)] {
            let chosen = chosen.map(Duration::from_secs);
            let hanging = std::future::pending::<()>();
            let ended = within_time_limit(chosen, Duration::from_secs(lease), hanging).await;
            assert_eq!(ended, Err(TimeLimitExceeded(Duration::from_secs(expected))));
        }
    }
}
