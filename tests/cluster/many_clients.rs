//! Tests the Rust client with real nodes: a hundred sessions at once, and the keep-alives of the blocking client.

use std::collections::BTreeSet;

use futures::future::{join_all, try_join_all};
use quorate_module_counter::CounterCalls;
use quorate_tests::{Cluster, wait_for, wait_until};

use crate::clients::client;

const CLIENTS: u64 = 100;

#[tokio::test]
#[ignore = "soak"]
async fn concurrent_session_handling() {
    let mut cluster = Cluster::start_module("counter").await.unwrap();
    // Counts the connections of clients, at all nodes.
    let connections = |cluster: &Cluster| -> usize {
        let ids = cluster.ids().into_iter();
        ids.map(|id| quorate_tests::connections(&cluster.endpoint(id)).unwrap().len()).sum()
    };
    assert_eq!(connections(&cluster), 0);

    let endpoints = cluster.endpoints();
    let connecting = (0..CLIENTS).map(|_| client(endpoints.clone()).connect());
    let clients = try_join_all(connecting).await.unwrap();
    let sessions: BTreeSet<_> = clients.iter().map(|client| client.session_id().unwrap()).collect();
    assert_eq!(sessions.len(), clients.len(), "session ids are unique");
    assert_eq!(cluster.sessions().await.unwrap(), CLIENTS);

    let commands = clients.iter().map(|client| client.add(1));
    let mut values: Vec<u64> =
        try_join_all(commands).await.unwrap().into_iter().map(|applied| applied.response).collect();
    values.sort_unstable();
    assert!(values.into_iter().eq(1..=CLIENTS), "each command takes effect once");

    for closed in join_all(clients.iter().map(quorate_client::Client::close)).await {
        closed.unwrap();
    }
    drop(clients);
    assert_eq!(cluster.sessions().await.unwrap(), 0);
    wait_until("all clients are disconnected", async || connections(&cluster) == 0).await;
    cluster.equal_hash().await.unwrap();
}

/// The blocking client sends keep-alives even while the program does something else.
#[test]
#[ignore = "soak"]
fn blocking_client_keeps_its_session_alive() {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = runtime.block_on(Cluster::start(3)).unwrap();
    let builder = client(cluster.endpoints()).session_timeout(TIMEOUT);
    let client = quorate_client::blocking::Client::connect(builder).unwrap();
    client.call_bytes(quorate_tests::kv::watch("a")).unwrap();
    // Wait until a later session with a longer timeout has expired. That session sends no keep-alives,
    // because nothing drives the runtime `idle` after it has connected.
    let idle = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let silent = crate::clients::client(cluster.endpoints()).session_timeout(3 * TIMEOUT);
    let _silent = idle.block_on(silent.connect()).unwrap();
    let has_expired = async || (cluster.sessions().await.ok()? == 1).then_some(());
    runtime.block_on(wait_for("the silent session expires", has_expired)).unwrap();
    client.call_bytes(quorate_tests::kv::set("a", "1")).unwrap();
    let mut requests = client.requests().unwrap();
    assert!(client.requests().is_none(), "requests can be taken once");
    let request = requests.next().unwrap();
    assert_eq!(request.payload, quorate_tests::kv::notification("a", "1"));
    request.ack();
    let answer = client.query_bytes(quorate_tests::kv::get("a")).unwrap();
    assert_eq!(answer.answer, quorate_tests::kv::value(Some("1")));
    client.close().unwrap();
    assert!(requests.next().is_none(), "the session has ended");
    assert_eq!(runtime.block_on(cluster.sessions()).unwrap(), 0);
}
