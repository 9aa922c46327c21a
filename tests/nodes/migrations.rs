//! Tests migrations that take several steps, each with a log entry of its own.
//!
//! The three nodes are in memory, and time is virtual. The module (`memory/steps.rs`) is a key-value store with keys
//! of one byte. Step n of its migration writes the key `FIRST + n`, so the data shows which steps have run.
//!
//! The first tests write operations straight into the log. The later ones use the leader's module *manager*, which
//! serves the uploads, dry runs and activations of operators.

use std::sync::Arc;
use std::time::Duration;

use memory::steps::{CURSOR, FIRST, NO_CURSOR, StepModule, step_module};
use memory::{ClientConnection, Cluster, Host, NODES, limits, linearizable_query, wait_until};
use quorate_admin_api::{ActivationOutcome, MigrationOutcome, Mode, Transition};
use quorate_core::context::MODULE_DATA;
use quorate_core::entry::{CHUNK_BYTES_MAX, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::records::NotActivated;
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::state::{Order, StateView as _, Visit};
use quorate_core::{query, stored_modules};
use quorate_deployment::{ActivationRequest, Error, LogSelection};
use quorate_gateway::genesis::Genesis;
use quorate_protocol::v2::Outcome;
use quorate_storage::memory_disk::MemoryDisk;

use crate::dry_runs::CHECK_TIME;
use crate::memory;
use crate::modules::request;

/// Number of steps of most migrations here.
const STEPS: u32 = 60;
/// A value of `log_keep_bytes` that no test reaches.
const KEEP_WHOLE_LOG: u64 = 1 << 30;
/// The key that the module writes when a timer fires.
const NO_SESSION: [u8; 16] = [0; 16];

/// Returns version 1 of the module.
fn version_1() -> Vec<u8> {
    step_module(StepModule { version: 1, steps: 0, traps_at: None, sets_timer: false })
}

/// Returns a version 2 whose migration has `steps` steps.
fn with_steps(steps: u32) -> Vec<u8> {
    step_module(StepModule { version: 2, steps, traps_at: None, sets_timer: false })
}

/// Returns a version 2 whose migration traps.
fn failing_at(step: u32) -> Vec<u8> {
    let traps_at = Some(step);
    step_module(StepModule { version: 2, steps: STEPS, traps_at, sets_timer: false })
}

fn hash(module: &[u8]) -> ModuleHash {
    stored_modules::hash_of(module)
}

/// Starts a cluster with the module [`version_1`] and some data.
async fn start(log_keep_bytes: u64) -> (Cluster, ClientConnection) {
    let cluster = Cluster::start_with(move |_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(limits(), version_1()));
        setup.settings.log_keep_bytes = log_keep_bytes;
        setup.settings.tuning.log_entries_kept_min = 8;
        // With a slow disk, each step takes some time, so a test can act during a migration.
        setup.environment.driver.slow_disk(Duration::ZERO..=Duration::from_millis(40));
    })
    .await;
    let (mut client, _) = cluster.create_session().await;
    // The first argument of `call` is the request id, so the tests continue with 3.
    assert_eq!(client.call(1, put(b'k', b"v")).await, success(b""));
    assert_eq!(client.call(2, put(FIRST, b"old")).await, success(b""));
    (cluster, client)
}

fn put(key: u8, value: &[u8]) -> Vec<u8> {
    [&[b'p', key], value].concat()
}

fn get(key: u8) -> Vec<u8> {
    vec![b'g', key]
}

fn success(payload: &[u8]) -> Outcome {
    Outcome::Success { payload: payload.to_vec() }
}

async fn propose(host: &Host, operation: Operation) -> OperationResult {
    let applied = host.group.consensus().propose_operation(operation).await.unwrap();
    applied.results[0].clone()
}

async fn upload(host: &Host, module: &[u8]) {
    let chunks: Vec<_> = module.chunks(CHUNK_BYTES_MAX).collect();
    for (number, bytes) in chunks.iter().enumerate() {
        let chunk = Operation::ModuleChunk {
            hash: hash(module),
            number: number as u32,
            total: chunks.len() as u32,
            bytes: bytes.to_vec(),
        };
        assert_eq!(propose(host, chunk).await, OperationResult::Stored);
    }
}

