//! Tests what a node knows about partitions: it checks the place that a client expects, and recognises the calls of
//! relays.
//!
//! A cluster's *place* is its service, its partition number, and the number of partitions. The module library stores it
//! under a reserved key, which the node reads. Here, a minimal module writes that key. The three nodes are in memory.
//!
//! A *relay* carries messages between partitions, with reserved calls whose names begin with `quorate.`.
//!
//! `call(&cluster, payload)` sends a command, and returns its log index. `Api` is the HTTP API of one node, and `ANN`
//! is the header of a user who has signed in.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::Mode;
use quorate_gateway::genesis::Genesis;
use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_layout::names::PLACE_CAPABILITY;
use quorate_protocol::v2::{Outcome, RejectReason, ServerMessage};
use serde_json::{Value, json};

use super::{ANN, Api, follower};
use crate::backups::call;
use crate::memory::{Cluster, ToNodes, creation, limits, linearizable_query};
use crate::modules::leader;

const PLACE: &[u8] = br#"{"service":"bank","partition":2,"count":4}"#;

/// Returns a module that stores the payload of each command as its place, and answers everything with its version. A
/// payload of one byte becomes the marker of an unused cluster instead.
///
/// The input of an export has a header of 62 bytes, whose byte 53 is 1 for a command. An export returns the address of
/// its result in the upper 32 bits, and the length in the lower ones. So `(i64.const 2)` returns the two bytes at
/// address 0: a zero for success, and the version.
fn module(version: u8) -> Vec<u8> {
    let source = format!(
        r#"(module
        (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
        (memory (export "memory") 8 8)
        (data (i32.const 0) "\00{version}")
        (data (i32.const 16) "quorate.place\00")
        (data (i32.const 32) "quorate.unused\00")
        (func (export "quorate_abi_v1"))
        (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
        (func (export "quorate_apply") (param $input i32) (param $length i32) (result i64)
          (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 1))
            (then (call $put
              (select (i32.const 32) (i32.const 16) (i32.eq (local.get $length) (i32.const 63)))
              (select (i32.const 15) (i32.const 14) (i32.eq (local.get $length) (i32.const 63)))
              (i32.add (local.get $input) (i32.const 62)) (i32.sub (local.get $length) (i32.const 62)))))
          (i64.const 2))
        (func (export "quorate_query") (param i32 i32) (result i64) (i64.const 2))
        (@custom "quorate_manifest"
          "{{\"name\":\"bank\",\"version\":\"{version}.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}}"))"#
    );
    wat::parse_str(source).unwrap()
}

/// Starts a cluster that has no place yet. Its nodes flush only when a test asks for it.
async fn start() -> Cluster {
    Cluster::start_with(|_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(limits(), module(1)));
        setup.settings.tuning.state.flush_interval = Duration::from_secs(100_000);
    })
    .await
}

