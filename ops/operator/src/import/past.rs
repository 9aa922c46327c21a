//! Finds out whether a cluster still has the data that earlier runs of an import have sent to it.
//!
//! The journal, a local file with the progress of the import, cannot tell this alone. Two events remove data without
//! its knowledge:
//!
//! - A *reinstallation* activates a module and deletes all data. The import must then begin again.
//! - A *restore* creates a new cluster from a backup, which has an unknown part of the import. The new cluster has a
//!   different id, and so a different journal. It is recognised by its activations, which are the same as before.

use std::path::PathBuf;

use quorate_admin_api::rfc3339;

use super::journal::{JournalFiles, Relatives};
use crate::{Cluster, Result};

/// The state of a cluster before this run of the import.
pub(super) struct Past<'a> {
    pub(super) cluster: &'a Cluster,
    /// The file for this input and this cluster. It may not exist yet.
    pub(super) journal_path: PathBuf,
    pub(super) applied_index: u64,
    /// The log index of the last reinstallation, or 0.
    pub(super) reinstall_index: u64,
    /// The log index and time of the last activation. Empty if there is none.
    pub(super) last_activation: String,
    pub(super) relatives: Relatives,
}

impl<'a> Past<'a> {
    /// Checks that the cluster is the expected partition, and compares its activations with the journals.
    pub(super) async fn of(cluster: &'a Cluster, journals: &JournalFiles) -> Result<Self> {
        let deadline = cluster.deadline();
        cluster.discover(deadline).await?.check_place(deadline).await?;
        // A node that has missed a reinstallation would confirm an import whose data is gone.
        let described = cluster.describe_current(deadline).await?;
        let description = &described.description;
        let cluster_id = hex::encode(description.cluster);
        let reinstall = description.activations.iter().rfind(|activation| activation.is_reinstall);
        let reinstall_index = reinstall.map_or(0, |activation| activation.index);
        // The last reinstallation has deleted all earlier imports, so the activations before it do not count.
        let recent =
            description.activations.iter().filter(|activation| activation.index >= reinstall_index);
        let activations: Vec<_> = recent
            .map(|activation| format!("{} {}", activation.index, rfc3339(activation.time_us)))
            .collect();
        Ok(Self {
            cluster,
            journal_path: journals.path_for(&cluster_id),
            applied_index: described.applied_index,
            reinstall_index,
            last_activation: activations.last().cloned().unwrap_or_default(),
            relatives: journals.relatives(&cluster_id, reinstall_index, &activations),
        })
    }
}
