//! Tests live queries on real processes, whose threads run at the same time. A *live query* gets a new answer, as a
//! server-sent event, whenever its data changes.
//!
//! The module is till, which keeps a number for each letter. The command `c` adds 1 to `c`, and `t` moves 1 from `a`
//! to `b`. A query returns the number of its letter, but the query `s` never ends.

use std::fs;

use quorate_protocol::NodeId;
use quorate_tests::events::Events;
use quorate_tests::till::till;
use quorate_tests::{Cluster, Settings, wait_for};
use tempfile::TempDir;
use tokio::net::TcpStream;

/// Starts nodes with the module till and the HTTP API. The directory has the module.
pub(crate) async fn start(settings: Settings) -> (Cluster, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let module = directory.path().join("till.wasm");
    // `true` gives the module its exports for users.
    fs::write(&module, till(true)).unwrap();
    let module = module.display().to_string();
    (Cluster::start_with(Settings { module, http: true, ..settings }).await.unwrap(), directory)
}

/// Sends a POST request whose response is a stream of events. `headers` are whole lines, each with its `\r\n`.
pub(crate) async fn open(
    cluster: &Cluster,
    node: NodeId,
    path: &str,
    headers: &str,
    body: &str,
) -> Events<TcpStream> {
    let stream = TcpStream::connect(cluster.http_address(node)).await.unwrap();
    Events::open(stream, path, headers, body).await.unwrap()
}

#[tokio::test]
async fn sum_of_two_accounts_is_the_same_after_each_event() {
    const WRITERS: i64 = 4;
    const TRANSFERS: i64 = 30;
    let (cluster, _module) = start(Settings::default()).await;
    let cluster = &cluster;
    // One stream has three queries. An event must never update `a` without `b`, even if a change of `c` has caused it.
    let read = async |node| {
        let mut events = open(cluster, node, "/v1/live", "", r#"{"a":"a","b":"b","c":"c"}"#).await;
        let mut accounts = [0, 0];
        let mut index = 0;
        while accounts[1] < WRITERS * TRANSFERS {
            let event = events.next().await.unwrap();
            // An event with answers has no kind. Its `index` is the log index at which the queries have read the data.
            assert!(event.kind.is_empty() && event.index > index, "{event:?} after {index}");
            // An event has only the answers that have changed.
            for (account, name) in accounts.iter_mut().zip(["a", "b"]) {
                *account = event.data[name]["answer"].as_i64().unwrap_or(*account);
            }
            assert_eq!(accounts[0] + accounts[1], 0, "{event:?}");
            index = event.index;
        }
    };
    let write = async |_| {
        for path in (0..TRANSFERS).flat_map(|_| ["/v1/call/c", "/v1/call/t"]) {
            let (status, body) = cluster.post(NodeId(1), path, "", "").await.unwrap();
            assert_eq!(status, 200, "{body}");
        }
    };
    let readers = futures::future::join_all(cluster.ids().into_iter().map(&read));
    tokio::join!(readers, futures::future::join_all((0..WRITERS).map(&write)));
}

#[tokio::test]
async fn slow_query_learns_of_a_change_during_its_first_run() {
    let (cluster, _module) = start(Settings { nodes: 1, ..Settings::default() }).await;
    let node = NodeId(1);
    let mut events = open(&cluster, node, "/v1/live", "", r#"{"quick":"c","slow":"V"}"#).await;
    let has_begun = async || {
        cluster
            .metrics(node)
            .await
            .ok()
            .filter(|metrics| metrics.get("quorate_live_query_runs_total") >= 2)
    };
    wait_for("the slow query runs", has_begun).await.unwrap();
    cluster.post(node, "/v1/call/c", "", "").await.unwrap();
    let mut event = events.next().await.unwrap();
    if event.data["slow"]["answer"] == 0 {
        assert_eq!(event.data["quick"]["answer"], 0);
        event = events.next().await.unwrap();
    }
    assert!(event.data["quick"]["answer"] == 1 && event.data["slow"]["answer"] == 1, "{event:?}");
}

#[tokio::test]
#[ignore = "soak"]
async fn query_that_never_ends_loses_its_streams_and_the_others_go_on() {
    let (cluster, _module) = start(Settings { nodes: 1, ..Settings::default() }).await;
    let node = NodeId(1);
    let mut slow = Vec::new();
    for _ in 0..20 {
        slow.push(open(&cluster, node, "/v1/live/s", "", "").await);
    }
    let mut quick = open(&cluster, node, "/v1/live/c", "", "").await;
    assert_eq!(quick.next().await.unwrap().data, 0);
    for events in &mut slow {
        let end = events.next().await.unwrap();
        assert!(end.kind == "end" && end.data["type"] == "urn:quorate:too-slow", "{end:?}");
    }
    cluster.post(node, "/v1/call/c", "", "").await.unwrap();
    assert_eq!(quick.next().await.unwrap().data, 1);
    // If each of the 20 streams ran the slow query by itself, there would be at least 20 runs.
    let runs = cluster.metrics(node).await.unwrap().get("quorate_live_query_runs_total");
    assert!(runs < 10, "{runs} runs: the streams did not share those of the slow query");
}

#[tokio::test]
#[ignore = "soak"]
async fn follower_and_leader_end_their_streams_without_a_majority() {
    let (mut cluster, _module) = start(Settings::default()).await;
    for is_leader in [false, true] {
        let node = if is_leader {
            cluster.wait_for_leader().await.unwrap()
        } else {
            cluster.follower().await.unwrap()
        };
        let mut events = open(&cluster, node, "/v1/live/c", "", "").await;
        assert_eq!(events.next().await.unwrap().data, 0);
        let others: Vec<_> = cluster.ids().into_iter().filter(|other| *other != node).collect();
        for other in &others {
            cluster.pause_node(*other).await.unwrap();
        }
        let end = events.next().await.unwrap();
        assert!(end.kind == "end" && end.data["status"] == 503, "{end:?}");
        others.into_iter().for_each(|other| cluster.resume_node(other).unwrap());
    }
}
