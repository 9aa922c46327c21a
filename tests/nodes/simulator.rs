//! The simulator for module authors reads snapshots of nodes.
//!
//! The node is in memory, with the module kv. A client that watches a key gets a *request* from the cluster with each
//! value.

use std::fs;

use quorate_core::context::MODULE_DATA;
use quorate_core::state::{Order, StateView, Visit};
use quorate_guest::SessionId;
use quorate_protocol::v2::{Outcome, ServerMessage};
use quorate_sim::{Failure, Refusal, Sim};

use crate::memory::{ClientConnection, Host, done, found, get, notification, set, watch};

/// Returns the outcome of the next response. Skips requests, which may arrive before it.
async fn next_outcome(client: &mut ClientConnection) -> Outcome {
    loop {
        match client.next().await {
            ServerMessage::ServerRequest { .. } => {}
            ServerMessage::CommandResponse { outcome, .. } => return outcome,
            other => panic!("no response: {other:?}"),
        }
    }
}

/// Returns the keys and values as the module sees them, without the prefix `MODULE_DATA`.
fn module_data(view: &dyn StateView) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut stored = Vec::new();
    view.scan(&[MODULE_DATA], Some(&[MODULE_DATA + 1]), Order::Ascending, &mut |key, value| {
        stored.push((key[1..].to_vec(), value.to_vec()));
        Visit::More
    })
    .unwrap();
    stored
}

#[tokio::test(start_paused = true)]
async fn simulator_continues_with_a_snapshot_of_a_node() {
    let (host, mut client) = Host::with_client().await;
    // The arguments are an arbitrary creation key, and the timeout in milliseconds.
    let credentials = client.create_with([1; 16], 600_000).await;
    for request in 1..=50 {
        let key = format!("key {request}");
        assert_eq!(client.call(request, set(&key, "value")).await, done());
    }
    client.command(51, watch("key 7")).await;
    assert_eq!(next_outcome(&mut client).await, done());

    // Save a snapshot of the node as a file.
    let state = host.group.state();
    let snapshot = state.build_snapshot().await.unwrap().unwrap();
    let reader = snapshot.open().await.unwrap();
    let mut bytes = Vec::new();
    for chunk in 0..reader.chunks() {
        bytes.extend_from_slice(&reader.chunk(chunk).await.unwrap().unwrap());
    }
    reader.finish();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("kv.snapshot");
    fs::write(&file, bytes).unwrap();

    // The simulator loads the file, and has the same data as the node: the 50 keys, and the record of the watch.
    let mut sim = Sim::from_snapshot::<quorate_sim::Untyped>(&file).unwrap();
    let view = state.view();
    let stored = module_data(&*view);
    assert!(stored.len() > 50);
    assert_eq!(sim.state().into_iter().collect::<Vec<_>>(), stored);
    assert_eq!(sim.query_bytes(&get("key 7")).unwrap(), found("value"));

    // The session continues, and gets a request for the watched key.
    let session = SessionId::from_bytes(credentials.session.0);
    assert_eq!(sim.sessions(), [session]);
    // The simulator knows that request id 51 belongs to a different command.
    let conflict = Err(Failure::Refused(Refusal::Conflict));
    assert_eq!(sim.send_bytes(session, 51, &set("key 7", "x")), conflict);
    sim.call_bytes(session, &set("key 7", "other")).unwrap();
    let payloads: Vec<Vec<u8>> =
        sim.requests_bytes(session).into_iter().map(|request| request.payload).collect();
    assert_eq!(payloads, [notification("key 7", "value"), notification("key 7", "other")]);
}
