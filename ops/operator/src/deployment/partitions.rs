//! A deployment or dry run at all partitions of a service.
//!
//! No activation spans several clusters. To make a half-finished deployment unlikely, all partitions are checked
//! first, and only then is the module activated in one after the other. If that is interrupted, the same deployment
//! continues it, because a partition that already runs the module stays as it is.
//!
//! A deployment of the previous module is the rollback of all partitions, and has the rules of a rollback.
//!
//! The *place* of a cluster is its position among the partitions, such as `bank 2 of 4`. It is stored in the data.

use futures::future::try_join_all;
use quorate_admin_api::{
    ActivationKindInfo, ActivationOptions, DryRunReport, Mode, ModuleOverview,
};
use quorate_layout::place::Place;

use super::deployer::{Deployer, reinstall_of_active_module};
use super::dry_run::migration_problem;
use super::places::{check_clusters_differ, check_place, warn_of_partition_risks};
use super::{DeployedModule, Deployment};
use crate::{CliError, Cluster, ErrorKind, Result, Slug};

/// A partition for [`deploy_in_turn`].
#[derive(Debug, Clone, Copy)]
pub struct PartitionTarget<'a> {
    pub cluster: &'a Cluster,
    /// The place that the cluster must have stored afterwards. `None` if the module needs no place.
    pub place: Option<&'a Place>,
}

/// The failure of [`deploy_in_turn`].
#[derive(Debug)]
pub struct PartialDeployment {
    /// The number of partitions that are done. It is also the index of the partition that has failed.
    pub done: usize,
    pub error: CliError,
}

/// The state of a partition that has passed the check.
struct CheckedPartition<'a> {
    cluster: &'a Cluster,
    options: ActivationOptions,
    /// False if the partition already runs the module, or if an interrupted run may have begun its migration.
    is_untouched: bool,
    is_active: bool,
    /// True if the partition already runs the module, and has kept its earlier data for it.
    has_kept_data: bool,
}

/// Deploys to one partition after the other, and gives each its place. Stops at the first failure.
///
/// `deploy` uploads and activates the module in the partition with the given index. `on_done` gets that index too.
pub async fn deploy_in_turn(
    targets: &[PartitionTarget<'_>],
    deploy: impl AsyncFn(usize) -> Result<DeployedModule>,
    on_done: impl Fn(usize, &DeployedModule),
) -> Result<Vec<DeployedModule>, PartialDeployment> {
    let mut results = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        let stopped = |error| PartialDeployment { done: index, error };
        let deployed = deploy(index).await.map_err(stopped)?;
        // A first installation passes the place to the module's `init`. An upgrade runs no `init`, so the cluster may
        // still lack its place. Storing the same place again changes nothing.
        if let Some(place) = target.place {
            target.cluster.store_place(place).await.map_err(stopped)?;
        }
        on_done(index, &deployed);
        results.push(deployed);
    }
    Ok(results)
}

