//! The parts of a deployment that only `quorate dev --watch` uses. The functions here tell it how to go on: for example,
//! whether to offer the developer an empty cluster after a failed deployment.

use std::time::Duration;

use quorate_layout::place::Place;

use super::deployer::Deployer;
use super::{ActivationSettings, Consent, DeployedModule, Deployment};
use crate::{AdminClient, CliError, Cluster, Result, Slug, UnconfirmedPolicy};

/// Time for the nodes to compile a module, and then to apply the activation.
const WAIT: Duration = Duration::from_secs(600);
/// The built-in module with which a new cluster starts.
const DEFAULT_MODULE: &str = "kv";

impl ActivationSettings {
    /// Returns the settings for a cluster whose developer corrects a mistake by saving a file, and not by a rollback.
    pub fn for_development(consent: Consent) -> Self {
        Self {
            argument: Vec::new(),
            wait: WAIT,
            consent,
            skip_data_check: false,
            max_pause: None,
            shows_way_back: false,
        }
    }
}

impl Deployment<'_> {
    /// Uploads, checks and activates the module, and passes `place` (the cluster's position among the partitions) to
    /// its `init` function, if that runs.
    ///
    /// Unlike [`Self::deploy`], this neither checks the cluster's place before, nor stores it afterwards. And if the
    /// deployment is a reinstall, which deletes the data, this does not ask the user first.
    pub async fn replace_active(
        &self,
        cluster: &Cluster,
        place: Option<&Place>,
    ) -> Result<DeployedModule> {
        let mut deployer = Deployer::new(cluster, self.settings, self.dialog);
        deployer.pass_place_to_init(self, place).await?;
        let options = self.options(&deployer.overview().await?);
        deployer.deploy(self, options).await
    }
}

/// Returns true if the cluster has only ever run the built-in module with which it was created.
pub async fn has_only_default_module(cluster: &Cluster) -> Result<bool> {
    let mut leader = cluster.leader(cluster.deadline() + WAIT);
    let get_modules = async |node: AdminClient| node.modules().await;
    let overview = leader.request(UnconfirmedPolicy::Retry, get_modules).await?;
    Ok(matches!(&overview.history[..], [only] if only.name == DEFAULT_MODULE))
}

/// Returns true if a failed deployment could succeed in an empty cluster.
pub fn is_caused_by_data(error: &CliError) -> bool {
    matches!(
        error.slug(),
        Slug::ModuleDataUnreadable
            | Slug::ModuleLosesData
            | Slug::ModuleStateVersion
            | Slug::ModuleMigrationFailed
            | Slug::ModuleName
    )
}
