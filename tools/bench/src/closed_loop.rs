//! Generates load for the benchmarks in closed loops: a fixed number of requests is in flight, and each response starts
//! the next request.
//!
//! [`start`] opens the connections, a [`Phase`] says when to measure and when to stop, and [`total`] collects the
//! latencies. In this file, one connection pipelines its requests. `loops.rs` is a second generator, for comparisons
//! with other systems, in which each loop waits for its response.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::task::JoinSet;

use crate::requests::{Request, key, random_keys};

pub(crate) const WARM_UP: Duration = Duration::from_secs(1);

/// A client connection.
pub(crate) trait Connection: Sized + Send + 'static {
    /// Connects to a server, and creates a session if the system has sessions.
    fn open(address: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Queues a request. The numbers of a connection are 1, 2, 3, ...
    fn send(&mut self, number: u64, request: Request) -> Result<()>;

    /// Sends queued requests, and returns the number of the next successful request. Fails if a
    /// request failed.
    fn response(&mut self) -> impl Future<Output = Result<u64>> + Send;
}

/// Returns requests that set `keys` keys in a fixed pseudo-random order, endlessly.
pub(crate) fn random_sets(seed: usize, keys: u64) -> impl Iterator<Item = Request> + Send {
    random_keys(seed, keys).map(Request::Set)
}

/// Says whether a load is warming up, being measured, or ending. All its connections share it.
#[derive(Debug, Default)]
pub(crate) struct Phase {
    state: AtomicU8,
}

impl Phase {
    // The warm-up is 0.
    const MEASURE: u8 = 1;
    const END: u8 = 2;

    /// Waits for the warm-up and the measurement. Returns the measured seconds.
    pub(crate) async fn run(&self, warm_up: Duration, measure: Duration) -> f64 {
        tokio::time::sleep(warm_up).await;
        let started = Instant::now();
        self.measure();
        tokio::time::sleep(measure).await;
        self.end();
        started.elapsed().as_secs_f64()
    }

    /// Ends the warm-up. From now on, latencies are recorded.
    pub(crate) fn measure(&self) {
        self.state.store(Self::MEASURE, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.state.store(Self::END, Ordering::Relaxed);
    }

    pub(crate) fn is_measuring(&self) -> bool {
        self.state.load(Ordering::Relaxed) == Self::MEASURE
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.load(Ordering::Relaxed) == Self::END
    }
}

/// Receives the latency of each request.
pub(crate) trait Record: Default + Send + 'static {
    fn add(&mut self, latency: Duration);
}

/// Latencies in microseconds.
#[derive(Debug, Default, Clone)]
pub(crate) struct Latencies(pub(crate) Vec<u32>);

impl Record for Latencies {
    fn add(&mut self, latency: Duration) {
        self.0.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    }
}

impl Latencies {
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn count(&self) -> f64 {
        self.0.len() as f64
    }

    /// Returns the median, the 99th percentile and the maximum.
    pub(crate) fn quantiles(&self) -> [u32; 3] {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        let last = sorted.len().saturating_sub(1);
        [last / 2, last * 99 / 100, last].map(|position| sorted.get(position).copied().unwrap_or(0))
    }
}

/// Connections that make the load, and their records.
pub(crate) type Load<R> = JoinSet<Result<R>>;

/// Waits for the end of all connections, and adds up their latencies.
pub(crate) async fn total(mut load: Load<Latencies>) -> Result<Latencies> {
    let mut all = Latencies::default();
    while let Some(ended) = load.join_next().await {
        all.extend(ended??);
    }
    Ok(all)
}

/// Sets each key once, with 64 requests in flight for each of `connections`.
pub(crate) async fn set_each<C: Connection>(
    address: &str,
    keys: Range<u64>,
    connections: usize,
) -> Result<()> {
    let in_flight = 64 * connections;
    // The connections take the keys in turn.
    let sets = |connection| {
        keys.clone().skip(connection).step_by(connections).map(|number| Request::Set(key(number)))
    };
    let load = start::<C, _, _>(address, in_flight, connections, &Arc::default(), sets).await?;
    total(load).await.map(drop)
}

/// Opens up to `connections` connections. Keeps `in_flight` requests in flight over all of them until
/// `phase` ends. `requests` returns the requests of the connection with this number.
pub(crate) async fn start<C: Connection, R: Record, I>(
    address: &str,
    in_flight: usize,
    connections: usize,
    phase: &Arc<Phase>,
    requests: impl Fn(usize) -> I,
) -> Result<Load<R>>
where
    I: Iterator<Item = Request> + Send + 'static,
{
    let connections = connections.min(in_flight);
    // A busy server is slow to accept connections, so the load begins after the last one.
    let mut opened = Vec::new();
    for _ in 0..connections {
        opened.push(C::open(address).await?);
    }
    let mut load = JoinSet::new();
    for (n, connection) in opened.into_iter().enumerate() {
        // The first connections get the remainder.
        let window = in_flight / connections + usize::from(n < in_flight % connections);
        load.spawn(run(connection, window, requests(n), Arc::clone(phase)));
    }
    Ok(load)
}

/// Keeps `window` requests in flight until `phase` or the requests end. Waits for the last responses,
/// so that they do not slow down the next measurement.
async fn run<C: Connection, R: Record>(
    mut connection: C,
    window: usize,
    requests: impl Iterator<Item = Request> + Send,
    phase: Arc<Phase>,
) -> Result<R> {
    let mut record = R::default();
    let mut requests = (1..).zip(requests);
    let mut sent = HashMap::new();
    loop {
        while sent.len() < window
            && !phase.has_ended()
            && let Some((number, request)) = requests.next()
        {
            connection.send(number, request)?;
            sent.insert(number, Instant::now());
        }
        if sent.is_empty() {
            return Ok(record);
        }
        let number = connection.response().await?;
        let sent_at = sent.remove(&number).context("a response without a request")?;
        if phase.is_measuring() {
            record.add(sent_at.elapsed());
        }
    }
}