fn activate(expected: &[u8], module: &[u8]) -> Operation {
    Operation::Activate { expected: Some(hash(expected)), hash: hash(module), argument: Vec::new() }
}

/// Begins the migration from [`version_1`] to `next`, and returns the leader.
async fn begin_migration(cluster: &Cluster, next: &[u8]) -> u64 {
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    upload(host, next).await;
    let result = propose(host, activate(&version_1(), next)).await;
    assert_eq!(result, OperationResult::Stepped { next: Some(1) });
    leader
}

/// Returns the number of the next step, as long as a migration needs more log entries.
fn next_step(host: &Host) -> Option<u32> {
    *host.group.apply_status().migration_step().borrow()
}

/// Returns true if some of the module's [`STEPS`] steps are left. Later steps only clean up.
fn is_migrating(host: &Host) -> bool {
    next_step(host).is_some_and(|next| next < STEPS)
}

async fn wait_for_step(host: &Host, step: u32) {
    let has_step = || next_step(host).is_some_and(|next| next >= step);
    wait_until("the migration reaches the step", has_step).await;
}

async fn wait_for_end(cluster: &Cluster) {
    let has_ended = |host: &Host| {
        let migration = query::migration(&*host.group.state().view());
        migration.unwrap().is_none() && next_step(host).is_none()
    };
    wait_until("the migration ends", || cluster.hosts.values().all(has_ended)).await;
    cluster.wait_until_equal().await;
}

fn state_version(host: &Host) -> u32 {
    let view = host.group.state().view();
    query::active_module(&*view).unwrap().unwrap().manifest.state_version
}

/// Reads a key of the module.
fn read(host: &Host, key: &[u8]) -> Option<Vec<u8>> {
    let view = host.group.state().view();
    view.get(&[&[MODULE_DATA], key].concat()).unwrap().map(|value| value.to_vec())
}

/// Checks that each step has written its number, and the byte that the previous step has passed to it, its *cursor*.
#[track_caller]
fn assert_migrated(cluster: &Cluster) {
    for host in cluster.hosts.values() {
        assert_eq!(state_version(host), 2);
        assert_eq!(read(host, &[FIRST]).unwrap(), [0, NO_CURSOR]);
        for step in 1..STEPS as u8 {
            assert_eq!(read(host, &[FIRST + step]).unwrap(), [step, CURSOR]);
        }
    }
}

#[track_caller]
fn assert_not_migrated(cluster: &Cluster) {
    for host in cluster.hosts.values() {
        assert_eq!(state_version(host), 1);
        assert_eq!(read(host, &[FIRST]).unwrap(), b"old");
        assert!((1..STEPS as u8).all(|step| read(host, &[FIRST + step]).is_none()));
    }
}

/// Repeats a command until the migration has ended. Returns the outcome and the number of refusals.
async fn call_after_migration(
    client: &mut ClientConnection,
    request: u64,
    payload: Vec<u8>,
) -> (Outcome, u32) {
    let mut refusals = 0;
    loop {
        match client.call(request, payload.clone()).await {
            Outcome::Migrating => tokio::time::sleep(Duration::from_millis(100)).await,
            outcome => return (outcome, refusals),
        }
        refusals += 1;
    }
}

async fn query_key(client: &mut ClientConnection, key: u8) -> Outcome {
    client.send(linearizable_query(1, vec![key])).await;
    client.answer().await.1
}

#[tokio::test(start_paused = true)]
async fn during_a_migration_commands_wait_and_queries_read_the_old_data() {
    let (cluster, mut client) = start(KEEP_WHOLE_LOG).await;
    let leader = begin_migration(&cluster, &with_steps(STEPS)).await;
    wait_for_step(&cluster.hosts[&leader], 5).await;
    assert_eq!(client.call(3, get(b'k')).await, Outcome::Migrating);
    assert_eq!(query_key(&mut client, FIRST).await, success(b"old"));
    assert_eq!(query_key(&mut client, FIRST + 1).await, success(b""));
    assert!(is_migrating(&cluster.hosts[&leader]));
    let (outcome, refusals) = call_after_migration(&mut client, 3, get(FIRST)).await;
    assert_eq!(outcome, success(&[0, NO_CURSOR]));
    assert!(refusals > 0);
    wait_for_end(&cluster).await;
    assert_migrated(&cluster);
    assert_eq!(query_key(&mut client, FIRST + 1).await, success(&[1, CURSOR]));
}

