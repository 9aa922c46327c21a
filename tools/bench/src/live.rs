//! `live`: measures live queries on one follower: the time from the response to a command until the new answers arrive,
//! and the memory of a subscription.
//!
//! Each key of the module kv has ten subscriptions. A node would run equal queries only once, so
//! these ten are scans with different limits, and the node must run each one. The value of a key is
//! the number of its writes. A stream may skip a value, and that write then counts as arrived with
//! the next answer.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::ArgPredicate;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_tests::events::Events;
use quorate_tests::{Cluster, Settings};
use serde_json::{Map, Value, json};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::cluster;
use crate::http::{HttpConnection, Idempotency, KvRoutes};
use crate::loops::Caller as _;

mod visitors;

const SUBSCRIPTIONS_PER_KEY: usize = 10;
/// Connections that write. Each key has only one writer, so its writes are in order.
const WRITERS: usize = 25;
/// Streams that are being opened at one time.
const OPENING_MAX: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Numbers of live queries
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    subscriptions: Vec<usize>,
    /// Numbers of queries in each stream
    #[arg(long, value_delimiter = ',', default_value = "1,10")]
    per_stream: Vec<usize>,
    /// Instead, let so many visitors watch the same query
    #[arg(long, num_args = 0..=1, default_missing_value = "10000")]
    visitors: Option<usize>,
    /// Writes per second; 100 with --visitors
    #[arg(
        long,
        default_value = "500",
        default_value_if("visitors", ArgPredicate::IsPresent, "100")
    )]
    writes: usize,
    /// Length of each measurement
    #[arg(long, default_value_t = 10)]
    seconds: usize,
}

/// A write that is to be sent.
struct PlannedWrite {
    key: usize,
    value: usize,
    due: Instant,
}

/// The response to a write.
struct Response {
    key: usize,
    at: Instant,
}

/// An answer of a live query.
struct Answer {
    subscription: usize,
    value: usize,
    at: Instant,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    if let Some(visitors) = arguments.visitors {
        return Box::pin(visitors::run(binary, visitors, arguments)).await;
    }
    println!(
        "subscriptions  per stream  writes/s  runs/s  p50 ms  p99 ms  max ms  KiB each  CPU of the node"
    );
    for &subscriptions in &arguments.subscriptions {
        for &per_stream in &arguments.per_stream {
            ensure!(
                subscriptions >= SUBSCRIPTIONS_PER_KEY && per_stream > 0,
                "too few subscriptions"
            );
            let tables = format!(
                "[http]\nstreams-max = {subscriptions}\nlive-queries-max = {subscriptions}"
            );
            let settings = Settings { http: true, tables, ..cluster::settings(binary)? };
            let cluster = Cluster::start_with(settings).await?;
            Box::pin(measure(
                cluster,
                subscriptions / SUBSCRIPTIONS_PER_KEY,
                per_stream,
                arguments,
            ))
            .await?;
        }
    }
    Ok(())
}

/// Subscribes at a follower, writes at the leader at a fixed rate, and prints a row of results.
async fn measure(
    mut cluster: Cluster,
    keys: usize,
    per_stream: usize,
    arguments: &Arguments,
) -> Result<()> {
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.follower().await?;
    let leader_address = cluster.http_address(leader);
    let address = cluster.http_address(follower);
    let subscriptions = keys * SUBSCRIPTIONS_PER_KEY;

    // The first query of a node creates threads and instances, which must not count as the memory of subscriptions.
    drop(subscribe(address, &[0], keys).await?);
    let idle = cluster.usage(follower)?;
    let numbers: Vec<usize> = (0..subscriptions).collect();
    let opening = numbers.chunks(per_stream).map(|numbers| subscribe(address, numbers, keys));
    let streams: Vec<_> =
        futures::stream::iter(opening).buffer_unordered(OPENING_MAX).try_collect().await?;
    let subscribed = cluster.usage(follower)?;
    let query_runs = async || {
        Ok::<_, anyhow::Error>(
            cluster.metrics(follower).await?.get("quorate_live_query_runs_total"),
        )
    };
    let runs_before = query_runs().await?;

    let total = arguments.writes * arguments.seconds;
    let (done, is_done) = watch::channel(false);
    let readers: Vec<_> =
        streams.into_iter().map(|events| tokio::spawn(read(events, is_done.clone()))).collect();
    let began = Instant::now();
    let responses = write_all(leader_address, keys, began, arguments).await?;
    let seconds = began.elapsed().as_secs_f64();
    let busy = cluster.usage(follower)?.cpu - subscribed.cpu;
    let runs = query_runs().await? - runs_before;
    // Give the last answers time to arrive.
    tokio::time::sleep(Duration::from_secs(3)).await;
    done.send_replace(true);

    let mut delays = delays_of(try_join_all(readers).await?, &responses)?;
    let expected = total * SUBSCRIPTIONS_PER_KEY;
    ensure!(
        delays.len() == expected && total > 0,
        "{} of {expected} changes have arrived",
        delays.len()
    );
    delays.sort_unstable();
    let [p50, p99, max] =
        [50, 99, 100].map(|percent| delays[(expected - 1) * percent / 100].as_secs_f64() * 1e3);
    let kib = subscribed.resident_bytes.saturating_sub(idle.resident_bytes) as f64
        / 1024.0
        / subscriptions as f64;
    println!(
        "{subscriptions:13}  {per_stream:10}  {:8.0}  {:6.0}  {p50:6.1}  {p99:6.1}  {max:6.1}  {kib:8.1}  {:13.0} %",
        total as f64 / seconds,
        runs as f64 / seconds,
        busy.as_secs_f64() / seconds * 100.0,
    );
    Ok(())
}

