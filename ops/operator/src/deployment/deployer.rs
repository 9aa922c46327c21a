//! The steps of a deployment or rollback at one cluster: upload, check, activate, and wait for the nodes.
//!
//! A module gets an *argument* from the user: in its `init` function if it starts with empty data, and otherwise in its
//! migration. The *place* of a cluster is its position among the partitions of a service, such as `bank 2 of 4`.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin_api::{
    ActivationOptions, ActivationOutcome, CheckReport, DryRunReport, Mode, ModuleOverview,
};
use quorate_core::stored_modules::{chunks, hash_of};
use quorate_layout::place::{Place, placed_argument};
use tokio::time::{Instant, sleep};

use super::dialog::Dialog;
use super::nodes::NodeWait;
use super::watch::ProgressWatch;
use super::{ActivationSettings, DeployedModule, Deployment, dry_run, verdict};
use crate::escape::one_line;
use crate::leader::LeaderClient;
use crate::waiting::Wait;
use crate::{
    AdminClient, CliError, Cluster, Progress, RequestError, Result, Slug, UnconfirmedPolicy,
};

/// Time for which one request waits for the nodes to compile the module. Between two requests, the progress bar
/// shows which nodes are not ready.
const READY_POLL: Duration = Duration::from_secs(1);
const UPLOAD_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A module that the cluster has in its log.
pub(super) struct StoredModule {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) state_version: u32,
    pub(super) hash: String,
    /// The number of chunks that the cluster did not have yet. `None` if this command has not uploaded the module.
    pub(super) chunks_sent: Option<u32>,
}

impl StoredModule {
    /// Names the module in messages, as in `kv 0.2.0`.
    pub(super) fn title(&self) -> String {
        format!("{} {}", self.name, self.version)
    }
}

/// The leader refuses this too. The CLI does so before it asks for consent, and before it changes any partition.
pub(super) fn reinstall_of_active_module() -> CliError {
    let text = "this module is already active, so it cannot be reinstalled; no data was deleted";
    CliError::refused(Slug::ModuleNotEmpty, text).hint(
        "to delete the data, reinstall a build with another version. After an interruption, `quorate module list` shows whether the first attempt succeeded",
    )
}

/// Runs the steps at one cluster. They share one deadline, which is counted from the creation of this value, and
/// postponed while the leader makes progress.
pub(super) struct Deployer<'a> {
    cluster: &'a Cluster,
    settings: &'a ActivationSettings,
    dialog: &'a dyn Dialog,
    /// The user's argument. [`Self::pass_place_to_init`] may put the place in front of it.
    argument: Vec<u8>,
    leader: LeaderClient,
}

