//! Records when each command of a load was acknowledged. The benchmark `upgrade` then looks at windows of time, to find
//! pauses.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::closed_loop::{Load, Record};

/// Time of each acknowledgement of a session.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(Vec<Instant>);

impl Record for Acknowledgements {
    fn add(&mut self, _latency: Duration) {
        self.0.push(Instant::now());
    }
}

/// The acknowledgements of all sessions in the order of time.
#[derive(Debug)]
pub(crate) struct Timeline(Vec<Instant>);

/// Acknowledgements in a window of time.
#[derive(Debug)]
pub(crate) struct Window {
    /// The longest time without an acknowledgement.
    pub(crate) longest_gap: Duration,
    pub(crate) per_second: f64,
}

impl Timeline {
    /// Waits for the end of all sessions, and merges their records.
    pub(crate) async fn of(mut load: Load<Acknowledgements>) -> Result<Self> {
        let mut all = Vec::new();
        while let Some(ended) = load.join_next().await {
            all.extend(ended??.0);
        }
        all.sort_unstable();
        Ok(Self(all))
    }

    pub(crate) fn window(&self, start: Instant, length: Duration) -> Window {
        let end = start + length;
        let first = self.0.partition_point(|at| *at < start);
        let after = self.0.partition_point(|at| *at < end);
        let in_window = &self.0[first..after];
        Window {
            longest_gap: longest_gap(start, in_window, end),
            per_second: in_window.len() as f64 / length.as_secs_f64(),
        }
    }
}

/// The gaps before the first acknowledgement and after the last one count too.
fn longest_gap(start: Instant, acknowledgements: &[Instant], end: Instant) -> Duration {
    let mut longest = Duration::ZERO;
    let mut previous = start;
    for at in acknowledgements {
        longest = longest.max(*at - previous);
        previous = *at;
    }
    longest.max(end - previous)
}
