//! Marker files with a *finding*: a fact about this data directory that the node has learned from other nodes.
//!
//! Those nodes may be down at the next start, or may have forgotten the fact. A finding counts only for the ids of the
//! directory and the cluster that it was made for. So it ends with a repair, or when other files take the place of these.

use std::io;
use std::sync::Arc;

use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use quorate_storage::marker_file;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The JSON of a marker file.
#[derive(Serialize, Deserialize)]
struct Marker<T> {
    owner: String,
    finding: T,
}

fn owner(log: &LogStore) -> String {
    let identity = log.identity();
    hex::encode([identity.cluster, identity.incarnation].concat())
}

/// Writes the file `name`, and returns when it is durable. A failure is only logged, because the caller must act on its
/// finding in any case.
pub(crate) async fn save(
    driver: &Driver,
    disk: &Arc<dyn Disk>,
    log: &LogStore,
    name: &'static str,
    finding: impl Serialize + Send + 'static,
) {
    let marker = Marker { owner: owner(log), finding };
    let disk = Arc::clone(disk);
    let write = move || -> io::Result<()> {
        marker_file::write(&*disk, name, &serde_json::to_string(&marker)?)
    };
    if let Err(error) = driver.blocking(write).await {
        tracing::error!(%error, "cannot write the file {name}");
    }
}

/// Returns the finding in the file `name`. Removes the file if it was written for other ids.
///
/// # Errors
/// `InvalidData` if the file is damaged, or any I/O error.
pub(crate) fn load<T: DeserializeOwned>(
    disk: &dyn Disk,
    log: &LogStore,
    name: &str,
) -> io::Result<Option<T>> {
    let Some(text) = marker_file::read(disk, name)? else { return Ok(None) };
    let marker: Marker<T> = serde_json::from_str(&text).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidData, format!("the file {name} is damaged: {error}"))
    })?;
    if marker.owner != owner(log) {
        disk.remove(name)?;
        return Ok(None);
    }
    Ok(Some(marker.finding))
}
