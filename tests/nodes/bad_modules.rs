//! Tests that a module that uses up its fuel holds up neither other clients nor an operator.
//!
//! The module's command `t` sets a thousand timers that are due at once. These timers and the command `b` make the
//! module's mistake. Any other command does nothing.

use std::sync::Arc;

use quorate_core::stored_modules::hash_of;
use quorate_gateway::genesis::Genesis;
use quorate_protocol::v2::Outcome;

use crate::memory::{self, ClientConnection, Cluster, Host, done, wait_until};
use crate::modules::{active_module, leader, request};

const FUEL_PER_COMMAND: u64 = 2_000_000;
const ENDLESS_LOOP: &str = "loop $again (br $again)";
/// Uses more than half of the fuel, and succeeds.
const LONG_LOOP: &str = "local $left i32) (local.set $left (i32.const 200000))
    (loop $again (br_if $again (local.tee $left (i32.sub (local.get $left) (i32.const 1))))";

fn module(version: &str, mistake: &str) -> Vec<u8> {
    let text = include_str!("bad_modules.wat");
    wat::parse_str(text.replace("VERSION", version).replace("MISTAKE", mistake)).unwrap()
}

fn good_module() -> Vec<u8> {
    module("1.0.0", "nop")
}

/// Starts a cluster with the good module, and deploys one with `mistake`.
async fn cluster_with(mistake: &str) -> Cluster {
    let cluster = Cluster::start_with(|_, setup| {
        let mut limits = memory::limits();
        limits.module.fuel_per_command = FUEL_PER_COMMAND;
        setup.environment.genesis = Arc::new(Genesis::new(limits, good_module()));
    })
    .await;
    let modules = leader(&cluster).await.group.modules();
    let uploaded = modules.upload(module("2.0.0", mistake)).await.unwrap();
    modules.activate(&request(uploaded.hash)).await.unwrap();
    cluster
}

/// Returns a client with a session. Each `number` gives a different session.
async fn client(cluster: &Cluster, number: u8) -> ClientConnection {
    let mut client = cluster.connect().await;
    client.create_with([number; 16], 60_000).await;
    client
}

/// Returns the fuel that the module has used on this node, as a multiple of the limit for one command.
fn spent(host: &Host) -> u64 {
    host.metrics.module_fuel_consumed.get().div_ceil(FUEL_PER_COMMAND)
}

/// Checks that cheap commands and a rollback get through while the module has much costly work to do.
async fn check_others_get_their_turn(cluster: &Cluster, mut other: ClientConnection) {
    let host = leader(cluster).await;
    // The leader knows that the work is costly only after some of it has run.
    wait_until("the costly work has begun", || spent(host) >= 8).await;
    for request in 1..=10 {
        let before = spent(host);
        assert_eq!(other.call(request, b"c".to_vec()).await, done());
        assert!(spent(host) - before <= 4, "the command has waited for {}", spent(host) - before);
    }

    let before = spent(host);
    let good = hash_of(&good_module());
    host.group.modules().activate(&request(good)).await.unwrap();
    assert_eq!(active_module(host), good);
    assert!(spent(host) - before <= 20, "the rollback has waited for {}", spent(host) - before);
    assert!(before < 300, "most of the costly work must have been waiting");
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn costly_timers_hold_up_neither_a_command_nor_a_rollback() {
    for mistake in [ENDLESS_LOOP, LONG_LOOP] {
        let cluster = cluster_with(mistake).await;
        let mut planner = client(&cluster, 1).await;
        let other = client(&cluster, 2).await;
        assert_eq!(planner.call(1, b"t".to_vec()).await, done());
        check_others_get_their_turn(&cluster, other).await;
    }
}

#[tokio::test(start_paused = true)]
async fn costly_commands_of_one_session_hold_up_neither_another_nor_a_rollback() {
    let cluster = cluster_with(ENDLESS_LOOP).await;
    let mut greedy = client(&cluster, 1).await;
    let other = client(&cluster, 2).await;
    assert!(matches!(greedy.call(1, b"b".to_vec()).await, Outcome::Trapped { .. }));
    for request in 2..=500 {
        greedy.command(request, b"b".to_vec()).await;
    }
    check_others_get_their_turn(&cluster, other).await;
    // The costly commands have waited for their turns, and none was refused.
    for request in 2..=500 {
        let (id, outcome) = greedy.response().await;
        assert_eq!(id, request);
        assert!(
            matches!(outcome, Outcome::Trapped { .. } | Outcome::Success { .. }),
            "{outcome:?}"
        );
    }
}
