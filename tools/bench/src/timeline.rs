//! Records when each command of a load was acknowledged. The benchmarks `deploy` and `upgrade` then look at windows of
//! time, to find pauses.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::closed_loop::{Latencies, Load, Record};

/// Time and latency of each acknowledgement of a session.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(Vec<(Instant, Duration)>);

impl Record for Acknowledgements {
    fn add(&mut self, latency: Duration) {
        self.0.push((Instant::now(), latency));
    }
}

/// The acknowledgements of all sessions in the order of time.
#[derive(Debug)]
pub(crate) struct Timeline(Vec<(Instant, Duration)>);

/// Acknowledgements in a window of time.
#[derive(Debug)]
pub(crate) struct Window {
    /// The longest time without an acknowledgement.
    pub(crate) longest_gap: Duration,
    pub(crate) per_second: f64,
    pub(crate) latencies: Latencies,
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
        let first = self.0.partition_point(|(at, _)| *at < start);
        let after = self.0.partition_point(|(at, _)| *at < end);
        let (mut longest_gap, mut last, mut latencies) =
            (Duration::ZERO, start, Latencies::default());
        for (at, latency) in &self.0[first..after] {
            longest_gap = longest_gap.max(*at - last);
            last = *at;
            latencies.add(*latency);
        }
        Window {
            longest_gap: longest_gap.max(end - last),
            per_second: (after - first) as f64 / length.as_secs_f64(),
            latencies,
        }
    }
}
