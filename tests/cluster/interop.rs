//! Tests clients in Python, JavaScript and TypeScript.
//!
//! The tests in this file run scripts from `interop/` that use libzmq, the reference implementation of ZeroMQ, against
//! Quorate's own implementation. `clients` and `generated` test the HTTP clients that `quorate generate` writes.

mod clients;
mod cluster;
mod curve;
pub(crate) mod environment;
mod generated;

use std::path::Path;

use environment::Environment;
use quorate_tests::{Cluster, Settings, succeed, wait_until};

/// Runs the script `driver` with a new node, and checks the metrics of the node.
///
/// The script speaks version 1 of the session protocol. It opens one session, acknowledges one request of the module,
/// and closes the session.
async fn drive(environment: Environment, driver: &str) {
    let settings = Settings { nodes: 1, accept_version_1: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/interop");
    let mut command = environment.command();
    command.arg(folder.join(driver)).arg(cluster.endpoint(leader));
    tokio::task::spawn_blocking(move || succeed(&mut command)).await.unwrap();

    wait_until("the session is closed", async || cluster.sessions().await.unwrap() == 0).await;
    // The client used one connection, and neither side closed it early.
    let metrics = cluster.metrics(leader).await.unwrap();
    for (series, expected) in [
        ("quorate_client_connections_accepted_total", 1),
        ("quorate_sessions_created_total", 1),
        ("quorate_sessions_closed_total{reason=\"closed-by-client\"}", 1),
        ("quorate_server_requests_dispatched_total", 1),
        ("quorate_server_requests_acked_total", 1),
    ] {
        assert_eq!(metrics.get(series), expected, "{series}");
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn libzmq_dealer_completes_a_session() {
    drive(Environment::python(), "dealer.py").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn libzmq_client_completes_a_session() {
    drive(Environment::node(), "client.js").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn encrypted_libzmq_dealer_exchanges_messages() {
    curve::drive(Environment::python(), "curve.py").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn encrypted_libzmq_client_exchanges_messages() {
    curve::drive(Environment::node(), "curve.js").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn libzmq_client_continues_after_lost_tcp_connections() {
    cluster::drive("drops").await;
}

#[tokio::test]
#[ignore = "soak"]
async fn commands_of_libzmq_clients_take_effect_once_when_leaders_are_killed() {
    cluster::drive("leaders").await;
}
