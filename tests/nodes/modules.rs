//! Tests modules that are uploaded, activated and rolled back while the cluster serves.
//!
//! The three nodes are in memory, and time is virtual. The module is tally (`tests/src/tally.rs`): a command is a name,
//! and the response is the module's version and how often it has counted that name. `Tally::new` takes the version and
//! the state version, which is the version of the data's format. `Tally::second()` is version 2, which migrates from
//! and to state version 1.

use std::sync::Arc;
use std::time::Duration;

use memory::{ClientConnection, Cluster, Host, ModuleFaults, admin_address, wait_until};
use quorate_admin_api::{ActivationOutcome, Mode};
use quorate_core::entry::Operation;
use quorate_core::limits::Limits;
use quorate_core::module::ModuleHash;
use quorate_core::state::{Order, StateView as _, Visit};
use quorate_core::{keys, query, stored_modules};
use quorate_deployment::{
    ActivatedModule, ActivationRequest, Error, LogLine, ModuleManager, Quorum,
};
use quorate_engine::Diagnostic;
use quorate_gateway::genesis::Genesis;
use quorate_protocol::v2::Outcome;
use quorate_raft::NotLeader;
use quorate_raft::rpc::{Kind, Readiness};
use quorate_tests::tally::{PANICS, REFUSES, Tally, counted};

use crate::memory;

/// Starts a cluster with version 1 of the module tally.
pub(crate) async fn tally_cluster() -> Cluster {
    Cluster::start_with(|_, setup| setup.use_tally()).await
}

pub(crate) async fn leader(cluster: &Cluster) -> &Host {
    &cluster.hosts[&cluster.leader().await]
}

/// Returns the leader's module manager, which uploads and activates modules.
pub(crate) async fn at_leader(cluster: &Cluster) -> ModuleManager {
    leader(cluster).await.group.modules().clone()
}

/// Returns a request to activate a module once the nodes that answer have compiled it.
pub(crate) fn request(hash: ModuleHash) -> ActivationRequest {
    ActivationRequest {
        hash,
        mode: Mode::Auto,
        expected: None,
        quorum: Quorum::MajorityOnceCompiled,
        wait: Duration::from_secs(60),
        argument: Vec::new(),
        terms: Default::default(),
    }
}

/// Uploads and activates a module.
pub(crate) async fn deploy(
    manager: &ModuleManager,
    module: &Tally,
) -> Result<ActivatedModule, Error> {
    let uploaded = manager.upload(module.wasm()).await?;
    manager.activate(&request(uploaded.hash)).await
}

pub(crate) fn hash(module: &Tally) -> ModuleHash {
    stored_modules::hash_of(&module.wasm())
}

pub(crate) fn active_module(host: &Host) -> ModuleHash {
    let view = host.group.state().view();
    query::active_module(&*view).unwrap().unwrap().hash
}

/// Waits until all nodes have compiled a module.
pub(crate) async fn wait_until_ready(cluster: &Cluster, module: ModuleHash) {
    wait_until("all nodes have compiled the module", || {
        let mut hosts = cluster.hosts.values();
        hosts.all(|host| host.group.modules().loader().is_ready(module))
    })
    .await;
}

/// Returns the outcome with which this version of tally reports this count.
pub(crate) fn success(version: u8, count: u64) -> Outcome {
    Outcome::Success { payload: counted(version, count) }
}

/// A client that counts names.
struct Counter {
    client: ClientConnection,
    /// The next request id.
    next: u64,
}

impl Counter {
    async fn start(cluster: &Cluster) -> Self {
        let (client, _) = cluster.create_session().await;
        Self { client, next: 1 }
    }

    async fn count(&mut self, name: &str) -> Outcome {
        let outcome = self.client.call(self.next, name.as_bytes().to_vec()).await;
        self.next += 1;
        outcome
    }
}

#[tokio::test(start_paused = true)]
async fn followers_can_wait_for_the_module_that_the_leader_has_activated() {
    let cluster = tally_cluster().await;
    let activated = deploy(&at_leader(&cluster).await, &Tally::second()).await.unwrap();
    // The commit needs only one follower, so the other one may still lack the entry.
    let mut with_entry = cluster.hosts.values().filter(|host| host.last_entry() >= activated.index);
    let follower = with_entry.find(|host| active_module(host) != activated.hash).unwrap();
    follower.group.apply_status().wait_for_activation().await;
    assert_eq!(active_module(follower), activated.hash);
}