/// Asks the leader for a session that expects this place. Returns the message of the rejection, if there is one.
async fn rejection(cluster: &Cluster, place: &str) -> Option<String> {
    let mut client = cluster.connect().await;
    let key = leader(cluster).await.driver.random();
    // The timeout 0 means the default.
    match client.ask(creation(key, 0, &[(PLACE_CAPABILITY, place)])).await {
        ServerMessage::SessionCreated { .. } => None,
        ServerMessage::SessionRejected {
            reason: RejectReason::InvalidCapabilities,
            message,
            ..
        } => Some(message),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn session_needs_the_place_that_the_cluster_has() {
    let cluster = start().await;
    cluster.create_session().await;
    assert_eq!(rejection(&cluster, "1 of 1").await, None);
    assert!(rejection(&cluster, "2 of 4").await.unwrap().ends_with("has no place yet"));

    call(&cluster, PLACE).await;
    assert_eq!(rejection(&cluster, "2 of 4").await, None);
    for wrong in ["1 of 1", "1 of 4", "2 of 3"] {
        let expected = format!(
            "wrong-place: the client takes this cluster for partition {wrong}, but it is partition 2 of 4"
        );
        assert_eq!(rejection(&cluster, wrong).await, Some(expected));
    }
    assert!(rejection(&cluster, "2").await.unwrap().contains("is not a place"));

    let answer = cluster.connect().await.ask(creation([7; 16], 0, &[])).await;
    let ServerMessage::SessionRejected { message, .. } = answer else { panic!("{answer:?}") };
    assert!(message.starts_with("wrong-place: this cluster is one of several"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn each_route_refuses_another_place() {
    let cluster = start().await;
    cluster.create_session().await;
    let index = call(&cluster, PLACE).await;
    let api = Api::of(follower(&cluster).await);

    // Each route refuses a client and a user alike, and nothing reaches the log.
    let for_users = ["/v1/call/a", "/v1/calls", "/v1/query/a", "/v1/query/a?stale", "/v1/live/a"];
    let requests = for_users.iter().flat_map(|path| [(*path, ""), (*path, ANN)]);
    for (path, sender) in requests.chain([("/v1/stream/a", "")]) {
        let headers = format!("{sender}Quorate-Place: 2 of 3\r\n");
        let problem = api.open(path, &headers, "").await.problem().await.unwrap();
        assert_eq!(
            [&problem["status"], &problem["type"], &problem["applied"]],
            [&json!(412), &json!("urn:quorate:wrong-place"), &json!("no")],
            "{path} {sender}"
        );
    }
    assert_eq!(leader(&cluster).await.last_entry(), index);

    // Without the header, a call that has no partition key might take this partition for the whole service.
    for path in ["/v1/call/a", "/v1/query/a", "/v1/query/a?stale", "/v1/live/a"] {
        let problem = api.open(path, "", "").await.problem().await.unwrap();
        assert_eq!(problem["type"], "urn:quorate:wrong-place", "{path}");
    }
    assert_eq!(leader(&cluster).await.last_entry(), index);

    // The header must be well-formed.
    for (headers, status) in [("Quorate-Place: 2 of 4\r\n", 200), ("Quorate-Place: 2/4\r\n", 400)] {
        assert_eq!(api.open("/v1/live/a", headers, "").await.status, status, "{headers}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_lags_behind_the_place_does_not_call_it_wrong() {
    let cluster = start().await;
    cluster.create_session().await;
    cluster.wait_until_equal().await;
    let node = cluster.follower(cluster.leader().await);
    let api = Api::of(&cluster.hosts[&node]);
    let status =
        async || api.open("/v1/query/a?stale", "Quorate-Place: 2 of 4\r\n", "").await.status;

    // The cluster has no place yet, so the expected one is wrong.
    assert_eq!(status().await, 412);

    // The node misses the command that sets the place, and cannot find out whether it is up to date.
    cluster.network.isolate(node);
    call(&cluster, PLACE).await;
    assert_eq!(status().await, 503);

    cluster.network.heal();
    cluster.wait_until_equal().await;
    assert_eq!(status().await, 200);
}

#[tokio::test(start_paused = true)]
async fn node_that_lags_behind_the_place_forwards_no_call_without_a_partition_key() {
    let cluster = start().await;
    cluster.create_session().await;
    call(&cluster, b"1").await;
    cluster.wait_until_equal().await;
    let node = cluster.follower(cluster.leader().await);
    let host = &cluster.hosts[&node];
    let (api, _stop) = host.http_api(Arc::new(ToNodes(cluster.network.clone())), |_| ());
    let api = Api { api, ..Api::of(host) };
    assert_eq!(api.open("/v1/query/a", "", "").await.status, 200);

    // The node misses the place, but still reaches the leader's client port. A forwarded command would get 504.
    cluster.network.isolate(node);
    call(&cluster, PLACE).await;
    for path in ["/v1/call/a", "/v1/query/a"] {
        assert_eq!(api.open(path, "", "").await.status, 503, "{path}");
    }

    cluster.network.heal();
    cluster.wait_until_equal().await;
    for path in ["/v1/call/a", "/v1/query/a"] {
        assert_eq!(api.open(path, "", "").await.status, 412, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_describes_its_module_and_place() {
    let cluster = start().await;
    let (mut client, _) = cluster.create_session().await;
    call(&cluster, PLACE).await;
    client.send(linearizable_query(1, DESCRIBE_QUERY.to_vec())).await;
    let (_, Outcome::Success { payload }) = client.answer().await else { panic!("no answer") };
    let place: Value = serde_json::from_slice(PLACE).unwrap();
    let found: Value = serde_json::from_slice(&payload).unwrap();
    assert_eq!((&found["codec"], &found["place"]), (&json!("json"), &place));
}

#[tokio::test(start_paused = true)]
async fn calls_of_relays_neither_differ_in_a_dry_run_nor_fill_its_sample() {
    let cluster = start().await;
    let (mut client, _) = cluster.create_session().await;
    let host = leader(&cluster).await;
    host.group.state().flush_memtable().await.unwrap();

    // One ordinary command and one ordinary query, followed by many calls of a relay.
    call(&cluster, br#""deposit""#).await;
    client.send(linearizable_query(0, br#""balance""#.to_vec())).await;
    client.answer().await;
    for number in 1..300 {
        call(&cluster, br#"{"quorate.deliver":{}}"#).await;
        client
            .send(linearizable_query(number, format!(r#"{{"quorate.batch":{number}}}"#).into()))
            .await;
        client.answer().await;
    }

    // A dry run sends recent calls to both versions of the module. Version 2 answers each of them differently, but the
    // report must count only the two ordinary calls.
    //
    // A dry run has two ways to try a command, and the loop tests both. The first run *replays* the log entries since
    // the last flush. After another flush, no entry is left to replay, so the second run *repeats* the command on the
    // newest state.
    for (replayed, repeated) in [(1, 0), (0, 1)] {
        let modules = host.group.modules();
        let report = modules.dry_run(
            module(2),
            Mode::Auto,
            Vec::new(),
            Duration::from_secs(10),
            Default::default(),
        );
        let replay = report.await.unwrap().replay.unwrap();
        let found = (replay.commands, replay.repeated, replay.queries, replay.differing);
        assert_eq!(found, (replayed, repeated, 1, 2), "{replay:?}");
        host.group.state().flush_memtable().await.unwrap();
    }
}
