//! A deployment or dry run at a single cluster. That cluster may be one partition of a service. It then has a
//! *place*, such as `bank 2 of 4`, which the deployment checks and stores in the data.

use quorate_admin_api::{DryRunReport, Mode};

use super::deployer::{Deployer, reinstall_of_active_module};
use super::places::{check_place, warn_of_partition_risks};
use super::{DeployedModule, Deployment};
use crate::{Cluster, Result};

impl Deployment<'_> {
    /// Uploads, checks and activates the module. Asks before it deletes data.
    pub async fn deploy(&self, cluster: &Cluster) -> Result<DeployedModule> {
        let mut deployer = Deployer::new(cluster, self.settings, self.dialog);
        let place = check_place(self, cluster).await?;
        warn_of_partition_risks(self, cluster);
        deployer.pass_place_to_init(self, place).await?;

        let before = deployer.overview_before(self).await?;
        if self.mode == Mode::Reinstall {
            if self.has_hash(before.active.as_deref()) {
                return Err(reinstall_of_active_module());
            }
            let owner = match before.history.last() {
                Some(activation) => activation.name.as_str(),
                None => "the active module",
            };
            self.dialog.confirm(&format!("this deletes the data of {owner}"))?;
        }

        let deployed = deployer.deploy(self, self.options(&before)).await?;
        // An installation stores the place just before `init`. An upgrade runs no `init`, so the place may be missing.
        if let Some(place) = place {
            cluster.store_place(place).await?;
        }
        Ok(deployed)
    }

    /// Tries the module on a copy of the data. [`dry_run_problem`](super::dry_run_problem) judges the report.
    pub async fn dry_run(&self, cluster: &Cluster) -> Result<DryRunReport> {
        let mut deployer = Deployer::new(cluster, self.settings, self.dialog);
        let place = check_place(self, cluster).await?;
        warn_of_partition_risks(self, cluster);
        deployer.pass_place_to_init(self, place).await?;
        let options = self.options(&deployer.overview().await?);
        deployer.dry_run(self, &options).await
    }
}
