//! Tests that a mistake in a module holds up neither other clients nor an operator.
//!
//! The module makes its mistake in the command `b`, in all hooks, and in all timers except `sound`. Its command `t` sets a
//! thousand timers `bad`, `s` sets the timer `sound`, `w` begins background work, and `r` sends a request to its caller.
//! Any other command does nothing. Queries need real time for their deadline, so tests/cluster/incidents.rs has them.
//!
//! `QUORATE_SEED` chooses the number of clients, the speed of the nodes, and the moments of the calls.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::PauseChange;
use quorate_core::limits::Limits;
use quorate_core::query;
use quorate_core::step::StepKind;
use quorate_core::stored_modules::hash_of;
use quorate_deployment::LogSelection;
use quorate_engine::Diagnostic;
use quorate_gateway::genesis::Genesis;
use quorate_gateway::monitor::TimerDigest;
use quorate_protocol::RequestId;
use quorate_protocol::v2::{ClientMessage, Outcome, RejectReason, ServerMessage};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use tokio::time::sleep;

use crate::memory::{self, ClientConnection, Cluster, Host, creation, done, wait_until};
use crate::modules::{active_module, leader, request};

const FUEL_PER_COMMAND: u64 = 2_000_000;
const ENDLESS_LOOP: &str = "(loop $again (br $again))";
/// Uses more than half of the fuel, and succeeds.
const LONG_LOOP: &str = "(local.set $left (i32.const 200000))
    (loop $again (br_if $again (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))";
const THROW: &str = "(unreachable)";
const ENDLESS_LOG: &str =
    "(loop $again (call $log (i32.const 3) (i32.const 16) (i32.const 3)) (br $again))";
const SCHEDULE_AGAIN: &str = "(call $set_timers (i32.const 32) (i32.const 3))";

/// A command or a rollback may wait for the entries in flight, and for one turn of other work.
const COMMAND_ENTRIES_MAX: u64 = 8;
const ROLLBACK_ENTRIES_MAX: u64 = 16;

#[derive(Debug, Clone, Copy)]
enum EntryPoint {
    Command,
    Timer,
    BackgroundWork,
    SessionStart,
    SessionClose,
    SessionExpiry,
    Acknowledgement,
}

fn module(version: &str, mistake: &str) -> Vec<u8> {
    let text = include_str!("bad_modules.wat");
    wat::parse_str(text.replace("VERSION", version).replace("MISTAKE", mistake)).unwrap()
}

fn payload(command: char) -> Vec<u8> {
    format!("\"{command}\"").into_bytes()
}

fn good_module() -> Vec<u8> {
    module("1.0.0", "(nop)")
}

async fn good_cluster() -> Cluster {
    cluster_with(memory::limits()).await
}

async fn cluster_with(limits: Limits) -> Cluster {
    Cluster::start_with(move |_, setup| {
        let mut limits = limits.clone();
        limits.module.fuel_per_command = FUEL_PER_COMMAND;
        setup.environment.genesis = Arc::new(Genesis::new(limits, good_module()));
    })
    .await
}

async fn deploy(host: &Host, mistake: &str) {
    let uploaded = host.group.modules().upload(module("2.0.0", mistake)).await.unwrap();
    host.group.modules().activate(&request(uploaded.hash)).await.unwrap();
}

/// Returns a client with a session. Each `number` gives a different session.
async fn client(cluster: &Cluster, number: u8, timeout_ms: u32) -> ClientConnection {
    let mut client = cluster.connect().await;
    client.create_with([number; 16], timeout_ms).await;
    client
}

/// Returns the fuel that the module has used on this node, as a multiple of the limit for one command.
fn spent(host: &Host) -> u64 {
    host.metrics.module_fuel_consumed.get() / FUEL_PER_COMMAND
}

fn timers(host: &Host) -> usize {
    query::due_timers(&*host.group.state().view(), u64::MAX - 1, usize::MAX).unwrap().len()
}

fn has_sound_timer_fired(host: &Host) -> bool {
    host.metrics.encode().contains(r#"{kind="timer",function="sound",outcome="success"} 1"#)
}

/// Deploys the mistake, and lets `count` clients cause many calls of the entry point. Returns their connections.
async fn flood(
    cluster: &Cluster,
    point: EntryPoint,
    mistake: &str,
    count: u8,
) -> Vec<ClientConnection> {
    let host = leader(cluster).await;
    let timeout_ms = if matches!(point, EntryPoint::SessionExpiry) { 2000 } else { 60_000 };
    let connect = (1..=count).map(|number| client(cluster, number, timeout_ms));
    let mut clients = futures::future::join_all(connect).await;
    for client in &mut clients {
        assert_eq!(client.call(1, payload('r')).await, done());
    }
    deploy(host, mistake).await;
    let calls_before = host.metrics.module_calls.get();
    for number in 0..count {
        let client = &clients[usize::from(number)];
        match point {
            EntryPoint::Command => {
                for request in 2..6 {
                    client.command(request, payload('b')).await;
                }
            }
            EntryPoint::Timer if number == 0 => client.command(2, payload('t')).await,
            EntryPoint::BackgroundWork if number == 0 => client.command(2, payload('w')).await,
            EntryPoint::SessionStart => {
                let new = host.connect().await;
                new.send(creation([100 + number; 16], 60_000, &[])).await;
                clients.push(new);
            }
            EntryPoint::SessionClose => client.send(ClientMessage::CloseSession).await,
            EntryPoint::Acknowledgement => {
                client.send(ClientMessage::Acknowledge { up_to: RequestId(1) }).await
            }
            EntryPoint::Timer | EntryPoint::BackgroundWork | EntryPoint::SessionExpiry => {}
        }
    }
    wait_until("the mistake has run", || host.metrics.module_calls.get() > calls_before + 1).await;
    clients
}

async fn check_is_contained(point: EntryPoint) {
    let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = ChaCha12Rng::seed_from_u64(seed);
    let mut limits = memory::limits().module;
    limits.fuel_per_command = FUEL_PER_COMMAND;
    if matches!(point, EntryPoint::BackgroundWork) {
        limits = StepKind::Background.limits(&limits);
    }
    let three_operations = 3 * limits.fuel_per_command / FUEL_PER_COMMAND;
    for mistake in [ENDLESS_LOOP, LONG_LOOP, THROW, ENDLESS_LOG, SCHEDULE_AGAIN] {
        let case = format!("QUORATE_SEED={seed}, {point:?}, {mistake}");
        let cluster = good_cluster().await;
        let host = leader(&cluster).await;
        for host in cluster.hosts.values() {
            host.driver.slow_apply(Duration::from_millis(10 + random.next_u64() % 10));
        }
        let mut other = client(&cluster, 255, 60_000).await;
        let _clients = flood(&cluster, point, mistake, 40 + random.next_u32() as u8 % 20).await;

        for request in 1..=4 {
            sleep(Duration::from_millis(random.next_u64() % 30)).await;
            let entry = host.last_entry();
            let fuel = spent(host);
            assert_eq!(other.call(request, payload('c')).await, done(), "{case}");
            let entries = host.last_entry() - entry;
            assert!(entries <= COMMAND_ENTRIES_MAX, "{case}: a command took {entries} entries");
            let waited = spent(host) - fuel;
            assert!(waited <= three_operations, "{case}: a command waited for {waited}");
        }

        let entry = host.last_entry();
        let good = hash_of(&good_module());
        let entries = host.group.modules().activate(&request(good)).await.unwrap().index - entry;
        assert!(entries <= ROLLBACK_ENTRIES_MAX, "{case}: the rollback took {entries} entries");
        assert_eq!(active_module(host), good);
        wait_until("the good module has handled all timers", || timers(host) == 0).await;
        cluster.wait_until_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn bad_command_holds_up_neither_another_client_nor_a_rollback() {
    check_is_contained(EntryPoint::Command).await;
}

#[tokio::test(start_paused = true)]
async fn bad_timers_hold_up_neither_a_client_nor_a_rollback() {
    check_is_contained(EntryPoint::Timer).await;
    check_is_contained(EntryPoint::BackgroundWork).await;
}

#[tokio::test(start_paused = true)]
async fn bad_hooks_hold_up_neither_a_client_nor_a_rollback() {
    use EntryPoint::{Acknowledgement, SessionClose, SessionExpiry, SessionStart};
    for point in [SessionStart, SessionClose, SessionExpiry, Acknowledgement] {
        check_is_contained(point).await;
    }
}

#[tokio::test(start_paused = true)]
async fn costly_commands_wait_for_their_turns_and_none_is_refused() {
    let cluster = good_cluster().await;
    let mut greedy = client(&cluster, 1, 60_000).await;
    deploy(leader(&cluster).await, ENDLESS_LOOP).await;
    for request in 1..=200 {
        greedy.command(request, payload('b')).await;
    }
    for request in 1..=200 {
        let (id, outcome) = greedy.response().await;
        assert_eq!(id, request);
        assert!(matches!(outcome, Outcome::Trapped { .. }), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn due_timer_does_not_wait_for_a_tick() {
    let cluster = good_cluster().await;
    let host = leader(&cluster).await;
    let mut client = client(&cluster, 1, 60_000).await;
    for request in 1..=5 {
        assert_eq!(client.call(request, payload('s')).await, done());
        // The time is virtual, and a tick comes every 100 ms.
        sleep(Duration::from_millis(10)).await;
        assert_eq!(timers(host), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_timers_let_others_fire_and_their_pause_outlasts_the_leader_and_a_rollback() {
    let cluster = good_cluster().await;
    let mut other = client(&cluster, 255, 60_000).await;
    let _planner = flood(&cluster, EntryPoint::Timer, ENDLESS_LOOP, 1).await;
    let host = leader(&cluster).await;
    assert_eq!(other.call(1, payload('s')).await, done());
    wait_until("the sound timer has fired", || has_sound_timer_fired(host)).await;
    assert!(spent(host) < 200, "the sound timer has waited for {}", spent(host));

    // The log tells the timers apart, without their keys.
    let key = [&b"bad"[..], &[0; 9], &1_u32.to_le_bytes()].concat();
    let digest = TimerDigest::of(&key).to_string();
    let selection =
        LogSelection { after: 0, since_us: 0, module: None, search: Some(&digest), limit: 100 };
    let log = host.group.modules().module_log();
    wait_until("a line names the timer", || !log.select(&selection).is_empty()).await;

    let change = |paused| PauseChange { name: "bad".to_owned(), kind: None, paused };
    host.group.change_pause(&change(true), "ann").await.unwrap();
    let failures = host.metrics.module_hook_failures.get();
    sleep(Duration::from_secs(2)).await;
    cluster.make_leader(cluster.follower(cluster.leader().await)).await;
    let next = leader(&cluster).await;
    next.group.modules().activate(&request(hash_of(&good_module()))).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(host.metrics.module_hook_failures.get(), failures);
    assert_eq!(timers(next), 1000);

    next.group.change_pause(&change(false), "ann").await.unwrap();
    wait_until("the kept timers have fired", || timers(next) == 0).await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn trap_in_the_hook_for_new_sessions_reaches_the_client_and_the_status() {
    let cluster = good_cluster().await;
    let host = leader(&cluster).await;
    deploy(host, ENDLESS_LOOP).await;
    let mut client = host.connect().await;
    client.send(creation([1; 16], 60_000, &[])).await;
    let ServerMessage::SessionRejected { reason, message, .. } = client.next().await else {
        panic!("the session was not rejected");
    };
    assert_eq!(reason, RejectReason::Other);
    assert!(message.ends_with("hook for new sessions: out-of-fuel"), "{message}");
    let notes = host.group.monitor().unseen_failures().concat();
    assert!(notes.contains("session-start") && notes.contains("out-of-fuel"), "{notes}");
}

#[tokio::test(start_paused = true)]
async fn requests_that_end_a_session_leave_a_line_and_a_note() {
    let mut limits = memory::limits();
    limits.outbox_requests_max = 1;
    let cluster = cluster_with(limits).await;
    let host = leader(&cluster).await;
    let client = client(&cluster, 1, 60_000).await;
    for request in 1..=2 {
        client.command(request, payload('r')).await;
    }
    let text = "command r ended sessions";
    let notes = || host.group.monitor().unseen_failures().concat();
    wait_until("the status names the command", || notes().contains(text)).await;
    // All tests share this log, so a search also returns their lines from an operation with the same index.
    let selection =
        LogSelection { search: Some(text), limit: usize::MAX, ..LogSelection::default() };
    let mut lines = host.group.modules().module_log().select(&selection);
    lines.retain(
        |line| matches!(&line.event, Diagnostic::Call { text: own, .. } if own.contains(text)),
    );
    assert_eq!(lines.len(), 1);
}
