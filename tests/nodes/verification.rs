//! Tests that the invariants see the data that a conversion really activates.
//!
//! The nodes are in memory, and run the module tally. Its version 2 gets the invariant `i`: the name `x` has no count.

use quorate_core::entry::Operation;
use quorate_core::records::MigrationPhase;
use quorate_core::state::StateView as _;
use quorate_core::{keys, levels, query};
use quorate_deployment::{ActivationRequest, ModuleManager};
use quorate_storage::memory_disk::MemoryDisk;
use quorate_tests::tally::Tally;

use crate::memory::{Cluster, Host, NODES, wait_until};
use crate::modules::{
    active_module, at_leader, hash, leader, request, success, tally_cluster, wait_until_ready,
};

/// Code that answers `{"quorate.invariants":null}` by replacing `null}` with `["i"]}`, and runs that invariant.
const HAS_INVARIANT: &str = "
    (if (i32.and (i32.eq (i32.load8_u (i32.const 65598)) (i32.const 123))
                 (i32.eq (i32.load8_u (i32.const 65608)) (i32.const 105)))
      (then
        (if (i32.eq (i32.load8_u (i32.const 65620)) (i32.const 110))
          (then
            (i32.store8 (i32.const 65597) (i32.const 0))
            (i64.store (i32.const 65620) (i64.const 0x7d5d2269225b))
            (return (i64.const 0x0001003d0000001d))))
        (i32.store8 (i32.const 65598) (i32.const 120))
        (call $read (i32.const 1))
        (if (i64.ne (i64.load (i32.const 2048)) (i64.const 0)) (then unreachable))
        (return (call $answer))))";

/// Code that counts `x` only in the real migration. It stands for a migration that depends on the time or a random
/// number. The log index is at address 65544, and that of a trial is 2^52.
const BREAKS_IT_IN_THE_LOG: &str = "
    (if (i64.lt_u (i64.load (i32.const 65544)) (i64.const 0x10000000000000))
      (then
        (i32.store16 (i32.const 3000) (i32.const 0x7862))
        (i64.store (i32.const 2048) (i64.const 1))
        (call $put (i32.const 3000) (i32.const 2) (i32.const 2048) (i32.const 8))))";

fn second(migrate: &'static str) -> Tally {
    Tally { decode: HAS_INVARIANT, migrate, value_bytes: Some(8), ..Tally::second() }
}

/// Uploads and checks a module. Returns a request that accepts the objections to a module without described types.
async fn checked(manager: &ModuleManager, module: &Tally) -> ActivationRequest {
    let mut request = request(manager.upload(module.wasm()).await.unwrap().hash);
    let report = manager.check(&request).await.unwrap();
    assert_eq!(report.data.unwrap().invariants, ["i"]);
    request.terms.accepted = report.objections.into_iter().map(|found| found.name).collect();
    request
}

/// Starts a cluster whose nodes claim to support only this core level.
async fn cluster_at(level: u32) -> Cluster {
    let mut cluster = Cluster::new(|_, setup| setup.use_tally());
    for node in 1..=NODES {
        cluster.network.claim_level(node, level);
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    let state = leader(&cluster).await.group.state();
    wait_until("the cluster has the level", || {
        query::levels(&*state.view()).unwrap().core == level
    })
    .await;
    cluster
}

fn phase(host: &Host) -> Option<MigrationPhase> {
    query::migration(&*host.group.state().view()).unwrap().map(|migration| migration.phase)
}

#[tokio::test(start_paused = true)]
async fn migration_that_breaks_an_invariant_is_undone_unless_that_is_accepted() {
    let cluster = tally_cluster().await;
    let (mut client, _) = cluster.create_session().await;
    client.call(1, b"a".to_vec()).await;
    let host = leader(&cluster).await;
    let manager = host.group.modules();
    let module = second(BREAKS_IT_IN_THE_LOG);
    let mut request = checked(manager, &module).await;

    let error = manager.check_and_activate(&request).await.unwrap_err();
    assert_eq!(error.code(), "module-migration-failed");
    assert!(error.to_string().starts_with("the invariant i "), "{error}");
    assert!(host.group.state().view().get(&keys::module_entry(b"bx")).unwrap().is_none());
    assert_eq!(client.call(2, b"a".to_vec()).await, success(1, 2));

    request.terms.accepted.push("invariant i".to_owned());
    manager.check_and_activate(&request).await.unwrap();
    assert_eq!(active_module(host), hash(&module));
}

#[tokio::test(start_paused = true)]
async fn new_leader_runs_the_invariants_of_a_waiting_migration() {
    let first = Tally::new(1, 1);
    for (migrate, holds) in [("", true), (BREAKS_IT_IN_THE_LOG, false)] {
        let mut cluster = tally_cluster().await;
        let module = second(migrate);
        let old = cluster.leader().await;
        let group = &cluster.hosts[&old].group;
        group.modules().upload(module.wasm()).await.unwrap();
        wait_until_ready(&cluster, hash(&module)).await;
        // The hold keeps this leader from proposing the next step.
        let _hold = group.gateway().hold().await.unwrap();
        let activation = Operation::ActivateVerified {
            expected: hash(&first),
            hash: hash(&module),
            argument: Vec::new(),
            description: None,
            invariants: vec!["i".to_owned()],
        };
        group.consensus().propose_operation(activation).await.unwrap();
        wait_until("the migration awaits its verification", || {
            cluster.hosts.values().all(|host| phase(host) == Some(MigrationPhase::Verifying))
        })
        .await;

        cluster.kill_node(old).await;
        let host = &cluster.hosts[&cluster.new_leader(old).await];
        wait_until("the migration ends", || phase(host).is_none()).await;
        assert_eq!(active_module(host), hash(if holds { &module } else { &first }));
    }
}

/// The check does not repeat the migration of more than 1,000 keys.
#[tokio::test(start_paused = true)]
async fn row_from_after_the_check_reaches_the_invariants_at_each_level() {
    for level in [levels::COMMON, levels::NEWEST] {
        let cluster = cluster_at(level).await;
        let (mut client, _) = cluster.create_session().await;
        for number in 1..=1001_u64 {
            client.call(number, number.to_string().into_bytes()).await;
        }
        let manager = at_leader(&cluster).await;
        let request = checked(&manager, &second("")).await;
        client.call(1002, b"x".to_vec()).await;

        let error = manager.check_and_activate(&request).await.unwrap_err();
        assert!(error.to_string().contains("invariant i"), "{error}");
        assert_eq!(client.call(1003, b"x".to_vec()).await, success(1, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn cluster_with_an_older_node_activates_a_module_whose_invariants_hold() {
    let cluster = cluster_at(levels::COMMON).await;
    let (mut client, _) = cluster.create_session().await;
    client.call(1, b"a".to_vec()).await;
    let manager = at_leader(&cluster).await;
    let request = checked(&manager, &second("")).await;
    client.call(2, b"a".to_vec()).await;
    manager.check_and_activate(&request).await.unwrap();
    assert_eq!(client.call(3, b"a".to_vec()).await, success(2, 3));
}
