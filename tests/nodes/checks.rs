//! Tests the check of the stored data that precedes an activation, while clients keep writing.
//!
//! The leader must not activate a module that cannot read some stored value, even if the value is written after the check
//! has begun. Three nodes in memory run the module tally, whose commands write values of 8 bytes. The new module either
//! reads those, or expects 16 bytes and so can read only empty data.
//!
//! `client.call(1, b"a")` sends the first command of a session. Tally counts the name `a`, and so writes a value.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::stored_modules::hash_of;
use quorate_deployment::{ActivationRequest, ModuleManager, Quorum};
use quorate_gateway::ProposalRefused;
use quorate_protocol::v2::Outcome;
use quorate_tests::kv;
use quorate_tests::tally::{Tally, counted};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use crate::memory::{ClientConnection, Cluster, KV};
use crate::modules::{active_module, at_leader, leader, request};

/// A module that expects values of this size can read those of the active module.
const COMPATIBLE_BYTES: u32 = 8;
/// A module that expects values of this size cannot read them.
const INCOMPATIBLE_BYTES: u32 = 16;

/// Starts a cluster, and uploads a module that expects values of this size. Returns the cluster, a client with
/// a session, and the request that would activate the module.
async fn start(value_bytes: u32) -> (Cluster, ClientConnection, ActivationRequest) {
    let cluster = Cluster::start_with(|_, setup| setup.use_tally()).await;
    let (client, _) = cluster.create_session().await;
    // The code and the data format both have version 1, as in the active module. The padding changes the hash.
    let code = Tally { value_bytes: Some(value_bytes), padding: 10, ..Tally::new(1, 1) }.wasm();
    let activation = request(hash_of(&code));
    at_leader(&cluster).await.upload(code).await.unwrap();
    (cluster, client, activation)
}

/// Runs the check with all data, and expects it to find nothing.
async fn assert_passes(manager: &ModuleManager, activation: &ActivationRequest) {
    let data = manager.check(activation).await.unwrap().data.unwrap();
    assert!(data.complete && data.error.is_none(), "{data:?}");
}

#[tokio::test(start_paused = true)]
async fn value_that_arrives_after_the_check_refuses_the_activation() {
    let (cluster, mut client, activation) = start(INCOMPATIBLE_BYTES).await;
    let manager = at_leader(&cluster).await;
    assert_passes(&manager, &activation).await;
    client.call(1, b"a".to_vec()).await;
    let error = manager.check_and_activate(&activation).await.unwrap_err();
    assert_eq!(error.code(), "module-data-unreadable");
    assert!(matches!(client.call(2, b"a".to_vec()).await, Outcome::Success { .. }));
}