#[tokio::test(start_paused = true)]
async fn during_a_migration_sessions_expire_and_timers_wait() {
    // The module records each event as one of these bytes, under the id of the event's session.
    const CREATED: u8 = 2;
    const ENDED: u8 = 3;
    const TIMER: u8 = 5;
    let (cluster, mut client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let now = query::meta(&*host.group.state().view()).unwrap().time_us;
    let due = now + 500_000;
    let set_timer = [&b"t"[..], &due.to_le_bytes()].concat();
    assert_eq!(client.call(3, set_timer).await, success(b""));
    let mut other = cluster.connect().await;
    let creation_key = [2; 16];
    let timeout_ms = 1000;
    let session = other.create_with(creation_key, timeout_ms).await.session;
    other.disconnect().await;
    begin_migration(&cluster, &with_steps(STEPS)).await;

    // The session expires and the timer becomes due, but the module sees neither before the migration ends.
    let exists = || query::session(&*host.group.state().view(), session).unwrap().is_some();
    wait_until("the session expires", || !exists()).await;
    wait_until("the timer is due", || host.driver.wall_us() > due + 200_000).await;
    assert!(is_migrating(host));
    assert_eq!(read(host, &session.0), Some(vec![CREATED]));
    assert_eq!(read(host, &NO_SESSION), None);
    wait_for_end(&cluster).await;
    assert_eq!(read(host, &session.0), Some(vec![ENDED]));
    wait_until("the timer fires", || read(host, &NO_SESSION) == Some(vec![TIMER])).await;
}

#[tokio::test(start_paused = true)]
async fn timer_of_the_last_migration_step_fires() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let options = StepModule { version: 2, steps: 3, traps_at: None, sets_timer: true };
    begin_migration(&cluster, &step_module(options)).await;
    wait_for_end(&cluster).await;
    let host = cluster.hosts.values().next().unwrap();
    wait_until("the timer fires", || read(host, &NO_SESSION).is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_continues_to_undo_a_failed_migration() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let leader = begin_migration(&cluster, &failing_at(30)).await;
    let host = &cluster.hosts[&leader];
    // Transfer the leadership shortly before step 30 traps.
    wait_for_step(host, 28).await;
    host.group.transfer_leadership(Duration::from_secs(10)).await;
    wait_for_end(&cluster).await;
    assert_not_migrated(&cluster);
}

/// Cuts the power of a disk, which loses all writes that were not synced.
fn lose_power(disk: &MemoryDisk) {
    // The disk offers numbered choices for what becomes of each such write. Always taking the last one keeps nothing.
    disk.lose_power(&mut |choice_count| choice_count - 1);
}

#[tokio::test(start_paused = true)]
async fn migration_continues_after_power_losses() {
    // The leader loses power after step 10, and then each node in turn after step 25.
    let (mut cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let mut client = cluster.connect().await;
    let creation_key = [3; 16];
    let timeout_ms = 3_600_000;
    let credentials = client.create_with(creation_key, timeout_ms).await;
    let leader = begin_migration(&cluster, &with_steps(STEPS)).await;
    wait_for_step(&cluster.hosts[&leader], 10).await;
    let disk = cluster.kill_node(leader).await;
    lose_power(&disk);
    let next = cluster.leader().await;
    assert!(is_migrating(&cluster.hosts[&next]));
    cluster.start_node(leader, disk).await;
    wait_for_step(&cluster.hosts[&next], 25).await;
    for node in 1..=NODES {
        let disk = cluster.kill_node(node).await;
        lose_power(&disk);
        cluster.start_node(node, disk).await;
    }
    wait_for_end(&cluster).await;
    assert_migrated(&cluster);
    let mut client = cluster.resume(&credentials).await;
    let (outcome, _) = call_after_migration(&mut client, 1, get(b'k')).await;
    assert_eq!(outcome, success(b"v"));
}

#[tokio::test(start_paused = true)]
async fn node_with_a_snapshot_from_the_middle_can_lead_a_migration() {
    // The nodes keep as little log as they may, so the stopped node will need a snapshot.
    let (mut cluster, _client) = start(1).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower(leader);
    let disk = cluster.stop_node(behind).await;
    // Slow steps leave time to purge the log and to send a snapshot.
    for host in cluster.hosts.values() {
        host.driver.slow_apply(Duration::from_millis(400));
    }
    begin_migration(&cluster, &with_steps(STEPS)).await;
    let host = &cluster.hosts[&leader];
    wait_until("the first steps are purged from the log", || {
        // The migration has passed step 12, and the log has at most 20 entries left.
        let is_log_short = host.first_entry() + 20 > host.last_entry();
        is_log_short && next_step(host) > Some(12)
    })
    .await;
    cluster.start_node(behind, disk).await;
    let host = &cluster.hosts[&behind];
    wait_until("the node takes part in the migration", || next_step(host).is_some()).await;
    assert!(is_migrating(host));
    assert!(host.metrics.snapshot_bytes.get() > 0);
    cluster.hosts[&leader].group.transfer_leadership(Duration::from_secs(10)).await;
    wait_for_end(&cluster).await;
    assert_migrated(&cluster);
}

/// Returns all data of a node, except for modules and for `keys::META`, which changes with each entry.
fn data(cluster: &Cluster) -> Vec<(Vec<u8>, Vec<u8>)> {
    let view = cluster.hosts.values().next().unwrap().group.state().view();
    let mut data = Vec::new();
    // The scan starts after `keys::META`. The prefixes 0x30 and 0x31 hold modules and their chunks.
    view.scan(&[1], None, Order::Ascending, &mut |key, value| {
        if !matches!(key[0], 0x30 | 0x31) {
            data.push((key.to_vec(), value.to_vec()));
        }
        Visit::More
    })
    .unwrap();
    data
}

#[tokio::test(start_paused = true)]
async fn failed_migration_step_undoes_the_migration() {
    let (cluster, mut client) = start(KEEP_WHOLE_LOG).await;
    let before = data(&cluster);
    begin_migration(&cluster, &failing_at(STEPS / 2)).await;
    wait_for_end(&cluster).await;
    assert_not_migrated(&cluster);
    assert_eq!(data(&cluster), before);
    let (outcome, _) = call_after_migration(&mut client, 3, get(FIRST)).await;
    assert_eq!(outcome, success(b"old"));
    // A repaired module can migrate afterwards.
    begin_migration(&cluster, &with_steps(STEPS)).await;
    wait_for_end(&cluster).await;
    assert_migrated(&cluster);
}

#[tokio::test(start_paused = true)]
async fn rollback_aborts_a_migration_and_other_modules_must_wait() {
    let (cluster, mut client) = start(KEEP_WHOLE_LOG).await;
    let next = with_steps(STEPS);
    let other = with_steps(1);
    let host = &cluster.hosts[&cluster.leader().await];
    upload(host, &other).await;
    begin_migration(&cluster, &next).await;
    wait_for_step(host, 10).await;

    // A third module is refused, whether it expects to replace the old module or the new one.
    let result = propose(host, activate(&version_1(), &other)).await;
    assert_eq!(result, OperationResult::Refused(Refusal::Superseded));
    let result = propose(host, activate(&next, &other)).await;
    assert_eq!(result, OperationResult::NotActivated(NotActivated::NotExpected));

    // Activating the old module again undoes the migration, in further steps.
    let result = propose(host, activate(&version_1(), &version_1())).await;
    assert!(matches!(result, OperationResult::Stepped { next: Some(_) }));
    wait_for_end(&cluster).await;
    assert_not_migrated(&cluster);
    let (outcome, _) = call_after_migration(&mut client, 3, get(FIRST)).await;
    assert_eq!(outcome, success(b"old"));
    let result = propose(host, activate(&version_1(), &other)).await;
    assert_eq!(result, OperationResult::Activated { hash: hash(&other) });
}

#[tokio::test(start_paused = true)]
async fn activation_returns_after_the_migration() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    let failing = manager.upload(failing_at(STEPS / 2)).await.unwrap().hash;
    let error = manager.activate(&request(failing)).await.unwrap_err();
    assert_eq!(error.code(), "module-migration-failed", "{error}");
    wait_for_end(&cluster).await;
    assert_not_migrated(&cluster);
    let repaired = manager.upload(with_steps(STEPS)).await.unwrap().hash;
    let activated = manager.activate(&request(repaired)).await.unwrap();
    assert_eq!((activated.outcome, activated.hash), (ActivationOutcome::Activated, repaired));
    wait_for_end(&cluster).await;
    assert_migrated(&cluster);
}

/// The last steps of a migration only clean up, and come after the activation of its module.
#[tokio::test(start_paused = true)]
async fn next_deployment_waits_for_the_last_steps_of_a_migration() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    let correction = manager.upload(with_steps(1)).await.unwrap().hash;
    begin_migration(&cluster, &with_steps(STEPS)).await;
    let mut step = host.group.apply_status().migration_step();
    step.wait_for(|_| state_version(host) == 2).await.unwrap();
    assert!(next_step(host).is_some(), "the migration has ended too early for this test");

    let mut request = request(correction);
    request.terms.accepted = ["unchecked-data", "lower-version"].map(str::to_owned).into();
    let activated = manager.check_and_activate(&request).await.unwrap();
    assert_eq!((activated.outcome, activated.hash), (ActivationOutcome::Activated, correction));
}