#[tokio::test(start_paused = true)]
async fn all_nodes_activate_a_compiled_module_at_the_same_index() {
    let cluster = tally_cluster().await;
    let mut counter = Counter::start(&cluster).await;
    assert_eq!(counter.count("a").await, success(1, 1));
    let manager = at_leader(&cluster).await;
    let second = Tally::second();
    let uploaded = manager.upload(second.wasm()).await.unwrap();
    assert_eq!((uploaded.chunks, uploaded.stored), (1, 1));
    assert_eq!(uploaded.manifest.version, "2.0.0");
    // Nodes compile an uploaded module without a request.
    wait_until_ready(&cluster, uploaded.hash).await;
    assert_eq!(counter.count("a").await, success(1, 2));
    let activated = manager.activate(&request(uploaded.hash)).await.unwrap();
    assert_eq!((activated.hash, activated.outcome), (uploaded.hash, ActivationOutcome::Activated));
    assert_eq!(counter.count("a").await, success(2, 3));
    cluster.wait_until_equal().await;
    for host in cluster.hosts.values() {
        let view = host.group.state().view();
        let active = query::active_module(&*view).unwrap().unwrap();
        assert_eq!((active.hash, active.index), (uploaded.hash, activated.index));
    }

    // A repeated deployment proposes nothing.
    let before = leader(&cluster).await.last_entry();
    let repeated = deploy(&manager, &second).await.unwrap();
    let expected = (activated.index, ActivationOutcome::AlreadyActive);
    assert_eq!((repeated.index, repeated.outcome), expected);
    assert_eq!(leader(&cluster).await.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn invalid_activation_is_not_proposed() {
    let cluster = tally_cluster().await;
    let mut counter = Counter::start(&cluster).await;
    counter.count("a").await;
    let manager = at_leader(&cluster).await;
    let other_name = Tally { name: "other", ..Tally::new(9, 1) };
    let other_state = Tally::new(3, 3);
    for module in [&other_name, &other_state] {
        manager.upload(module.wasm()).await.unwrap();
    }
    let before = leader(&cluster).await.last_entry();

    // A module with a different name does not fit the data.
    let error = manager.activate(&request(hash(&other_name))).await.unwrap_err();
    assert_eq!(error.code(), "module-name");
    let install = ActivationRequest { mode: Mode::Install, ..request(hash(&other_name)) };
    assert_eq!(manager.activate(&install).await.unwrap_err().code(), "module-not-empty");

    // Neither does a state version without a migration.
    let error = manager.activate(&request(hash(&other_state))).await.unwrap_err();
    let Error::NoMigration { from, to, .. } = error else {
        panic!("{error}");
    };
    assert_eq!((from, to), (1, 3));

    // A module that was never uploaded, and an empty one.
    let unknown = ModuleHash([9; 32]);
    let error = manager.activate(&request(unknown)).await.unwrap_err();
    assert_eq!(error, Error::Unknown(unknown));
    // These bytes are only the header of a WebAssembly file.
    let error = manager.upload(b"\0asm\x01\0\0\0".to_vec()).await.unwrap_err();
    assert_eq!(error.code(), "module-rejected");

    // The request expects to replace a module that is not active.
    let expected = Some(hash(&other_name));
    let late = ActivationRequest { expected, ..request(hash(&other_state)) };
    let error = manager.activate(&late).await.unwrap_err();
    assert_eq!(error, Error::Superseded { active: hash(&Tally::new(1, 1)) });

    assert_eq!(leader(&cluster).await.last_entry(), before);
    assert_eq!(counter.count("a").await, success(1, 2));
}

#[tokio::test(start_paused = true)]
async fn follower_names_the_leader_to_operators() {
    let cluster = tally_cluster().await;
    let leader = cluster.leader().await;
    let follower = &cluster.hosts[&cluster.follower(leader)];
    let error = deploy(follower.group.modules(), &Tally::second()).await.unwrap_err();
    let named = NotLeader { leader: Some(leader), admin: Some(admin_address(leader)) };
    assert_eq!(error, Error::NotLeader(named));
}

#[tokio::test(start_paused = true)]
async fn other_module_needs_an_empty_store_or_deletes_the_data() {
    let cluster = tally_cluster().await;
    let manager = at_leader(&cluster).await;
    let other = |version, name| Tally { name, ..Tally::new(version, 4) };
    // The store is empty, so a module with any name is accepted.
    deploy(&manager, &other(4, "other")).await.unwrap();
    let mut counter = Counter::start(&cluster).await;
    assert_eq!(counter.count("a").await, success(4, 1));

    // Now there is data. The next name needs a reinstall, which deletes it.
    let next = other(5, "third");
    let error = deploy(&manager, &next).await.unwrap_err();
    assert_eq!(error.code(), "module-name");
    assert_eq!(counter.count("a").await, success(4, 2));
    let reinstall = ActivationRequest { mode: Mode::Reinstall, ..request(hash(&next)) };
    manager.activate(&reinstall).await.unwrap();
    assert_eq!(counter.count("a").await, success(5, 1));

    // Only a repeat, which expects the replaced module, may name the active one. It deletes nothing.
    for expected in [None, Some(hash(&next))] {
        let again = ActivationRequest { expected, ..reinstall.clone() };
        assert_eq!(manager.check(&again).await.unwrap_err(), Error::ReinstallOfActive);
        assert_eq!(manager.activate(&again).await.unwrap_err(), Error::ReinstallOfActive);
    }
    let repeat = ActivationRequest { expected: Some(hash(&other(4, "other"))), ..reinstall };
    manager.check_and_activate(&repeat).await.unwrap();
    assert_eq!(counter.count("a").await, success(5, 2));
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn one_of_two_concurrent_activations_succeeds() {
    let cluster = tally_cluster().await;
    let manager = at_leader(&cluster).await;
    let modules = [Tally::new(2, 1), Tally::new(3, 1)];
    for module in &modules {
        manager.upload(module.wasm()).await.unwrap();
    }
    let expected = Some(hash(&Tally::new(1, 1)));
    let [first, second] =
        modules.each_ref().map(|module| ActivationRequest { expected, ..request(hash(module)) });
    let results = tokio::join!(manager.activate(&first), manager.activate(&second));
    let (activated, error) = match results {
        (Ok(activated), Err(error)) | (Err(error), Ok(activated)) => (activated.hash, error),
        other => panic!("{other:?}"),
    };
    assert_eq!(error, Error::Superseded { active: activated });
    cluster.wait_until_equal().await;
    for host in cluster.hosts.values() {
        assert_eq!(active_module(host), activated);
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_continues_an_upload() {
    let mut cluster = tally_cluster().await;
    let leader = cluster.leader().await;
    let manager = cluster.hosts[&leader].group.modules().clone();
    // 900 KiB make four chunks.
    let module = Tally { padding: 900 << 10, ..Tally::second() };
    for host in cluster.hosts.values() {
        // Each chunk takes longer than the interval of `wait_until`, so the upload cannot end between two polls.
        host.driver.slow_disk(Duration::from_millis(30)..=Duration::from_millis(100));
    }
    let uploading = manager.upload(module.wasm());
    let interrupting = async {
        wait_until("two chunks are stored", || {
            let view = cluster.hosts[&leader].group.state().view();
            let record = stored_modules::module(&*view, hash(&module)).unwrap();
            record.is_some_and(|record| record.present >= 2)
        })
        .await;
        cluster.network.isolate(leader);
        cluster.new_leader(leader).await;
        cluster.network.heal();
    };
    let (interrupted, ()) = tokio::join!(uploading, interrupting);
    let error = interrupted.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown | Error::NotLeader(_)), "{error}");

    // The new leader stores only the missing chunks. At least two of the four were stored before
    // the interruption.
    let disk = cluster.stop_node(leader).await;
    let uploaded = at_leader(&cluster).await.upload(module.wasm()).await.unwrap();
    assert_eq!(uploaded.chunks, 4);
    assert!((1..=2).contains(&uploaded.stored), "{uploaded:?}");
    cluster.start_node(leader, disk).await;
    at_leader(&cluster).await.activate(&request(uploaded.hash)).await.unwrap();
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn activation_does_not_wait_for_a_node_that_is_down() {
    let mut cluster = tally_cluster().await;
    let mut counter = Counter::start(&cluster).await;
    counter.count("a").await;
    let follower = cluster.follower(cluster.leader().await);
    let disk = cluster.stop_node(follower).await;
    let manager = at_leader(&cluster).await;
    let second = manager.upload(Tally::second().wasm()).await.unwrap().hash;
    manager.activate(&request(second)).await.unwrap();
    assert_eq!(counter.count("a").await, success(2, 2));
    // The follower compiles the module when it applies the activation.
    cluster.start_node(follower, disk).await;
    cluster.wait_until_equal().await;
    assert_eq!(active_module(&cluster.hosts[&follower]), second);
}

#[tokio::test(start_paused = true)]
async fn module_that_one_node_rejects_is_not_activated() {
    let mut cluster = tally_cluster().await;
    let follower = cluster.follower(cluster.leader().await);
    let disk = cluster.stop_node(follower).await;
    let faults = Arc::new(ModuleFaults::default());
    // With this fault, the follower rejects exactly these bytes of code, and gives the reason "module-strict".
    *faults.rejected_code.lock().unwrap() = Some(Tally::second().wasm());
    cluster.try_start_node(follower, disk, |setup| setup.inject(&faults)).await.unwrap();
    let error = deploy(&at_leader(&cluster).await, &Tally::second()).await.unwrap_err();
    let Error::NodeRejects { node, code, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!((*node, &**code), (follower, "module-strict"));
    assert_eq!(active_module(leader(&cluster).await), hash(&Tally::new(1, 1)));
}

/// The log gets a chunk with the module's hash but other bytes. A deployment of that module must still succeed.
#[tokio::test(start_paused = true)]
async fn upload_replaces_wrong_chunks() {
    let cluster = tally_cluster().await;
    let second = Tally::second();
    let wrong = Operation::ModuleChunk {
        hash: hash(&second),
        number: 0,
        total: 1,
        bytes: b"something else".to_vec(),
    };
    leader(&cluster).await.group.gateway().propose(wrong).await.unwrap();
    deploy(&at_leader(&cluster).await, &second).await.unwrap();
    assert_eq!(active_module(leader(&cluster).await), hash(&second));
}

#[tokio::test(start_paused = true)]
async fn activation_waits_while_readiness_calls_are_lost() {
    let cluster = tally_cluster().await;
    let manager = at_leader(&cluster).await;
    let second = manager.upload(Tally::second().wasm()).await.unwrap().hash;
    cluster.network.lose_calls(Some(Kind::ModuleReady));
    let request = request(second);
    let healing = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(active_module(leader(&cluster).await), hash(&Tally::new(1, 1)));
        cluster.network.lose_calls(None);
    };
    let (activated, ()) = tokio::join!(manager.activate(&request), healing);
    activated.unwrap();
    // The loader answers these calls. It tells a compiled module from one that was never uploaded.
    let loader = manager.loader();
    assert_eq!(loader.readiness(second), Readiness::Ready);
    assert_eq!(loader.readiness(ModuleHash([3; 32])), Readiness::Absent);
}

#[tokio::test(start_paused = true)]
async fn rollback_uses_the_available_migration() {
    let cluster = tally_cluster().await;
    let mut counter = Counter::start(&cluster).await;
    let manager = at_leader(&cluster).await;
    let one = Tally::new(1, 1);
    counter.count("a").await;
    // Equal state versions need no migration.
    deploy(&manager, &Tally::new(6, 1)).await.unwrap();
    assert_eq!(counter.count("a").await, success(6, 2));
    let view = leader(&cluster).await.group.state().view();
    let previous =
        stored_modules::previously_active_module(&stored_modules::activations(&*view).unwrap());
    assert_eq!(previous, Some(hash(&one)));
    manager.activate(&request(hash(&one))).await.unwrap();
    assert_eq!(counter.count("a").await, success(1, 3));
    // The active module can migrate to the old state version.
    deploy(&manager, &Tally::second()).await.unwrap();
    assert_eq!(counter.count("a").await, success(2, 4));
    manager.activate(&request(hash(&one))).await.unwrap();
    assert_eq!(counter.count("a").await, success(1, 5));
    // A rollback is refused if neither module has a migration for it.
    let without_migration = Tally { version: 7, migrates_down_to: Vec::new(), ..Tally::second() };
    deploy(&manager, &without_migration).await.unwrap();
    let before = leader(&cluster).await.last_entry();
    let error = manager.activate(&request(hash(&one))).await.unwrap_err();
    assert_eq!(error.code(), "module-state-version");
    assert_eq!(leader(&cluster).await.last_entry(), before);
    // The active module still cannot migrate down. But this module with state version 1 brings its
    // own migration from state version 2, so it is accepted.
    let with_migration = Tally { version: 8, migrates_from: vec![2], ..one };
    deploy(&manager, &with_migration).await.unwrap();
    assert_eq!(counter.count("a").await, success(8, 6));
    cluster.wait_until_equal().await;
}

/// Returns all data of a node, except for [`keys::META`], which changes with each entry.
fn data(host: &Host) -> Vec<(Vec<u8>, Vec<u8>)> {
    let view = host.group.state().view();
    let mut data = Vec::new();
    view.scan(&[], None, Order::Ascending, &mut |key, value| {
        if key != keys::META {
            data.push((key.to_vec(), value.to_vec()));
        }
        Visit::More
    })
    .unwrap();
    data
}

/// Checks that a node has logged one failed activation of `target`. The log lines come from `active`, because that
/// module runs the migration of a rollback. They must show a panic exactly if that migration panics.
fn assert_logged_failed_rollback(host: &Host, active: &Tally, target: &Tally) {
    let failed = host.group.modules().module_log().failed_activations();
    assert_eq!(failed.len(), 1);
    assert_eq!(failed[0].module, hash(target));
    let lines = &failed[0].lines;
    assert!(lines.iter().all(|line| line.module == hash(active)), "{failed:?}");
    // The code in `PANICS` reports this file and line.
    let is_panic = |line: &LogLine| {
        matches!(&line.event, Diagnostic::Panicked { file, line: 17, .. }
            if file == "src/tally.rs")
    };
    assert_eq!(lines.iter().any(is_panic), active.migrate_down == PANICS, "{failed:?}");
}

#[tokio::test(start_paused = true)]
async fn failed_rollback_changes_no_data_and_tells_the_reason() {
    let one = Tally::new(1, 1);
    // The code with which the migration back to version 1 ends, and the words that the error must have.
    for (migrate_down, reason) in [
        (PANICS, "panicked at src/tally.rs:17: it does not fit"),
        ("(unreachable)", "trapped: wasm-trap"),
        (REFUSES, "answered error 7: cannot be moved"),
    ] {
        let cluster = tally_cluster().await;
        let mut counter = Counter::start(&cluster).await;
        assert_eq!(counter.count("a").await, success(1, 1));
        let manager = at_leader(&cluster).await;
        let active = Tally { migrate_down, ..Tally::second() };
        deploy(&manager, &active).await.unwrap();
        assert_eq!(counter.count("a").await, success(2, 2));
        cluster.wait_until_equal().await;
        let before: Vec<_> = cluster.hosts.values().map(data).collect();
        let error = manager.activate(&request(hash(&one))).await.unwrap_err();
        assert_eq!(error.code(), "module-migration-failed", "{error}");
        assert!(error.to_string().contains(reason), "{error}");
        cluster.wait_until_equal().await;
        let after: Vec<_> = cluster.hosts.values().map(data).collect();
        assert_eq!(after, before);
        for host in cluster.hosts.values() {
            assert_eq!(active_module(host), hash(&active));
            assert_logged_failed_rollback(host, &active, &one);
        }
        assert_eq!(counter.count("a").await, success(2, 3));
        let metrics = leader(&cluster).await.metrics.encode();
        let sample = r#"quorate_module_activations_total{outcome="module-migration-failed"} 1"#;
        assert!(metrics.contains(sample), "{metrics}");
        // A repaired module can be rolled back.
        let repaired = Tally { version: 3, migrate_down: "", ..active };
        deploy(&manager, &repaired).await.unwrap();
        manager.activate(&request(hash(&one))).await.unwrap();
        assert_eq!(counter.count("a").await, success(1, 4));
        cluster.wait_until_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn sender_of_a_waiting_binary_request_stays_stored() {
    fn greeter(number: usize) -> Vec<u8> {
        let text = include_str!("../cluster/greeter.wat").replace("CODEC", "raw");
        wat::parse_str(text.replace("CONVERTED", &number.to_string())).unwrap()
    }
    let cluster = Cluster::start_with(|_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(Limits::default(), greeter(0)));
    })
    .await;
    // Module 0 greets this session, which acknowledges nothing.
    let _session = cluster.create_session().await;
    let manager = at_leader(&cluster).await;
    for number in 1..=3 {
        let uploaded = manager.upload(greeter(number)).await.unwrap();
        manager.activate(&request(uploaded.hash)).await.unwrap();
    }
    // A module stays for five minutes after its upload. So the last upload must evict module 0 or 1.
    tokio::time::sleep(Duration::from_secs(300)).await;
    for number in 4..=stored_modules::MODULES_MAX {
        manager.upload(greeter(number)).await.unwrap();
    }
    let view = leader(&cluster).await.group.state().view();
    let is_stored = |number| {
        let hash = stored_modules::hash_of(&greeter(number));
        stored_modules::module(&*view, hash).unwrap().is_some()
    };
    assert_eq!([is_stored(0), is_stored(1)], [true, false]);
}
