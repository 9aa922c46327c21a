//! Starts and connects to the Quorate cluster that the benchmarks measure.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use quorate_client::Client;
use quorate_tests::{Cluster, Settings, build_optimised_binary};

/// Starts three nodes with the module kv and the default timeouts. Builds Quorate unless `binary`
/// names a program.
pub(crate) async fn start(binary: Option<&Path>) -> Result<Cluster> {
    Cluster::start_with(settings(binary)?).await
}

/// Returns the path of the `quorate` to measure: `binary`, or else a release build of the current code.
pub(crate) fn program(binary: Option<&Path>) -> Result<PathBuf> {
    match binary {
        Some(binary) => Ok(binary.to_owned()),
        None => build_optimised_binary(),
    }
}

pub(crate) fn settings(binary: Option<&Path>) -> Result<Settings> {
    Ok(Settings {
        binary: Some(program(binary)?),
        // Some measurements create sessions for seconds, and close none.
        genesis: "sessions-max = 10000000".to_owned(),
        heartbeat_interval: Duration::from_millis(200),
        election_timeout: [Duration::from_secs(1), Duration::from_secs(2)],
        ..Settings::default()
    })
}

/// Creates a session with the client library and its default timeouts.
pub(crate) async fn connect(cluster: &Cluster) -> Result<Client> {
    Ok(Client::builder(cluster.endpoints()).connect().await?)
}

/// Returns the client address of the leader.
pub(crate) async fn leader_address(cluster: &mut Cluster) -> Result<String> {
    let leader = cluster.wait_for_leader().await?;
    Ok(cluster.client_address(leader).to_string())
}

/// Fails if the nodes have different data.
pub(crate) async fn check_equal(cluster: &Cluster) -> Result<()> {
    let hash = cluster.equal_hash().await?;
    println!("\nall nodes have the same data at entry {}", hash.index);
    Ok(())
}