#[tokio::test(start_paused = true)]
async fn operator_aborts_a_migration_by_activating_the_active_module() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    let next = with_steps(STEPS);
    let other = with_steps(1);
    manager.upload(next.clone()).await.unwrap();
    manager.upload(other.clone()).await.unwrap();
    let activation = request(hash(&next));
    let meanwhile = async {
        wait_for_step(host, 10).await;
        let reinstall =
            |module| ActivationRequest { mode: Mode::Reinstall, ..request(hash(module)) };
        // The migration to `next` keeps the data, so it cannot stand in for a reinstall of that module.
        for refused in [request(hash(&other)), reinstall(&other), reinstall(&next)] {
            assert_eq!(manager.activate(&refused).await.unwrap_err(), Error::Migrating);
            assert_eq!(manager.check(&refused).await.unwrap_err(), Error::Migrating);
        }
        for module in [&other, &next] {
            let dry_run = manager
                .dry_run(module.clone(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
                .await;
            assert_eq!(dry_run.unwrap_err(), Error::Migrating);
        }
        // Flush in the middle of the migration. The dry run at the end of this test starts its
        // replay from here.
        host.group.state().flush_memtable().await.unwrap();

        // A repeated request waits for the same migration, so the abort fails it too.
        let abort = request(hash(&version_1()));
        let (repeated, aborted) =
            tokio::join!(manager.activate(&activation), manager.activate(&abort));
        assert_eq!(repeated.unwrap_err(), Error::MigrationAborted);
        aborted.unwrap()
    };
    let (activated, aborted) = tokio::join!(manager.activate(&activation), meanwhile);
    assert_eq!(activated.unwrap_err(), Error::MigrationAborted);
    assert_eq!(aborted.outcome, ActivationOutcome::MigrationAborted);
    assert_eq!(aborted.hash, hash(&version_1()));
    wait_for_end(&cluster).await;
    assert_not_migrated(&cluster);

    // Dry runs and activations work again. But the last flush was during the migration, so nothing can be replayed.
    let report = manager
        .dry_run(other.clone(), Mode::Auto, Vec::new(), CHECK_TIME, Default::default())
        .await
        .unwrap();
    assert_eq!(report.migration.unwrap().outcome, MigrationOutcome::Success);
    let stopped_because = report.replay.unwrap().stopped_because.unwrap();
    assert_eq!(stopped_because, "on the state of the last flush, another migration is running");
    let activated = manager.activate(&request(hash(&other))).await.unwrap();
    assert_eq!(activated.outcome, ActivationOutcome::Activated);
}

#[tokio::test(start_paused = true)]
async fn request_with_a_different_argument_does_not_join_a_migration() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    let next = with_steps(STEPS);
    manager.upload(next.clone()).await.unwrap();
    let [euros, dollars, none] = ["EUR", "USD", ""]
        .map(|argument| ActivationRequest { argument: argument.into(), ..request(hash(&next)) });
    let meanwhile = async {
        wait_for_step(host, 10).await;
        let checked = manager.check(&dollars).await.unwrap_err();
        assert!(checked.to_string().contains("a different argument"), "{checked}");
        assert_eq!(manager.activate(&dollars).await.unwrap_err(), checked);
        tokio::try_join!(manager.activate(&euros), manager.activate(&none))
    };
    let (first, joined) = tokio::try_join!(manager.activate(&euros), meanwhile).unwrap();
    assert_eq!(joined, (first.clone(), first));
}