impl Deployment<'_> {
    /// Deploys to all partitions of a service that has several. Activates nothing unless all of them pass the checks.
    pub async fn deploy_to_partitions(
        &self,
        partitions: &[&Cluster],
        on_done: impl Fn(&Place, &DeployedModule),
    ) -> Result<Vec<DeployedModule>> {
        let places = self.check_places(partitions).await?;
        let mut checked = Vec::new();
        for &cluster in partitions {
            // `naming_errors` awaits the future, and adds to its error which partition has failed.
            checked.push(cluster.naming_errors(self.check_partition(cluster)).await?);
        }
        self.check_untouched(&checked).await?;

        let mut targets = Vec::new();
        for (&cluster, &place) in partitions.iter().zip(&places) {
            targets.push(PartitionTarget { cluster, place: Some(place) });
        }
        let deploy = async |index: usize| {
            let partition = &checked[index];
            let mut deployer = self.deployer_for(partition.cluster).await?;
            deployer.deploy(self, partition.options.clone()).await
        };
        let report_done =
            |index: usize, deployed: &DeployedModule| on_done(places[index], deployed);
        let result = deploy_in_turn(&targets, deploy, report_done).await;
        result.map_err(|partial| explain_failure(partial, &places))
    }

    /// Tries the module on a copy of the data of each partition. Returns the reports in the order of the partitions.
    pub async fn dry_run_on_partitions(
        &self,
        partitions: &[&Cluster],
    ) -> Result<Vec<DryRunReport>> {
        self.check_places(partitions).await?;
        let dry_runs = partitions
            .iter()
            .map(|&cluster| cluster.naming_errors(self.dry_run_on_partition(cluster)));
        try_join_all(dry_runs).await
    }

    /// Checks that the clusters fit their places, and returns the places in the order of `partitions`.
    async fn check_places<'c>(&self, partitions: &[&'c Cluster]) -> Result<Vec<&'c Place>> {
        check_clusters_differ(partitions).await?;
        let checks =
            partitions.iter().map(|&cluster| cluster.naming_errors(check_place(self, cluster)));
        let places = try_join_all(checks).await?;
        if let Some(first) = partitions.first() {
            warn_of_partition_risks(self, first);
        }
        // This drops nothing, because `check_place` always returns a place if a service has several partitions.
        Ok(places.into_iter().flatten().collect())
    }

    /// Uploads the module, and checks it against the clients and the data of one partition.
    async fn check_partition<'c>(&self, cluster: &'c Cluster) -> Result<CheckedPartition<'c>> {
        let mut deployer = self.deployer_for(cluster).await?;
        let before = deployer.overview_before(self).await?;
        let is_active = self.has_hash(before.active.as_deref());
        let is_untouched = !is_active && before.abortable_migration().is_none();
        if self.undoes_last_deployment(&before) {
            self.dialog.inform("this is the previous module, so its deployment is a rollback");
        }
        let mut options = self.options_for_partition(&before);
        let last = before.history.last();
        if is_active && self.mode == Mode::Reinstall {
            // The leader takes this for a repeat of the interrupted run's request.
            options.expected = last.and_then(|activation| activation.replaced.clone());
        }
        if !is_active {
            let checked = deployer.upload_and_check(self, options.clone()).await;
            // A failed migration has the same exit code here as in `try_migration`.
            checked.map_err(|error| match error.slug() {
                Slug::ModuleMigrationFailed => error.with_kind(ErrorKind::ModuleRejected),
                _ => error,
            })?;
        }
        let last_kind = last.map(|activation| &activation.activation_kind);
        let has_kept_data = is_active && last_kind != Some(&ActivationKindInfo::Reinstall);
        Ok(CheckedPartition { cluster, options, is_untouched, is_active, has_kept_data })
    }

    fn undoes_last_deployment(&self, before: &ModuleOverview) -> bool {
        matches!(self.mode, Mode::Auto | Mode::Upgrade)
            && self.has_hash(before.before_last_deployment())
    }

    fn options_for_partition(&self, before: &ModuleOverview) -> ActivationOptions {
        let mut options = self.options(before);
        options.deployment &= !self.undoes_last_deployment(before);
        options
    }

    /// Tries the migration in the partitions that no earlier run has touched. For a reinstall, asks the user before
    /// any data is deleted.
    async fn check_untouched(&self, checked: &[CheckedPartition<'_>]) -> Result<()> {
        let untouched: Vec<&Cluster> = checked
            .iter()
            .filter(|partition| partition.is_untouched)
            .map(|partition| partition.cluster)
            .collect();
        let trials =
            untouched.iter().map(|&cluster| cluster.naming_errors(self.try_migration(cluster)));
        try_join_all(trials).await?;
        let count = checked.iter().filter(|partition| !partition.is_active).count();
        if self.mode == Mode::Reinstall {
            // A partition may already run the module only if this continues an interrupted reinstall.
            if count == 0 || checked.iter().any(|partition| partition.has_kept_data) {
                return Err(reinstall_of_active_module());
            }
            self.dialog.confirm(&format!("this deletes the data of {count} partitions"))?;
        }
        Ok(())
    }

    /// Fails if the migration fails in a dry run. The rest of the report does not count, because the operator may
    /// intend that the new module answers differently from the active one.
    async fn try_migration(&self, cluster: &Cluster) -> Result<()> {
        let report = self.dry_run_on_partition(cluster).await?;
        match migration_problem(&report) {
            // The real migration may take longer than a dry run allows.
            Some(problem) if problem.slug() == Slug::ModuleDryRunUnfinished => Ok(()),
            Some(problem) => Err(problem),
            None => Ok(()),
        }
    }

    async fn dry_run_on_partition(&self, cluster: &Cluster) -> Result<DryRunReport> {
        let mut deployer = self.deployer_for(cluster).await?;
        let options = self.options_for_partition(&deployer.overview().await?);
        deployer.dry_run(self, &options).await
    }

    /// Prepares the steps at one partition, with a deadline of their own.
    async fn deployer_for<'c>(&'c self, cluster: &'c Cluster) -> Result<Deployer<'c>> {
        let mut deployer = Deployer::new(cluster, self.settings, self.dialog);
        deployer.pass_place_to_init(self, cluster.place()).await?;
        Ok(deployer)
    }
}

/// Adds to the error which partition has failed, and how far the deployment has come.
fn explain_failure(partial: PartialDeployment, places: &[&Place]) -> CliError {
    let PartialDeployment { done, error } = partial;
    let text = format!("{done} of {} partitions are done", places.len());
    let summary = CliError::new(error.kind(), error.slug(), text)
        .hint("the same command continues the deployment");
    error.about(&places[done].to_string()).and(summary)
}
