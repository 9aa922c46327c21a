//! Measures a consumer of a feed: how fast it catches up, and how soon it gets a new event.
//!
//! A system takes part by implementing [`Producer`]. The program in `peers/` shares this file.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const EVENT_BYTES: usize = 128;
/// Number of single events whose delay is measured.
const SAMPLES: u64 = 2000;
/// Time between two of them, in which the consumer begins to wait again.
const PAUSE: Duration = Duration::from_millis(5);

/// Appends events of [`EVENT_BYTES`], which have the numbers 1, 2, 3 and so on.
pub(crate) trait Producer {
    type Consumer: Consumer;

    /// Appends this many events, and returns once they are stored.
    async fn append(&mut self, count: u64) -> Result<()>;

    /// Opens a connection of its own, which begins with the first event.
    async fn consumer(&self) -> Result<Self::Consumer>;
}

pub(crate) trait Consumer {
    /// Waits for the next event, and returns its number.
    async fn next_number(&mut self) -> Result<u64>;
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FeedResult {
    pub(crate) events_per_second: f64,
    /// The time from sending a command until the consumer has its event.
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

/// Stores a backlog of events, lets a new consumer read it, and then appends single events.
pub(crate) async fn measure(mut producer: impl Producer, backlog: u64) -> Result<FeedResult> {
    producer.append(backlog).await?;
    let started = Instant::now();
    let mut consumer = producer.consumer().await?;
    for number in 1..=backlog {
        receive(&mut consumer, number).await?;
    }
    let events_per_second = backlog as f64 / started.elapsed().as_secs_f64();

    let mut delays = Vec::new();
    for number in backlog + 1..=backlog + SAMPLES {
        let send = async {
            sleep(PAUSE).await;
            let sent = Instant::now();
            producer.append(1).await.map(|()| sent)
        };
        let (sent, received) =
            futures::future::try_join(send, receive(&mut consumer, number)).await?;
        delays.push(received - sent);
    }
    delays.sort_unstable();
    let milliseconds = |percent: usize| 1000.0 * delays[delays.len() * percent / 100].as_secs_f64();
    Ok(FeedResult { events_per_second, p50_ms: milliseconds(50), p99_ms: milliseconds(99) })
}

/// Returns the time at which the next event has arrived. Fails unless it has this number.
async fn receive(consumer: &mut impl Consumer, expected: u64) -> Result<Instant> {
    let number = consumer.next_number().await?;
    ensure!(number == expected, "the event {number} came in place of {expected}");
    Ok(Instant::now())
}
