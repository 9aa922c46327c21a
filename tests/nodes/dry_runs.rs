//! Tests dry runs, which try a new module on a copy of the leader's data, and compare its responses with those of the
//! active module.
//!
//! A dry run gives commands to both modules in two ways, and its report counts each:
//!
//! - `commands`: it begins with the data of the last flush, and *replays* the log entries after it.
//! - `repeated`: it also *repeats* a sample of other recent commands on the newest data.
//!
//! `differing` counts the responses that differ. In each, `was` is from the active module, and `would` from the new.
//!
//! The module is tally (`tests/src/tally.rs`): a command is a name, and the response is the module's version and how
//! often it has counted that name. `Tally::new` takes the version and the state version, which is the version of the
//! data's format. `counted(6, 1)` is the response of version 6 for a count of 1. `Tally::second()` is version 2, which
//! migrates from state version 1.
//!
//! A dry run also tries the migration, and checks that the new module can decode the stored data. Its report names the
//! *transition*, which is what a deployment would do to the data.

use std::sync::Arc;
use std::time::Duration;

use memory::{ClientConnection, Cluster, Host, ModuleFaults, linearizable_query};
use quorate_admin_api::{DryRunReport, MigrationOutcome, Mode, Transition};
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::stored_modules::hash_of;
use quorate_deployment::ModuleManager;
use quorate_protocol::v2::{ClientMessage, Consistency, KeyLifetime, Outcome, ServerMessage};
use quorate_tests::tally::{
    CANNOT_DECODE_X, ONE_COUNT, ONE_COUNT_BUT_X_TRAPS, PANICS, TRAPS_AT_SESSION_END, Tally, counted,
};

use crate::keyed_commands::{call, count};
use crate::memory;
use crate::modules::{at_leader, leader};

/// Time limit for the check that the new module can decode the stored data.
pub(crate) const CHECK_TIME: Duration = Duration::from_secs(10);

/// Starts a cluster with the module tally, which flushes only on request. Flushes once, and then sends a command for
/// each of the `names`.
async fn start(names: &[&str], faults: &Arc<ModuleFaults>) -> (Cluster, ClientConnection) {
    let faults = Arc::clone(faults);
    let cluster = Cluster::start_with(move |_, setup| {
        setup.use_tally();
        setup.inject(&faults);
        setup.settings.tuning.state.flush_interval = Duration::from_secs(100_000);
    })
    .await;
    let (mut client, _) = cluster.create_session().await;
    for host in cluster.hosts.values() {
        host.group.state().flush_memtable().await.unwrap();
    }
    for (request, name) in (1..).zip(names) {
        let outcome = client.call(request, name.as_bytes().to_vec()).await;
        assert!(matches!(outcome, Outcome::Success { .. }));
    }
    cluster.wait_until_equal().await;
    (cluster, client)
}

/// Returns a module with the same code, which the cluster takes for a new one.
fn with_other_hash(module: Tally) -> Tally {
    Tally { padding: 10, ..module }
}

fn keyed_command(module: &Tally, key: u8, name: &[u8; 1]) -> Operation {
    let header = KeyedCommandHeader {
        key: [key; 16],
        lifetime: KeyLifetime::Minutes,
        fingerprint: [0; 16],
        module: hash_of(&module.wasm()),
        session: None,
        client: String::new(),
        position: None,
        link: None,
    };
    Operation::KeyedCommand { header, payload: name.to_vec() }
}

/// Writes one entry straight into the log.
async fn propose(host: &Host, operations: Vec<Operation>) {
    host.group.consensus().propose_operations(0, operations).await.unwrap();
}

