//! `live --visitors`: measures how fast a change reaches many visitors, who have not signed in, and who all watch the
//! same live query.
//!
//! The visitors are connected to one follower of a secure cluster with the test module till. A client increments a
//! counter at the leader, at a fixed rate, with the command `c`. The query `l` returns that counter, padded to a
//! realistic size. A delay is the time from the response to a write until a visitor has an answer that includes this
//! write.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_tests::events::Events;
use quorate_tests::till::public_till;
use quorate_tests::{Cluster, Settings};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

use super::{Arguments, OPENING_MAX};
use crate::cluster;

const ANSWER_BYTES: usize = 1024;

/// A value of the counter, and the time at which a response or an answer has brought it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    value: usize,
    at: Instant,
}

pub(super) async fn run(
    binary: Option<&Path>,
    visitors: usize,
    arguments: &Arguments,
) -> Result<()> {
    let total = arguments.writes * arguments.seconds;
    ensure!(visitors > 0 && total > 0, "there is nothing to measure");
    let directory = tempfile::tempdir()?;
    let module = directory.path().join("till.wasm");
    fs::write(&module, public_till(ANSWER_BYTES))?;
    let mut cluster = Cluster::start_with(Settings {
        module: module.display().to_string(),
        secure: true,
        http: true,
        // `streams-max` is low, so that streams of other clients do not take a share of the file descriptors.
        tables: format!(
            "[http]\nvisitors = true\nvisitor-streams-max = {visitors}\nstreams-max = 16"
        ),
        ..cluster::settings(binary)?
    })
    .await?;
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.follower().await?;
    // `billing` is the client for which a secure test cluster has a token.
    let token = fs::read_to_string(cluster.keys().join("billing/token"))?;
    let authorization = format!("Authorization: Bearer {}\r\n", token.trim());
    let address = cluster.http_address(follower);
    let cluster = &cluster;

    // Open a stream for each visitor, and take its first answer.
    let open = async |_| {
        let mut events =
            Events::open(TcpStream::connect(address).await?, "/v1/live/l", "", "").await?;
        ensure!(events.status == 200, "a stream was refused: {}", events.problem().await?);
        events.next().await?;
        Ok(events)
    };
    let opening = futures::stream::iter((0..visitors).map(&open));
    let streams: Vec<_> = opening.buffer_unordered(OPENING_MAX).try_collect().await?;
    let readers: Vec<_> =
        streams.into_iter().map(|events| tokio::spawn(read(events, total))).collect();

    // Send each write at its time, without waiting for earlier responses.
    let before = cluster.usage(follower)?;
    let began = Instant::now();
    let write = async |number: usize| {
        sleep_until(began + Duration::from_secs_f64(number as f64 / arguments.writes as f64)).await;
        let (status, body) = cluster.post(leader, "/v1/call/c", &authorization, "").await?;
        ensure!(status == 200, "a write has failed: {body}");
        Ok(Seen { value: body.trim().parse::<usize>()?, at: Instant::now() })
    };
    let mut responses = try_join_all((0..total).map(&write)).await?;
    // Sorted, `responses[n]` belongs to the write that has set the counter to n + 1.
    responses.sort_unstable();
    let seconds = began.elapsed().as_secs_f64();
    let cpu_seconds = (cluster.usage(follower)?.cpu - before.cpu).as_secs_f64();

    // Compute a delay for each visitor and each write.
    let mut delays_us = Vec::with_capacity(visitors * total);
    let mut events = 0;
    for answers in try_join_all(readers).await? {
        let mut newest = 0;
        for answer in answers? {
            // A stream may skip values. An answer then delivers all writes since the last answer.
            for response in &responses[newest..answer.value] {
                let delay = answer.at.saturating_duration_since(response.at);
                delays_us.push(delay.as_micros() as u32);
            }
            newest = answer.value;
            events += 1;
        }
    }

    delays_us.sort_unstable();
    let [p50, p99, max] = [50, 99, 100]
        .map(|percent| f64::from(delays_us[(delays_us.len() - 1) * percent / 100]) / 1e3);
    println!("visitors  writes/s  events/s  p50 ms  p99 ms  max ms  CPU of the node");
    println!(
        "{visitors:8}  {:8.0}  {:8.0}  {p50:6.1}  {p99:6.1}  {max:6.1}  {:13.0} %",
        total as f64 / seconds,
        f64::from(events) / seconds,
        cpu_seconds / seconds * 100.0,
    );
    Ok(())
}

/// Reads one visitor's answers until the counter has reached `last`.
async fn read(mut events: Events<TcpStream>, last: usize) -> Result<Vec<Seen>> {
    let mut seen = Vec::new();
    loop {
        let event = events.next().await?;
        // The answer is an array whose only element is the counter.
        let value =
            event.data[0].as_u64().with_context(|| format!("no value in {event:?}"))? as usize;
        seen.push(Seen { value, at: Instant::now() });
        if value == last {
            return Ok(seen);
        }
    }
}