/// A *hold* makes the gateway keep back all proposals, so that one operation can go first. It expires after 10 s.
#[tokio::test(start_paused = true)]
async fn hold_keeps_commands_behind_its_operation_and_ends_by_itself() {
    let (cluster, mut client, activation) = start(COMPATIBLE_BYTES).await;
    let host = leader(&cluster).await;
    let gateway = host.group.gateway();
    // Any operation would do. This one removes the uploaded module.
    let remove = Operation::RemoveModule { hash: activation.hash };
    // A client sends a command during the hold. If the operation comes in time, it gets the next log index, ahead of
    // that command. Otherwise it is refused. The command succeeds in both cases.
    for (request, seconds, ends_in_time) in [(1, 1, true), (2, 11, false)] {
        let hold = gateway.hold().await.unwrap();
        let last_entry = host.last_entry();
        let propose = async {
            sleep(Duration::from_secs(seconds)).await;
            hold.propose(remove.clone()).await.map(|proposed| proposed.index)
        };
        let (proposed, outcome) = tokio::join!(propose, client.call(request, b"a".to_vec()));
        assert_eq!(
            proposed,
            if ends_in_time { Ok(last_entry + 1) } else { Err(ProposalRefused::Busy) }
        );
        assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn readable_values_that_arrive_during_the_check_pass() {
    let (cluster, mut client, activation) = start(COMPATIBLE_BYTES).await;
    let manager = at_leader(&cluster).await;
    assert_passes(&manager, &activation).await;
    let write = async {
        for number in 1..10 {
            let outcome = client.call(number, number.to_string().into_bytes()).await;
            assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
        }
    };
    let (activated, ()) = tokio::join!(manager.check_and_activate(&activation), write);
    assert_eq!(activated.unwrap().hash, activation.hash);
    assert_eq!(manager.check_progress(), None);
}

/// Tally does not describe its types. So the check cannot follow its migration, which matters only if it has data.
#[tokio::test(start_paused = true)]
async fn objection_that_later_writes_cause_needs_consent_too() {
    let (cluster, mut client, _) = start(COMPATIBLE_BYTES).await;
    let manager = at_leader(&cluster).await;
    let code =
        Tally { value_bytes: Some(COMPATIBLE_BYTES), migrates_from: vec![1], ..Tally::new(2, 2) };
    let mut activation = request(manager.upload(code.wasm()).await.unwrap().hash);
    assert_eq!(manager.check(&activation).await.unwrap().objections, []);
    client.call(1, b"a".to_vec()).await;

    // The second request begins a check of its own, as it would at a new leader.
    for _ in 0..2 {
        let error = manager.check_and_activate(&activation).await.unwrap_err();
        assert!(error.hint().unwrap().ends_with("--accept unchecked-types"), "{error}");
    }
    assert!(matches!(client.call(2, b"a".to_vec()).await, Outcome::Success { .. }));

    // The consent in a check does not count for somebody else's activation.
    let without_consent = activation.clone();
    activation.terms.accepted.push("unchecked-types".to_owned());
    manager.check(&activation).await.unwrap();
    let error = manager.check_and_activate(&without_consent).await.unwrap_err();
    assert_eq!(error.code(), "module-loses-data");
    assert_eq!(manager.check_and_activate(&activation).await.unwrap().hash, activation.hash);
}

#[tokio::test(start_paused = true)]
async fn module_without_a_check_needs_consent_once_there_is_data() {
    let (cluster, mut client, _) = start(COMPATIBLE_BYTES).await;
    let manager = at_leader(&cluster).await;
    let activation = request(manager.upload(Tally::new(2, 1).wasm()).await.unwrap().hash);
    assert_eq!(manager.check(&activation).await.unwrap().objections, []);
    client.call(1, b"a".to_vec()).await;
    let error = manager.check_and_activate(&activation).await.unwrap_err();
    assert!(error.hint().unwrap().ends_with("--accept unchecked-data"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn next_leader_checks_the_data_again() {
    let (mut cluster, mut client, activation) = start(INCOMPATIBLE_BYTES).await;
    assert_passes(&at_leader(&cluster).await, &activation).await;
    client.call(1, b"a".to_vec()).await;

    // The value is unreadable, and the check that has passed must not count after a restart of the leader.
    let old_leader = cluster.leader().await;
    let disk = cluster.stop_node(old_leader).await;
    cluster.start_node(old_leader, disk).await;
    let error = at_leader(&cluster).await.check_and_activate(&activation).await.unwrap_err();
    assert_eq!(error.code(), "module-data-unreadable");
}

/// Writes 20 rows, deploys a module, and writes one of them again. Returns the number of values that a new leader reads
/// for a rollback.
async fn values_read_for_rollback(mut cluster: Cluster) -> u64 {
    const EMPTY_CUSTOM_SECTION: &[u8] = b"\0\x02\x01x";
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=20 {
        client.call(number, kv::set(&number.to_string(), "old")).await;
    }
    let manager = at_leader(&cluster).await;
    let next = manager.upload([KV, EMPTY_CUSTOM_SECTION].concat()).await.unwrap().hash;
    assert!(manager.check(&request(next)).await.unwrap().data.unwrap().values >= 20);
    manager.check_and_activate(&request(next)).await.unwrap();
    client.call(21, kv::set("1", "new")).await;
    // The nodes collect the changed keys in the background.
    sleep(Duration::from_secs(1)).await;

    drop(manager);
    let old_leader = cluster.leader().await;
    cluster.stop_node(old_leader).await;
    let manager = cluster.hosts[&cluster.new_leader(old_leader).await].group.modules();
    let rollback = ActivationRequest { quorum: Quorum::Majority, ..request(hash_of(KV)) };
    manager.check(&rollback).await.unwrap().data.unwrap().values
}

#[tokio::test(start_paused = true)]
async fn rollback_at_a_new_leader_reads_only_the_rows_written_since() {
    let values = values_read_for_rollback(Cluster::start().await).await;
    assert!((1..=3).contains(&values), "{values}");
}

#[tokio::test(start_paused = true)]
async fn rollback_reads_all_rows_if_the_written_ones_exceed_the_memory() {
    let cluster = Cluster::start_with(|_, setup| setup.settings.tuning.rollback_bytes = 100).await;
    let values = values_read_for_rollback(cluster).await;
    assert!(values >= 20, "{values}");
}

#[tokio::test(start_paused = true)]
async fn check_is_skipped_only_for_the_activation_that_says_so() {
    let (cluster, mut client, activation) = start(INCOMPATIBLE_BYTES).await;
    client.call(1, b"a".to_vec()).await;
    let manager = at_leader(&cluster).await;
    let mut skipping = activation.clone();
    skipping.terms.skips_data_check = true;
    assert_eq!(manager.check(&skipping).await.unwrap().data, None);
    let error = manager.check_and_activate(&activation).await.unwrap_err();
    assert_eq!(error.code(), "module-data-unreadable");
    manager.check_and_activate(&skipping).await.unwrap();
}

/// Deploys version 2, while a client writes a value that this version cannot read, and the leader may die. All this
/// happens at random times. Returns true if version 2 has become active.
async fn race_of_a_write_and_a_deployment(seed: u64) -> bool {
    let mut random = ChaCha12Rng::seed_from_u64(seed);
    let write_after = Duration::from_millis(random.next_u64() % 100);
    let kill_after = Duration::from_millis(random.next_u64() % 200);

    let mut cluster = Cluster::start_with_latency(seed, |_, setup| setup.use_tally()).await;
    let (client, session) = cluster.create_session().await;
    let code = Tally { value_bytes: Some(INCOMPATIBLE_BYTES), ..Tally::new(2, 1) }.wasm();
    let activation = request(hash_of(&code));
    let first_leader = cluster.leader().await;
    let manager = at_leader(&cluster).await;
    manager.upload(code).await.unwrap();

    let write = async {
        sleep(write_after).await;
        client.command(1, b"a".to_vec()).await;
    };
    let deploy = manager.check_and_activate(&activation);
    let is_interrupted = timeout(kill_after, async { tokio::join!(deploy, write) }).await.is_err();
    drop(manager);

    // The time was up first: kill the leader, and repeat the deployment at the next one.
    if is_interrupted {
        let disk = cluster.kill_node(first_leader).await;
        cluster.new_leader(first_leader).await;
        cluster.start_node(first_leader, disk).await;
        if let Err(error) = at_leader(&cluster).await.check_and_activate(&activation).await {
            assert_eq!(error.code(), "module-data-unreadable", "seed {seed}: {error}");
        }
    }

    // If version 2 is active, the write must have come after the activation, so version 2 must have run it. To find
    // out, repeat the command: the stored response names the version that ran it, and the count of `a`, which is 1.
    let outcome = cluster.resume(&session).await.call(1, b"a".to_vec()).await;
    let is_active = active_module(leader(&cluster).await) == activation.hash;
    let version = if is_active { 2 } else { 1 };
    assert_eq!(outcome, Outcome::Success { payload: counted(version, 1) }, "seed {seed}");
    is_active
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn no_unchecked_write_precedes_an_activation() {
    const RACES: u64 = 60;
    let mut activations = 0;
    for seed in 0..RACES {
        if race_of_a_write_and_a_deployment(seed).await {
            activations += 1;
        }
    }
    // Both orders must have occurred, or the races have shown nothing.
    assert!((1..RACES).contains(&activations), "{activations} activations have won the race");
}
