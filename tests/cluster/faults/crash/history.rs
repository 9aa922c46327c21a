//! Has Porcupine judge what the clients of real nodes have seen, while leaders were killed and paused. Also shows that
//! this judge can fail a history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use quorate_client::Client;
use quorate_tests::judge::{self, Call, Effect};
use quorate_tests::{Cluster, wait_until};

use super::load::{client, cluster};

const CLIENTS: u64 = 4;
/// The number of leaders that are killed, and of those that are paused.
const ROUNDS: u32 = 3;
/// The clients make this many calls between two faults.
const CALLS_BETWEEN_FAULTS: i64 = 100;

/// Shared by all clients.
#[derive(Default)]
struct Recording {
    /// Counts the start and the end of each call.
    clock: AtomicI64,
    is_stopped: AtomicBool,
}

impl Recording {
    fn tick(&self) -> i64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    async fn wait_for_calls(&self) {
        let target = self.clock.load(Ordering::SeqCst) + 2 * CALLS_BETWEEN_FAULTS;
        wait_until("calls are answered", async || self.clock.load(Ordering::SeqCst) >= target)
            .await;
    }
}

/// Adds `amount` to the counter and reads it in turn, until the recording stops.
async fn add_and_read(client: Client, amount: u64, recording: Arc<Recording>) -> Vec<Call> {
    let mut calls = Vec::new();
    for effect in [Effect::Add(amount), Effect::Read].into_iter().cycle() {
        if recording.is_stopped.load(Ordering::Relaxed) {
            break;
        }
        let invoked = recording.tick();
        let answer = match effect {
            Effect::Read => client.query_bytes(b"null".to_vec()).await.unwrap().answer,
            _ => client.call_bytes(format!(r#"{{"add":{amount}}}"#).into()).await.unwrap().response,
        };
        let returned = Some(recording.tick());
        let answer = Some(String::from_utf8(answer).unwrap().parse().unwrap());
        calls.push(Call { object: "counter".to_owned(), effect, invoked, returned, answer });
    }
    calls
}

/// Returns the calls in the order of their start.
async fn record_history(cluster: &mut Cluster) -> Vec<Call> {
    let recording = Arc::new(Recording::default());
    let mut clients = Vec::new();
    for amount in 1..=CLIENTS {
        let client = client(cluster).await;
        clients.push(tokio::spawn(add_and_read(client, amount, Arc::clone(&recording))));
    }
    for _ in 0..ROUNDS {
        let leader = cluster.wait_for_leader().await.unwrap();
        cluster.kill_node(leader).unwrap();
        recording.wait_for_calls().await;
        cluster.restart_node(leader).unwrap();
        cluster.wait_until_ready(leader).await.unwrap();

        // A paused leader wakes up with old data, and with queries in its sockets.
        let leader = cluster.wait_for_leader().await.unwrap();
        cluster.pause_node(leader).await.unwrap();
        recording.wait_for_calls().await;
        cluster.resume_node(leader).unwrap();
        recording.wait_for_calls().await;
    }
    recording.is_stopped.store(true, Ordering::Relaxed);
    let mut history = Vec::new();
    for client in clients {
        history.extend(client.await.unwrap());
    }
    history.sort_by_key(|call| call.invoked);
    history
}

/// Returns the history, except that the last read misses an addition that had ended before it began.
fn with_stale_read(history: &[Call]) -> Vec<Call> {
    let mut history = history.to_vec();
    let read = history.iter().rposition(|call| call.effect == Effect::Read).unwrap();
    let value_before = |call: &Call| match call.effect {
        Effect::Add(amount) if call.returned? < history[read].invoked => {
            Some(call.answer? - amount)
        }
        _ => None,
    };
    history[read].answer = history.iter().filter_map(value_before).max();
    history
}

/// Returns the history with a further acknowledged addition in its middle, which no later answer contains.
fn with_lost_write(history: &[Call]) -> Vec<Call> {
    let later_half = &history[history.len() / 2..];
    let addition = later_half.iter().find(|call| call.effect != Effect::Read).unwrap();
    [history, std::slice::from_ref(addition)].concat()
}

#[track_caller]
fn assert_verdict(checked: anyhow::Result<()>, verdict: &str) {
    let error = checked.unwrap_err().to_string();
    assert!(error.contains(verdict), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn real_history_is_linearizable_unless_a_fault_is_planted() {
    let history = record_history(&mut cluster(3).await).await;
    println!("{} calls", history.len());
    judge::check(&history).unwrap();
    assert_verdict(judge::check(&with_stale_read(&history)), "NotLinearizable");
    assert_verdict(judge::check(&with_lost_write(&history)), "NotLinearizable");
}

#[test]
#[ignore = "soak"]
fn search_that_takes_too_long_is_no_pass() {
    let call = |effect, returned, answer| Call {
        object: "counter".to_owned(),
        effect,
        invoked: 0,
        returned,
        answer,
    };
    // Only a search through all subsets of the unanswered additions shows that none has an odd sum.
    let mut history: Vec<Call> =
        (1..=60).map(|bit| call(Effect::Add(1 << bit), None, None)).collect();
    assert_verdict(judge::check(&history), "Undecided");
    history.push(call(Effect::Read, Some(1), Some(1)));
    assert_verdict(judge::check_within(&history, Duration::from_millis(100)), "Undecided");
}