impl<'a> Deployer<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        settings: &'a ActivationSettings,
        dialog: &'a dyn Dialog,
    ) -> Self {
        let leader = cluster.leader(cluster.deadline() + settings.wait);
        Self { cluster, settings, dialog, argument: settings.argument.clone(), leader }
    }

    /// Puts the place in front of the argument, if the activation will run `init`. So a module in a new partition
    /// knows its place from its first call on.
    pub(super) async fn pass_place_to_init(
        &mut self,
        deployment: &Deployment<'_>,
        place: Option<&Place>,
    ) -> Result<()> {
        // A cluster outside a service has no place. A module without a schema is not known to expect one.
        let Some(place) = place else { return Ok(()) };
        let Some(schema) = deployment.schema() else { return Ok(()) };
        let last_activation = self.overview().await?.history.pop();
        let is_upgrade = last_activation.is_some_and(|active| active.name == schema.name);
        let is_installation = matches!(deployment.mode, Mode::Install | Mode::Reinstall);
        // Only a new version of the active module goes on with existing data.
        let runs_init = is_installation || !is_upgrade;
        if runs_init {
            self.argument = placed_argument(place, &self.argument);
        }
        Ok(())
    }

    /// Returns the modules of the cluster, as the leader sees them.
    pub(super) async fn overview(&mut self) -> Result<ModuleOverview> {
        let get_modules = async |node: AdminClient| node.modules().await;
        self.leader.request(UnconfirmedPolicy::Retry, get_modules).await
    }

    /// Like [`Self::overview`], but fails if the deployment would abort a migration.
    ///
    /// During a migration from module A to B, A is still active, and activating it again aborts the migration. A
    /// rollback does that on purpose. A script that deploys A once more must not do it by accident.
    pub(super) async fn overview_before(
        &mut self,
        deployment: &Deployment<'_>,
    ) -> Result<ModuleOverview> {
        let overview = self.overview().await?;
        if deployment.has_hash(overview.active.as_deref())
            && overview.abortable_migration().is_some()
        {
            let text = "the cluster is migrating its data to another module";
            return Err(CliError::refused(Slug::ModuleMigrating, text).hint(
                "`quorate module rollback` with the version of the active module aborts the migration",
            ));
        }
        Ok(overview)
    }

    /// Runs all steps.
    pub(super) async fn deploy(
        &mut self,
        deployment: &Deployment<'_>,
        options: ActivationOptions,
    ) -> Result<DeployedModule> {
        let module = self.upload(deployment.code).await?;
        self.activate(module, options).await
    }

    /// Runs the steps before the activation, and fails if the leader would refuse it.
    pub(super) async fn upload_and_check(
        &mut self,
        deployment: &Deployment<'_>,
        mut options: ActivationOptions,
    ) -> Result<()> {
        let module = self.upload(deployment.code).await?;
        let ready_by = Instant::now() + self.settings.wait;
        self.check(&module, &mut options, ready_by).await.map(drop)
    }

    /// Lets the leader try the module on a copy of the data. This needs no upload, and changes nothing.
    pub(super) async fn dry_run(
        &mut self,
        deployment: &Deployment<'_>,
        options: &ActivationOptions,
    ) -> Result<DryRunReport> {
        let _wait = Wait::for_work("the dry run");
        dry_run::request(&mut self.leader, deployment, options, &self.argument).await
    }

    /// Runs the steps after the upload: checks the module, activates it, and waits until the nodes have applied that.
    pub(super) async fn activate(
        &mut self,
        module: StoredModule,
        mut options: ActivationOptions,
    ) -> Result<DeployedModule> {
        let was_active_at_start = options.expected.as_ref() == Some(&module.hash);
        let ready_by = Instant::now() + self.settings.wait;
        let mut report = self.check(&module, &mut options, ready_by).await?;
        if !self.settings.shows_way_back {
            report.closes_way_back.clear();
        }
        verdict::show(&module.title(), &report, self.dialog);

        let unconfirmed = UnconfirmedPolicy::RetryThenUnknown(
            "check with `quorate module list`; running the command again does no harm",
        );
        let activate = async |node: AdminClient, options: &ActivationOptions| {
            node.activate_module(&module.hash, options).await
        };
        let activated = self.request_when_ready(&options, ready_by, unconfirmed, activate).await?;
        let shown = report.data.map(|data| data.remarks()).unwrap_or_default();
        for warning in activated.warnings.iter().filter(|warning| !shown.contains(warning)) {
            self.dialog.warn(&one_line(warning));
        }
        // After a repeated request, `AlreadyActive` can also mean that the first attempt has succeeded.
        if !self.settings.argument.is_empty() {
            if was_active_at_start {
                self.dialog.warn("--argument was not used, because the module was already active");
            } else if activated.outcome == ActivationOutcome::AlreadyActive {
                self.dialog.warn(
                    "--argument may not have been used, because the module became active meanwhile",
                );
            }
        }

        let node_wait = NodeWait {
            cluster: self.cluster,
            progress: self.dialog.progress(),
            index: activated.index,
        };
        let applied = node_wait.run(&mut self.leader).await?;
        for (id, state) in &applied.behind {
            self.dialog.warn(&format!("node {id} will catch up later: {}", one_line(state)));
        }
        Ok(DeployedModule {
            outcome: activated.outcome,
            name: module.name,
            version: module.version,
            state_version: module.state_version,
            hash: module.hash,
            index: activated.index.to_string(),
            chunks_sent: module.chunks_sent,
            nodes: applied.ready.iter().map(ToString::to_string).collect(),
            behind: applied.behind.keys().map(ToString::to_string).collect(),
        })
    }

    /// Sends the module to the leader, which skips the chunks that are already stored.
    async fn upload(&mut self, code: &Bytes) -> Result<StoredModule> {
        let hash = hash_of(code).to_string();
        let dialog = self.dialog;
        let progress = dialog.progress();
        progress.begin(chunks(code).len() as u64, "uploading the module");
        let _wait = Wait::for_work("the leader to admit and store the module");
        let upload = async |node: AdminClient| {
            tokio::select! {
                uploaded = node.upload_module(code.clone()) => uploaded,
                () = show_upload(&node, &hash, progress) => unreachable!("the display never ends"),
            }
        };
        let uploaded = self.leader.request(UnconfirmedPolicy::Retry, upload).await;
        progress.end();
        let uploaded = uploaded?;
        Ok(StoredModule {
            name: uploaded.name,
            version: uploaded.version,
            state_version: uploaded.state_version,
            hash,
            chunks_sent: Some(uploaded.stored),
        })
    }

    /// Gets the leader's verdict, and completes `options` with the argument and the user's consent. Fails if the leader
    /// would refuse the activation.
    async fn check(
        &mut self,
        module: &StoredModule,
        options: &mut ActivationOptions,
        ready_by: Instant,
    ) -> Result<CheckReport> {
        if !self.argument.is_empty() {
            options.argument = Some(hex::encode(&self.argument));
        }
        let check = async |node: AdminClient, options: &ActivationOptions| {
            node.check_module(&module.hash, options).await
        };
        loop {
            let report =
                self.request_when_ready(options, ready_by, UnconfirmedPolicy::Retry, check).await?;
            let objections = &report.objections;
            let accepted = self.settings.consent.names_in(objections);
            if let Some(refusal) =
                verdict::refusal(&module.title(), report.data.as_ref(), objections, &accepted)
            {
                return Err(refusal);
            }
            // A long check answers early for an objection that the request has not named. The next request joins it.
            let is_early = accepted != options.accept
                && report.data.as_ref().is_some_and(|data| !data.complete);
            options.accept = accepted;
            if !is_early {
                return Ok(report);
            }
        }
    }

    /// Sends a check or an activation, and repeats it while nodes are still compiling the module, until `ready_by`.
    /// Each request waits at the leader for up to [`READY_POLL`].
    async fn request_when_ready<T>(
        &mut self,
        options: &ActivationOptions,
        ready_by: Instant,
        unconfirmed: UnconfirmedPolicy,
        send: impl AsyncFn(AdminClient, &ActivationOptions) -> Result<T, RequestError>,
    ) -> Result<T> {
        let dialog = self.dialog;
        let progress = dialog.progress();
        progress.begin(0, "waiting for the nodes to compile it");
        // Each time the leader's check or migration advances, the watch moves the deadline to `patience` from then.
        let watch = ProgressWatch {
            dialog,
            wait: Wait::for_work("the leader to accept the module"),
            deadline: self.leader.deadline.clone(),
            patience: self.cluster.timeout() + self.settings.wait,
        };
        let mut options = options.clone();
        let answer = loop {
            let time_left = ready_by.saturating_duration_since(Instant::now());
            let is_last_request = time_left <= READY_POLL;
            // Slow nodes must get all the time until `ready_by`. But with `force`, the leader would go ahead without
            // them after the first short wait. So each request but the last sets `wait_on`, which makes the leader
            // answer `ModuleNotReady` instead.
            options.wait_on = !is_last_request;
            options.wait_ms = time_left.min(READY_POLL).as_millis() as u64;
            let send_and_watch = async |node: AdminClient| {
                watch.request(node, async |node| send(node, &options).await).await
            };
            match self.leader.request(unconfirmed, send_and_watch).await {
                Err(error) if error.slug() == Slug::ModuleNotReady && Instant::now() < ready_by => {
                    let message = error.message().replace('\n', " ");
                    watch.wait.set_subject(format!("the nodes to compile the module ({message})"));
                    progress.set_message(message);
                }
                answer => break answer,
            }
        };
        progress.end();
        answer
    }
}

/// Keeps the progress bar at the number of chunks that the leader has stored. Never returns.
async fn show_upload(leader: &AdminClient, hash: &str, progress: &dyn Progress) {
    // Nobody sees the bar, so save the requests. Returning would end the caller's `select!`.
    if !progress.is_shown() {
        return pending().await;
    }
    loop {
        sleep(UPLOAD_POLL_INTERVAL).await;
        let Ok(overview) = leader.modules().await else { continue };
        // `kept` lists the stored modules, including those whose upload is incomplete.
        if let Some(stored) = overview.kept.iter().find(|stored| stored.hash == hash) {
            progress.set_position(stored.chunks.into());
        }
    }
}