#[tokio::test(start_paused = true)]
async fn dry_run_executes_all_steps_and_ends_with_its_caller() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    let dry_run =
        |module| manager.dry_run(module, Mode::Auto, Vec::new(), CHECK_TIME, Default::default());
    let before = (host.last_entry(), host.state());
    let report = dry_run(with_steps(STEPS)).await.unwrap();
    let migration = report.migration.unwrap();
    assert_eq!(
        (&report.transition, &migration.outcome),
        (&Transition::Migrate, &MigrationOutcome::Success)
    );
    assert_eq!(migration.keys_written, u64::from(STEPS));
    let migration = dry_run(failing_at(7)).await.unwrap().migration.unwrap();
    assert_eq!(migration.outcome.to_string(), "module-migration-failed");
    assert!(migration.message.unwrap().contains("its migration trapped: wasm"));
    assert_eq!((host.last_entry(), host.state()), before);
    // The log of modules has no lines from dry runs.
    let module = Some(hash(&failing_at(7)));
    let lines = LogSelection { module, limit: 1, ..LogSelection::default() };
    assert_eq!(manager.module_log().select(&lines), []);

    // Only one dry run runs at a time. Dropping its future ends it, and lets the next one start.
    let endless = with_steps(u32::MAX);
    let endless_hash = hash(&endless);
    let mut running = Box::pin(dry_run(endless));
    // Drive the endless dry run until it has compiled its module.
    while !manager.loader().is_ready(endless_hash) {
        assert!(futures::poll!(&mut running).is_pending());
        tokio::task::yield_now().await;
    }
    assert_eq!(dry_run(with_steps(STEPS)).await.unwrap_err(), Error::Busy);
    drop(running);
    // The dropped dry run may need a moment to end.
    let report = loop {
        match dry_run(with_steps(STEPS)).await {
            Err(Error::Busy) => tokio::task::yield_now().await,
            report => break report,
        }
    };
    report.unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn upload_during_a_migration_does_not_replace_its_module() {
    let (cluster, _client) = start(KEEP_WHOLE_LOG).await;
    let host = &cluster.hosts[&cluster.leader().await];
    let manager = host.group.modules();
    // Version 1, these 62 modules and `next` are the maximum of 64.
    for number in 0..62 {
        // Each number of steps gives a module with a different hash.
        manager.upload(with_steps(100 + number)).await.unwrap();
    }
    let next = manager.upload(with_steps(STEPS)).await.unwrap().hash;
    // An upload evicts no recent module, because somebody may be about to activate it. Five minutes later, it does.
    let error = manager.upload(with_steps(300)).await.unwrap_err();
    assert_eq!(error, Error::NoRoom);
    tokio::time::sleep(Duration::from_secs(300)).await;
    let activation = request(next);
    let meanwhile = async {
        wait_for_step(host, 10).await;
        manager.upload(with_steps(300)).await.unwrap();
    };
    let (activated, ()) = tokio::join!(manager.activate(&activation), meanwhile);
    assert_eq!(activated.unwrap().hash, next);
    let view = host.group.state().view();
    assert_eq!(stored_modules::modules(&*view).unwrap().len(), stored_modules::MODULES_MAX);
}