/// Writes at a fixed rate from `began` on, and returns the times of the responses. In the result, `[key][n]` belongs to
/// the write that has set the key to n + 1.
async fn write_all(
    leader_address: SocketAddr,
    keys: usize,
    began: Instant,
    arguments: &Arguments,
) -> Result<Vec<Vec<Instant>>> {
    let total = arguments.writes * arguments.seconds;
    let due =
        |write: usize| began + Duration::from_secs_f64(write as f64 / arguments.writes as f64);
    // Write number n goes to the key `n % keys`, and sets it to the number of its writes so far.
    let plan = |n: usize| PlannedWrite { key: n % keys, value: n / keys + 1, due: due(n) };
    let writers = (0..WRITERS).map(|writer| {
        let own = (0..total).filter(|n| n % keys % WRITERS == writer);
        tokio::spawn(write(leader_address, own.map(plan).collect()))
    });
    let mut responses = vec![Vec::new(); keys];
    for written in try_join_all(writers).await? {
        for Response { key, at } in written? {
            responses[key].push(at);
        }
    }
    Ok(responses)
}

/// Returns the time from each response until its write has reached a subscription, for all subscriptions of its key.
/// `responses` is the result of [`write_all`].
fn delays_of(
    answers_by_stream: Vec<Result<Vec<Answer>>>,
    responses: &[Vec<Instant>],
) -> Result<Vec<Duration>> {
    let keys = responses.len();
    let mut delays = Vec::new();
    // The last value that each subscription has delivered.
    let mut newest = vec![0; keys * SUBSCRIPTIONS_PER_KEY];
    for answers in answers_by_stream {
        for Answer { subscription, value, at } in answers? {
            // An answer delivers all writes to its key since the last answer.
            let covered = &responses[subscription % keys][newest[subscription]..value];
            delays.extend(covered.iter().map(|response| at.saturating_duration_since(*response)));
            newest[subscription] = value;
        }
    }
    Ok(delays)
}

fn key(number: usize) -> String {
    format!("key-{number:07}")
}

/// Opens a stream with these subscriptions, and takes its first event. Subscription n watches the key `n % keys`.
async fn subscribe(
    address: SocketAddr,
    numbers: &[usize],
    keys: usize,
) -> Result<Events<TcpStream>> {
    let query = |number: &usize| {
        let start = key(number % keys);
        // The range from `start` to `start/` has only one key, so any limit gives the same answer. The limits differ,
        // so that the subscriptions of a key cannot share a run.
        let limit = 2 + number / keys;
        (
            number.to_string(),
            json!({"range": {"end": format!("{start}/"), "start": start, "limit": limit}}),
        )
    };
    let body = Value::Object(numbers.iter().map(query).collect::<Map<_, _>>()).to_string();
    let mut events =
        Events::open(TcpStream::connect(address).await?, "/v1/live", "", &body).await?;
    ensure!(events.status == 200, "a stream was refused: {}", events.problem().await?);
    events.next().await?;
    Ok(events)
}

/// Collects the answers of a stream until `is_done` changes.
async fn read(
    mut events: Events<TcpStream>,
    mut is_done: watch::Receiver<bool>,
) -> Result<Vec<Answer>> {
    let mut answers = Vec::new();
    let mut done = std::pin::pin!(is_done.changed());
    loop {
        let event = tokio::select! {
            event = events.next_or_comment() => event?.context("a stream has ended")?,
            _ = &mut done => return Ok(answers),
        };
        ensure!(event.kind != "end", "a stream has ended: {}", event.data);
        for (name, answer) in event.data.as_object().into_iter().flatten() {
            let value = answer["answer"]["range"]["entries"][0]["value"].as_str();
            let value = value.with_context(|| format!("no value in {answer}"))?;
            answers.push(Answer {
                subscription: name.parse()?,
                value: value.parse()?,
                at: Instant::now(),
            });
        }
    }
}

/// Sends each write when it is due, but not before the response to the last one.
async fn write(address: SocketAddr, writes: Vec<PlannedWrite>) -> Result<Vec<Response>> {
    let mut responses = Vec::with_capacity(writes.len());
    let mut connection = HttpConnection::<KvRoutes>::connect(&address.to_string()).await?;
    for planned in writes {
        sleep_until(planned.due).await;
        let body = json!({"key": key(planned.key), "value": planned.value.to_string()});
        connection.post("/v1/call/set", &body.to_string(), Idempotency::NewKey).await?;
        responses.push(Response { key: planned.key, at: Instant::now() });
    }
    Ok(responses)
}
