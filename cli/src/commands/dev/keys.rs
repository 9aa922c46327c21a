//! The identities of `quorate dev --secure`: one for each node, and one for an operator.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_network::tls::node_name;

use crate::error::{CliError, Result};
use crate::keys::cluster_folder::{ClusterFolder, FIRST_OPERATOR};

/// The subdirectory of the data directory that has all identities.
const DIRECTORY: &str = "keys";

/// Generates the identities in the data directory `data`, unless an earlier run has done so.
pub(super) fn generate(data: &Path, nodes: u16) -> Result<()> {
    fs::create_dir_all(data)
        .map_err(|error| CliError::host(format!("cannot create {}: {error}", data.display())))?;
    let directory = data.join(DIRECTORY);
    if directory.exists() {
        return Ok(());
    }
    let identities = ClusterFolder::create(&directory)?;
    for id in 1..=nodes {
        identities.add_node(u64::from(id), "127.0.0.1")?;
    }
    Ok(())
}

pub(super) fn node_identity(data: &Path, id: u16) -> PathBuf {
    data.join(DIRECTORY).join(node_name(u64::from(id)))
}

pub(super) fn operator_identity(data: &Path) -> PathBuf {
    data.join(DIRECTORY).join(FIRST_OPERATOR)
}
