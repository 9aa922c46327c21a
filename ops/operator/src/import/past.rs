//! Finds out whether a cluster still has the data that earlier runs of an import have sent to it.
//!
//! The journal, a local file with the progress of the import, cannot tell this alone. Two events remove data without
//! its knowledge:
//!
//! - A *reinstallation* activates a module and deletes all data. The import must then begin again.
//! - A *restore* creates a new cluster from a backup, which has an unknown part of the import. The new cluster has a
//!   different id, and so a different journal. It is recognised by its activations, which are the same as before.

use std::path::{Path, PathBuf};

use quorate_admin_api::{ActivationKindInfo, rfc3339};
use tokio::time::Instant;

use super::file::CommandFile;
use super::journal::{JournalFiles, UnfinishedImport};
use super::label::ImportLabel;
use crate::{AdminClient, CliError, Cluster, ErrorKind, Result, Slug};

/// The state of a cluster before this run of the import.
pub(super) struct Past<'a> {
    pub(super) cluster: &'a Cluster,
    /// The file for this input and this cluster. It may not exist yet.
    pub(super) journal_path: PathBuf,
    pub(super) applied_index: u64,
    /// The log index of the last reinstallation, or 0.
    pub(super) reinstall_index: u64,
    /// The [label](Activation::label) of the last activation. Empty if there is none.
    pub(super) last_activation: String,
    /// True if the input was sent to the cluster from which this one was restored.
    pub(super) is_restored: bool,
    /// Set if this import is new, and another one has sent a part of the same commands.
    pub(super) unfinished: Option<UnfinishedImport>,
}

impl<'a> Past<'a> {
    /// Checks that the cluster is the expected partition, and compares its activations with the journals of `file` in
    /// `directory`.
    pub(super) async fn of(
        cluster: &'a Cluster,
        file: &CommandFile,
        label: Option<&ImportLabel>,
        directory: &Path,
    ) -> Result<Self> {
        let deadline = cluster.deadline();
        // The history must be current. A node that has missed a reinstallation would confirm an import whose data is gone.
        let history = if cluster.can_use_admin_api() {
            History::from_admin_api(cluster, deadline).await?
        } else {
            History::from_description(cluster, deadline).await?
        };
        let discovery = cluster.discover(deadline).await?;
        discovery.check_place(deadline).await?;
        if let Ok(described) = cluster.describe(discovery.session_endpoints(), deadline).await
            && !described.description.chains
        {
            let text = "the cluster is too old for an import by this CLI";
            return Err(
                CliError::refused(Slug::NodeTooOld, text).hint("upgrade and start all nodes")
            );
        }

        let reinstall_index = history.last_reinstall_index();
        // The last reinstallation has deleted all earlier imports, so the activations before it do not count.
        let activations = history.labels_since(reinstall_index);
        let journals = JournalFiles::new(directory, &file.origin, label);
        let is_new = !journals.exists_for(&history.cluster_id);
        // There is no journal for this cluster, but the journal of another cluster names one of its activations.
        let is_restored =
            is_new && journals.activations().iter().any(|recorded| activations.contains(recorded));
        let unfinished = if is_new {
            journals.find_unfinished(&history.cluster_id, &file.hash, reinstall_index)
        } else {
            None
        };
        Ok(Self {
            cluster,
            journal_path: journals.path_for(&history.cluster_id),
            applied_index: history.applied_index,
            reinstall_index,
            last_activation: activations.last().cloned().unwrap_or_default(),
            is_restored,
            unfinished,
        })
    }
}

/// The facts that a cluster reports about itself.
struct History {
    /// In hexadecimal.
    cluster_id: String,
    applied_index: u64,
    /// The oldest comes first.
    activations: Vec<Activation>,
}

struct Activation {
    index: u64,
    /// In the format of RFC 3339.
    time: String,
    is_reinstall: bool,
}

impl Activation {
    /// Identifies the activation, also in a restored cluster. Journals store this string.
    fn label(&self) -> String {
        format!("{} {}", self.index, self.time)
    }
}

impl History {
    async fn from_admin_api(cluster: &Cluster, deadline: Instant) -> Result<Self> {
        let ask = async |node: AdminClient| tokio::try_join!(node.status(), node.modules());
        let (status, modules) = cluster.ask_current(deadline, ask).await?;
        let cluster_id = status.cluster_id.ok_or_else(|| {
            CliError::new(ErrorKind::Unreachable, Slug::NoLeader, "the cluster is not formed yet")
        })?;
        let activations = modules.history.into_iter().map(|activation| Activation {
            index: activation.index,
            time: activation.time,
            is_reinstall: activation.activation_kind == ActivationKindInfo::Reinstall,
        });
        Ok(Self {
            cluster_id,
            applied_index: modules.applied_index,
            activations: activations.collect(),
        })
    }

    /// Gets the same facts with the rights of a client.
    async fn from_description(cluster: &Cluster, deadline: Instant) -> Result<Self> {
        let described = cluster.describe_current(deadline).await?;
        let activations = described.description.activations.iter().map(|activation| Activation {
            index: activation.index,
            time: rfc3339(activation.time_us),
            is_reinstall: activation.is_reinstall,
        });
        Ok(Self {
            cluster_id: hex::encode(described.description.cluster),
            applied_index: described.applied_index,
            activations: activations.collect(),
        })
    }

    /// Returns 0 if the module was never reinstalled.
    fn last_reinstall_index(&self) -> u64 {
        match self.activations.iter().rfind(|activation| activation.is_reinstall) {
            Some(reinstall) => reinstall.index,
            None => 0,
        }
    }

    /// Returns the labels of the activations at `index` and later.
    fn labels_since(&self, index: u64) -> Vec<String> {
        let recent = self.activations.iter().filter(|activation| activation.index >= index);
        recent.map(Activation::label).collect()
    }
}