/// Runs a dry run without an argument for the migration.
async fn dry_run(manager: &ModuleManager, module: &Tally) -> DryRunReport {
    manager
        .dry_run(module.wasm(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn dry_run_migrates_a_copy_and_proposes_nothing() {
    let (cluster, _client) = start(&["a", "b", "c", "a"], &Arc::default()).await;
    let host = leader(&cluster).await;
    let before = (host.last_entry(), host.state());
    let report = dry_run(host.group.modules(), &Tally::second()).await;
    assert_eq!((&report.transition, &*report.version), (&Transition::Migrate, "2.0.0"));
    // The file would go into the log as one chunk, which the cluster does not have yet.
    assert_eq!((report.chunks, report.chunks_missing), (1, 1));
    let migration = report.migration.unwrap();
    // The copy was made at the last applied entry. `state()` returns its index, and the hash of the data.
    assert_eq!((&migration.outcome, migration.as_of), (&MigrationOutcome::Success, host.state().0));
    // The migration deletes each of three keys, and writes another one.
    assert_eq!((migration.keys_written, migration.keys_deleted), (3, 3));
    assert!(migration.keys_read >= 3 && migration.fuel > 0, "{migration:?}");
    assert_eq!((migration.keys_before, migration.keys_after), (Some(3), Some(3)));
    // Three keys of 3 bytes, with values of 8 bytes.
    assert_eq!(migration.bytes_before, Some(3 * (3 + 8)));
    assert_eq!(migration.bytes_after, migration.bytes_before);
    assert_eq!((host.last_entry(), host.state()), before);
}

#[tokio::test(start_paused = true)]
async fn dry_run_repeats_commands_since_the_last_flush_and_compares_responses() {
    let names: Vec<String> = (0..30).map(|n| format!("name-{}", n % 3)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (cluster, mut client) = start(&names, &Arc::default()).await;
    let host = leader(&cluster).await;
    let manager = host.group.modules();
    // Responses contain the version, so all of them differ.
    let replay = dry_run(manager, &Tally::new(6, 1)).await.replay.unwrap();
    assert_eq!((replay.commands, replay.differing), (30, 30));
    assert!(replay.complete && replay.diverged_at.is_none(), "{replay:?}");
    // After each entry, the dry run has compared the active module's copy of the data with the real state, by hash.
    assert_eq!(replay.entries, replay.compared_hashes);
    // `to` is the last log entry that was replayed.
    assert_eq!(replay.to, host.last_entry());
    assert_eq!(replay.differences.len(), 20, "the report shows only some differences");
    let shown = &replay.differences[0];
    assert_eq!(shown.was, hex::encode(counted(1, 1)));
    assert_eq!(shown.would, hex::encode(counted(6, 1)));

    let same = with_other_hash(Tally::new(1, 1));
    let report = dry_run(manager, &same).await;
    assert_eq!(report.transition, Transition::Unchanged);
    let replay = report.replay.unwrap();
    assert_eq!((replay.commands, replay.differing), (30, 0));
    assert_eq!(replay.fuel_was, replay.fuel_would);

    // After a flush, the dry run sends the last commands again to the newest data.
    host.group.state().flush_memtable().await.unwrap();
    let replay = dry_run(manager, &same).await.replay.unwrap();
    assert_eq!((replay.commands, replay.entries), (0, 0));
    assert_eq!((replay.repeated, replay.differing), (30, 0));
    let replay = dry_run(manager, &Tally::new(6, 1)).await.replay.unwrap();
    assert_eq!((replay.repeated, replay.differing), (30, 30));
    // The newest data has counted each name ten times, so a repeated command counts to 11.
    assert_eq!(replay.differences[0].was, hex::encode(counted(1, 11)));
    client.call(31, b"name-0".to_vec()).await;
    let replay = dry_run(manager, &same).await.replay.unwrap();
    assert_eq!((replay.commands, replay.differing), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn dry_run_compares_commands_with_an_idempotency_key() {
    let (cluster, mut client) = start(&[], &Arc::default()).await;
    for key in [1, 2, 3] {
        call(&mut client, count(key, b"a")).await;
    }
    let host = leader(&cluster).await;
    let manager = host.group.modules();
    let same = with_other_hash(Tally::new(1, 1));
    // The three commands are replayed before the flush, and repeated after it.
    for (commands, repeated) in [(3, 0), (0, 3)] {
        for (module, differing) in [(&same, 0), (&Tally::new(6, 1), 3)] {
            let replay = dry_run(manager, module).await.replay.unwrap();
            let found = (replay.commands, replay.repeated, replay.differing);
            assert_eq!(found, (commands, repeated, differing), "{replay:?}");
        }
        host.group.state().flush_memtable().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dry_run_gives_both_modules_the_same_time_index_and_random_numbers() {
    let (cluster, mut client) = start(&[], &Arc::default()).await;
    // Make the responses depend on the time, the log index and the random seed. These are in the first 32 bytes of the
    // module's input, at address 65536. `step` adds these bytes to the count, as four integers.
    let step = "(i64.add
        (i64.add (i64.load (i32.const 65536)) (i64.load (i32.const 65544)))
        (i64.add (i64.load (i32.const 65552)) (i64.load (i32.const 65560))))";
    let module = Tally { step, ..Tally::new(1, 1) };
    crate::modules::deploy(&at_leader(&cluster).await, &module).await.unwrap();
    client.call(1, b"a".to_vec()).await;
    // A command with an idempotency key names the module that it is meant for, which must be the new one.
    let mut keyed = count(1, b"a");
    if let ClientMessage::KeyedCommand { module: hash, .. } = &mut keyed {
        *hash = hash_of(&module.wasm()).0;
    }
    assert!(matches!(call(&mut client, keyed).await, Outcome::Success { .. }));
    let host = leader(&cluster).await;
    let manager = host.group.modules();
    // A replay is `complete` if it covers all commands since the last flush. In the first round it does not, because
    // the module was deployed after that flush. The round ends with a new flush. Both rounds repeat the two commands.
    for is_complete in [false, true] {
        let same = with_other_hash(module.clone());
        for (module, differing) in [(&same, 0), (&Tally::new(1, 1), 2)] {
            let replay = dry_run(manager, module).await.replay.unwrap();
            let found = (replay.complete, replay.repeated, replay.differing);
            assert_eq!(found, (is_complete, 2, differing), "{replay:?}");
            assert_eq!(replay.left_out, None);
        }
        host.group.state().flush_memtable().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dry_run_compares_the_answers_to_recent_queries() {
    let (cluster, mut client) = start(&[], &Arc::default()).await;
    client.send(linearizable_query(1, b"a".to_vec())).await;
    assert!(matches!(client.next().await, ServerMessage::QueryResponse { .. }));
    let manager = at_leader(&cluster).await;
    let replay = dry_run(&manager, &Tally::new(6, 1)).await.replay.unwrap();
    assert_eq!((replay.queries, replay.differing), (1, 1), "{replay:?}");
    let shown = &replay.differences[0];
    // In a difference, `to` is the query that both modules have answered.
    assert_eq!(shown.to, hex::encode(b"a"));
    assert_eq!(shown.was, hex::encode(counted(1, 0)));
    assert_eq!(shown.would, hex::encode(counted(6, 0)));

    let same = with_other_hash(Tally::new(1, 1));
    let replay = dry_run(&manager, &same).await.replay.unwrap();
    assert_eq!((replay.queries, replay.differing), (1, 0), "{replay:?}");
}

#[tokio::test(start_paused = true)]
async fn dry_run_compares_the_queries_that_a_follower_has_run() {
    let (cluster, _client) = start(&[], &Arc::default()).await;
    let mut reader = cluster.hosts[&cluster.follower(cluster.leader().await)].connect().await;
    let consistency = Consistency::Stale;
    reader.send(ClientMessage::Query { correlation: 1, consistency, payload: b"a".to_vec() }).await;
    assert!(matches!(reader.answer().await, (1, Outcome::Success { .. })));
    let replay = dry_run(&at_leader(&cluster).await, &Tally::new(6, 1)).await.replay.unwrap();
    assert_eq!((replay.queries, replay.differing), (1, 1), "{replay:?}");
}

#[tokio::test(start_paused = true)]
async fn dry_run_leaves_out_calls_of_a_withdrawn_function() {
    let (cluster, mut client) = start(&["x", "a"], &Arc::default()).await;
    call(&mut client, count(1, b"x")).await;
    for (number, name) in [(1, b"x"), (2, b"a")] {
        client.send(linearizable_query(number, name.to_vec())).await;
        assert!(matches!(client.next().await, ServerMessage::QueryResponse { .. }));
    }
    // As after a rollback, the active module lacks `x`, and the next version has it again.
    let manager = at_leader(&cluster).await;
    let without_x = Tally { decode: CANNOT_DECODE_X, ..Tally::new(1, 1) };
    crate::modules::deploy(&manager, &without_x).await.unwrap();
    let with_x = with_other_hash(Tally::new(1, 1));
    let replay = dry_run(&manager, &with_x).await.replay.unwrap();
    assert_eq!((replay.repeated, replay.queries, replay.differing), (1, 1, 0), "{replay:?}");

    // The active module has refused this command, so accepting it is a change.
    client.call(3, b"x".to_vec()).await;
    let replay = dry_run(&manager, &with_x).await.replay.unwrap();
    assert_eq!((replay.repeated, replay.differing), (2, 1), "{replay:?}");
    // The data has two counts of `x`, and the commands that were left out have added none.
    assert_eq!(replay.differences[0].would, hex::encode(counted(1, 3)));
}

/// A replay can arrive at other data than the nodes did, for example if they have applied an entry with a different
/// build.
#[tokio::test(start_paused = true)]
async fn dry_run_names_the_entry_whose_result_it_cannot_reproduce() {
    let faults = Arc::default();
    let (cluster, mut client) = start(&["a", "b"], &faults).await;
    let host = leader(&cluster).await;
    let manager = host.group.modules();
    let other = Tally::new(6, 1);
    let replay = dry_run(manager, &other).await.replay.unwrap();
    assert!(replay.complete && replay.diverged_at.is_none(), "{replay:?}");

    // All nodes count `d` instead of `c`, but the dry run does not.
    *faults.replaced_input.lock().unwrap() = Some([b"c", b"d"]);
    client.call(3, b"c".to_vec()).await;
    client.call(4, b"a".to_vec()).await;
    let replay = dry_run(manager, &other).await.replay.unwrap();
    let entry = replay.diverged_at.unwrap();
    assert!(entry <= host.last_entry() && entry > replay.to, "{replay:?}");
    assert!(!replay.complete, "{replay:?}");
    // Only the commands `a` and `b` from before that entry were replayed.
    assert_eq!(replay.commands, 2);
}

#[tokio::test(start_paused = true)]
async fn dry_run_reports_a_failed_migration() {
    let (cluster, _client) = start(&["a"], &Arc::default()).await;
    let host = leader(&cluster).await;
    let before = host.last_entry();
    let failing = Tally { migrate: PANICS, ..Tally::second() };
    let report = dry_run(host.group.modules(), &failing).await;
    let migration = report.migration.unwrap();
    assert_eq!(migration.outcome.to_string(), "module-migration-failed");
    let message = migration.message.unwrap();
    assert!(message.contains("panicked at src/tally.rs:17: it does not fit"), "{message}");
    assert!(report.replay.is_none());
    assert_eq!((migration.keys_before, migration.keys_after), (Some(1), Some(1)));
    assert_eq!(host.last_entry(), before);
    assert!(host.group.modules().module_log().failed_activations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn dry_run_fails_like_a_deployment() {
    let (cluster, _client) = start(&["a"], &Arc::default()).await;
    let manager = at_leader(&cluster).await;

    let active = Tally::new(1, 1).wasm();
    let again =
        manager.dry_run(active, Mode::Reinstall, Vec::new(), CHECK_TIME, Default::default());
    assert_eq!(again.await.unwrap_err().code(), "module-not-empty");

    // A module with a different name is refused, unless it may delete the data.
    let other = Tally { name: "other", ..Tally::new(9, 1) };
    let error = manager
        .dry_run(other.wasm(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap_err();
    assert_eq!(error.code(), "module-name");
    let report = manager
        .dry_run(other.wasm(), Mode::Reinstall, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap();
    assert_eq!(report.transition, Transition::Reinstall);
    let migration = report.migration.unwrap();
    assert_eq!((migration.keys_before, migration.keys_after), (Some(1), Some(0)));

    // A module without a migration is refused, and so is a file that is not WebAssembly.
    let other_state = Tally::new(3, 3).wasm();
    let error = manager
        .dry_run(other_state.clone(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap_err();
    assert_eq!(error.code(), "module-state-version");
    let error = manager
        .dry_run(b"no wasm".to_vec(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap_err();
    assert_eq!(error.code(), "module-rejected");

    // A dry run of the module that is already active succeeds, and has nothing to migrate.
    let active = dry_run(&manager, &Tally::new(1, 1)).await;
    assert_eq!((&active.transition, active.migration), (&Transition::None, None));

    let follower = &cluster.hosts[&cluster.follower(cluster.leader().await)];
    let manager = follower.group.modules();
    let error = manager
        .dry_run(other_state, Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap_err();
    assert_eq!(error.code(), "not-leader");
}

#[tokio::test(start_paused = true)]
async fn dry_run_reveals_data_that_a_migration_loses() {
    let (cluster, mut client) = start(&["a"], &Arc::default()).await;
    let host = leader(&cluster).await;
    host.group.state().flush_memtable().await.unwrap();
    client.call(2, b"a".to_vec()).await;
    // The migration ends by deleting the key that it has just written, which is at address 4104. The responses have
    // version 1, so that only the count can differ.
    let forgetful = Tally {
        version: 1,
        migrate: "(call $delete (i32.const 4104) (i32.load (i32.const 4096)))",
        ..Tally::second()
    };
    let replay = dry_run(host.group.modules(), &forgetful).await.replay.unwrap();
    // The command after the flush is replayed, and the one before it is repeated. Both get a different response.
    assert_eq!((replay.commands, replay.repeated, replay.differing), (1, 1, 2), "{replay:?}");
    assert_eq!(replay.differences[0].was, hex::encode(counted(1, 2)));
    assert_eq!(replay.differences[0].would, hex::encode(counted(1, 1)));
}

/// In the *data check*, the new module decodes the stored values. These have 8 bytes, and the check of `Tally` accepts
/// only the length `value_bytes`. Commands ignore `value_bytes`, so the replay alone would not notice a wrong length.
#[tokio::test(start_paused = true)]
async fn dry_run_finds_data_that_the_new_module_cannot_decode() {
    let (cluster, _client) = start(&["a", "b", "a"], &Arc::default()).await;
    let manager = at_leader(&cluster).await;
    let with_check = |value_bytes| with_other_hash(Tally { value_bytes, ..Tally::new(1, 1) });
    let report = dry_run(&manager, &with_check(Some(16))).await;
    assert_eq!(report.transition, Transition::Unchanged);
    assert_eq!(report.replay.map(|replay| replay.differing), Some(0));
    let check = report.data_check.unwrap();
    assert_eq!(check.error.as_deref(), Some("malformed state in \"counts\""));
    assert!(!check.complete);

    let check = dry_run(&manager, &with_check(Some(8))).await.data_check.unwrap();
    // The three commands have stored two values: the counts of `a` and `b`.
    assert_eq!((check.values, check.complete, check.error), (2, true, None));
    // A module need not have a data check.
    assert_eq!(dry_run(&manager, &with_check(None)).await.data_check, None);
    // The new module gets the migrated data.
    let report = dry_run(&manager, &Tally { value_bytes: Some(8), ..Tally::second() }).await;
    assert_eq!(report.data_check.map(|check| (check.values, check.complete)), Some((2, true)));
}

#[tokio::test(start_paused = true)]
async fn data_check_without_time_is_incomplete() {
    let (cluster, _client) = start(&["a", "b"], &Arc::default()).await;
    let manager = at_leader(&cluster).await;
    let module = Tally { value_bytes: Some(8), ..Tally::second() }.wasm();
    let report = manager
        .dry_run(module, Mode::Auto, Vec::new(), Duration::ZERO, Default::default())
        .await
        .unwrap();
    let check = report.data_check.unwrap();
    // Even without time, the check reads one of the two values.
    assert_eq!((check.values, check.complete, check.unreadable()), (1, false, None));
    let replay = report.replay.unwrap();
    assert!(replay.left_out.is_some() && replay.commands + replay.repeated == 0, "{replay:?}");
}

/// Code that sets the timer `t`, for the distant future.
const SETS_A_TIMER: &str = "(i32.store8 (i32.const 3000) (i32.const 2))
    (i64.store (i32.const 3001) (i64.const 0x10000000000000))
    (i64.store (i32.const 3009) (i64.const 0x7400000001))
    (call $emit (i32.const 3000) (i32.const 14))";

#[tokio::test(start_paused = true)]
async fn dry_run_tries_waiting_timers_and_the_end_of_live_sessions() {
    let (cluster, mut client) = start(&[], &Arc::default()).await;
    let manager = at_leader(&cluster).await;
    let active = Tally { decode: SETS_A_TIMER, ..Tally::new(1, 1) };
    crate::modules::deploy(&manager, &active).await.unwrap();
    client.call(1, b"a".to_vec()).await;
    for (hook, expected) in [
        ("nop", vec![]),
        (TRAPS_AT_SESSION_END, vec!["end of "]),
        ("unreachable", vec!["timer t", "end of "]),
    ] {
        let replay = dry_run(&manager, &Tally { hook, ..active.clone() }).await.replay.unwrap();
        let found: Vec<_> = replay.differences.iter().map(|shown| &shown.to[..7]).collect();
        assert_eq!((replay.events, found), (2, expected), "{replay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn dry_run_shows_a_different_request_beside_an_equal_answer() {
    // Each command sends the byte 7 to its session, whose id is at address 65572.
    let decode = "(i64.store (i32.const 3000) (i64.const 0x101))
        (memory.copy (i32.const 3005) (i32.const 65572) (i32.const 16))
        (i32.store8 (i32.const 3021) (i32.const 7))
        (call $emit (i32.const 3000) (i32.const 22))";
    let (cluster, _client) = start(&["a"], &Arc::default()).await;
    let sender = Tally { decode, ..Tally::new(1, 1) };
    let replay = dry_run(&at_leader(&cluster).await, &sender).await.replay.unwrap();
    let [shown] = &*replay.differences else { panic!("{replay:?}") };
    assert!(shown.would.starts_with(&format!("{}; sent 07 to ", shown.was)), "{shown:?}");
}

#[tokio::test(start_paused = true)]
async fn dry_run_shows_a_corrected_trap_after_much_other_traffic() {
    let decode = "(if (i32.eq (i32.load8_u (i32.const 65598)) (i32.const 120)) (then unreachable))";
    let (cluster, mut client) = start(&[], &Arc::default()).await;
    let manager = at_leader(&cluster).await;
    crate::modules::deploy(&manager, &Tally { decode, ..Tally::new(1, 1) }).await.unwrap();
    client.call(1, b"x".to_vec()).await;
    for request in 2..=260 {
        client.call(request, b"a".to_vec()).await;
    }
    leader(&cluster).await.group.state().flush_memtable().await.unwrap();
    let replay = dry_run(&manager, &Tally::new(1, 1)).await.replay.unwrap();
    let [shown] = &*replay.fixes else { panic!("{replay:?}") };
    assert!(shown.was.starts_with("trapped"), "{shown:?}");
}

#[tokio::test(start_paused = true)]
async fn trap_of_only_one_module_is_one_difference() {
    let traps = Tally { decode: ONE_COUNT_BUT_X_TRAPS, ..Tally::new(1, 1) };
    let succeeds = Tally { decode: ONE_COUNT, ..Tally::new(1, 1) };
    for (active, new, fixed) in [(&traps, &succeeds, 1), (&succeeds, &traps, 0)] {
        let (cluster, _client) = start(&[], &Arc::default()).await;
        let host = leader(&cluster).await;
        let manager = host.group.modules();
        crate::modules::deploy(manager, active).await.unwrap();
        host.group.state().flush_memtable().await.unwrap();
        let command = |key, name| keyed_command(active, key, name);
        propose(host, vec![command(1, b"a"), command(2, b"x"), command(3, b"b")]).await;
        propose(host, vec![command(4, b"c")]).await;
        // The commands are replayed before the flush, and repeated after it.
        for calls in [(4, 0), (0, 4)] {
            let replay = dry_run(manager, new).await.replay.unwrap();
            assert_eq!((replay.commands, replay.repeated), calls, "{replay:?}");
            assert_eq!((replay.differing, replay.fixed), (1, fixed), "{replay:?}");
            assert!(replay.complete && replay.compared_hashes == replay.entries, "{replay:?}");
            host.group.state().flush_memtable().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dry_run_leaves_out_a_command_that_was_paused() {
    let (cluster, _client) = start(&[], &Arc::default()).await;
    let host = leader(&cluster).await;
    let command = |key| keyed_command(&Tally::new(1, 1), key, b"a");
    propose(host, vec![Operation::RefuseAsPaused, command(1), command(2)]).await;
    for calls in [(1, 0), (0, 1)] {
        let replay = dry_run(host.group.modules(), &Tally::new(6, 1)).await.replay.unwrap();
        assert_eq!(
            ((replay.commands, replay.repeated), replay.differing),
            (calls, 1),
            "{replay:?}"
        );
        host.group.state().flush_memtable().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn new_kind_of_request_breaks_clients_except_in_a_rollback() {
    const FIRST: &[u8] = include_bytes!("../../modules/prebuilt/shards.wasm");
    const WITH_NEW_KIND: &[u8] = include_bytes!("../../modules/prebuilt/shards-2.wasm");
    let cluster = Cluster::start_alone().await;
    let manager = at_leader(&cluster).await;
    let deploy = async |code: &[u8]| {
        let hash = manager.upload(code.to_vec()).await.unwrap().hash;
        manager.activate(&crate::modules::request(hash)).await.unwrap();
    };
    let worst_change = async || {
        let report = manager
            .dry_run(WITH_NEW_KIND.to_vec(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
            .await;
        report.unwrap().changes[0].to_string()
    };
    deploy(FIRST).await;
    assert!(worst_change().await.starts_with("breaks     request"));
    deploy(WITH_NEW_KIND).await;
    deploy(FIRST).await;
    assert!(worst_change().await.starts_with("may break  request"));
}

#[tokio::test(start_paused = true)]
async fn dry_run_shows_a_failing_timer_that_only_the_new_module_sets() {
    let (cluster, _client) = start(&["a"], &Arc::default()).await;
    let manager = at_leader(&cluster).await;
    for (hook, is_shown) in [("nop", false), ("unreachable", true)] {
        let module = Tally { hook, decode: SETS_A_TIMER, ..Tally::new(1, 1) };
        let replay = dry_run(&manager, &module).await.replay.unwrap();
        assert_eq!(
            replay.differences.iter().any(|shown| shown.to == "timer t"),
            is_shown,
            "{replay:?}"
        );
    }
}
