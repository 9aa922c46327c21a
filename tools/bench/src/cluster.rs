//! Starts and operates the Quorate cluster that the benchmarks measure.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_tests::{Cluster, Settings, build_optimised_binary};

use crate::output_of;

/// The unit in which the file system counts the blocks of a file.
const BLOCK_BYTES: u64 = 512;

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

/// Returns the client address of the leader.
pub(crate) async fn leader_address(cluster: &mut Cluster) -> Result<String> {
    let leader = cluster.wait_for_leader().await?;
    Ok(cluster.client_address(leader).to_string())
}

/// Returns the disk space of the largest `state.redb` among the nodes.
pub(crate) fn state_bytes(cluster: &Cluster) -> Result<u64> {
    let mut largest: u64 = 0;
    for id in cluster.ids() {
        let file = cluster.data_dir(id).join("state.redb");
        let metadata = file.metadata().with_context(|| format!("read {}", file.display()))?;
        largest = largest.max(metadata.blocks() * BLOCK_BYTES);
    }
    Ok(largest)
}

/// Saves a snapshot to `file`. The node that provides it first writes all its data to `state.redb`.
pub(crate) fn save_snapshot(cluster: &Cluster, file: &Path) -> Result<()> {
    let path = file.to_string_lossy();
    let mut save = cluster.quorate_command(&["snapshot", "save", &path, "--yes", "--timeout=1h"]);
    output_of(&mut save).map(drop)
}

/// Deploys a module, however long that takes and makes commands wait.
pub(crate) fn deploy(cluster: &Cluster, module: &Path) -> Result<()> {
    let arguments = ["module", "deploy", "--wait=1h", "--max-pause=1h", "--yes"];
    output_of(cluster.quorate_command(&arguments).arg(module)).map(drop)
}

/// Deploys a copy of the active `module` that has another hash, but the same code.
///
/// A cluster in production has had a deployment, so its nodes keep the earlier values of changed keys for a rollback.
pub(crate) fn deploy_again(cluster: &Cluster, module: &Path) -> Result<()> {
    // A custom section of WebAssembly: its id, its size, the length of its name, and the name.
    const SECTION: &[u8] = b"\x00\x06\x05again";
    let copy = cluster.folder().join("again.wasm");
    fs::write(&copy, [&fs::read(module)?, SECTION].concat())?;
    deploy(cluster, &copy)
}

/// Fails if the nodes have different data.
pub(crate) async fn check_equal(cluster: &Cluster) -> Result<()> {
    let hash = cluster.equal_hash().await?;
    println!("\nall nodes have the same data at entry {}", hash.index);
    Ok(())
}
