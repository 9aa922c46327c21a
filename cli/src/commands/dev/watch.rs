//! The loop of `quorate dev --watch`: build, deploy, write the clients, and wait for a saved file.

use std::cell::Cell;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_admin_api::Mode;
use quorate_schema::{Impact, Schema};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::cluster::Running;
use super::history::History;
use super::input::Input;
use super::layout::ClusterPlan;
use super::seed::Seed;
use super::sources::{SourceState, Sources};
use super::worker::WorkerFiles;
use super::{DevArgs, clients, messages, module_log};
use crate::client::deployment::{ActivationArgs, DeployOutput, Deployment};
use crate::client::place::{check_partitionable, set_place};
use crate::error::{CliError, Result, Slug};
use crate::module_file::relative;
use crate::module_file::schema::no_schema;
use crate::options::GlobalArgs;
use crate::services::Place;
use crate::terminal::escape::one_line;
use crate::terminal::output::print;

/// A custom section of WebAssembly, which changes only the hash of a module.
const EMPTY_SECTION: &[u8] = b"\0\x06\x05empty";
/// A developer changes clients and module together, so a break is only a warning.
const ACTIVATION: ActivationArgs = ActivationArgs {
    argument: None,
    wait: Duration::from_secs(600),
    force: false,
    break_clients: true,
    accept: Vec::new(),
    skip_data_check: false,
    max_pause: Some(Duration::MAX),
};

/// The sources of a module, in any language.
pub(super) trait Project {
    /// Returns the files whose change needs a build. A build may find more of them.
    fn sources(&self) -> Sources;

    /// Builds the module as quickly as possible, and prints the compiler's messages. Dropping the
    /// future stops the build.
    async fn build(&mut self) -> Result<Build>;
}

pub(super) struct Build {
    /// The module, with its schema if it has one.
    pub(super) code: Bytes,
    /// Files of the generated clients.
    pub(super) clients: Vec<PathBuf>,
    /// The main file of the project's worker.
    pub(super) worker: Option<PathBuf>,
}

/// A cluster that gets the module.
pub(super) struct Target<'a> {
    pub(super) plan: &'a ClusterPlan,
    pub(super) running: Running,
    /// Has the endpoints and the identity for the nodes.
    pub(super) options: GlobalArgs,
    pub(super) history: History,
}

/// The state that the loops of all services share.
pub(super) struct Workshop<'a> {
    input: &'a Input,
    seed: &'a Seed<'a>,
    args: &'a DevArgs,
    /// The number of services that still run the built-in module.
    undeployed: Cell<usize>,
    has_messages: Cell<bool>,
    relay: Notify,
}

impl<'a> Workshop<'a> {
    pub(super) fn new(
        input: &'a Input,
        seed: &'a Seed<'a>,
        args: &'a DevArgs,
        services: usize,
    ) -> Self {
        let (undeployed, has_messages) = (Cell::new(services), Cell::new(false));
        Self { input, seed, args, undeployed, has_messages, relay: Notify::new() }
    }

    /// Waits until all services have their modules, and one of these has messages.
    pub(super) async fn needs_relay(&self) {
        self.relay.notified().await;
    }
}

/// The loop of one service.
pub(super) struct Watch<'a, P> {
    project: P,
    /// The partitions, in their order.
    targets: &'a [Target<'a>],
    worker: &'a WorkerFiles,
    workshop: &'a Workshop<'a>,
    /// Chooses all partitions.
    options: GlobalArgs,
    /// Begins the lines about this service. Empty if there is no other.
    prefix: String,
    /// The sources when the newest build began.
    built: SourceState,
    is_ready: bool,
}

impl<'a, P: Project> Watch<'a, P> {
    /// Returns only if the output is closed. Cancel-safe.
    pub(super) async fn run(
        project: P,
        targets: &'a [Target<'a>],
        worker: &'a WorkerFiles,
        workshop: &'a Workshop<'a>,
    ) -> Result<()> {
        let Target { plan, options, .. } = &targets[0];
        let partition = options.partition.filter(|_| targets.len() == 1);
        let options = GlobalArgs { partition, ..options.clone() };
        let is_alone = workshop.args.directories.len() <= 1;
        let prefix = if is_alone { String::new() } else { format!("{}: ", plan.place.service) };
        let built = project.sources().state();
        let watch =
            Self { project, targets, worker, workshop, options, prefix, built, is_ready: false };
        let logs = targets.iter().flat_map(|Target { plan, running, .. }| {
            (1..=plan.args.nodes).map(move |id| module_log::follow(id, running, &plan.prefix))
        });
        tokio::try_join!(Box::pin(watch.repeat()), try_join_all(logs)).map(drop)
    }

    async fn repeat(mut self) -> Result<()> {
        loop {
            let start = Instant::now();
            let build = self.project.build().await;
            let sources = self.project.sources();
            // An outdated build could run half of a new migration.
            if !sources.have_changed(&self.built) {
                match build {
                    Ok(build) => self.deploy(&build, start).await?,
                    Err(error) => self.report_failure(&error),
                }
                sources.wait_for_change(&self.built).await;
            }
            self.built = sources.settle(&self.built).await;
        }
    }

    /// Reports all errors itself, except a closed output.
    async fn deploy(&mut self, build: &Build, mut start: Instant) -> Result<()> {
        let schema = Schema::of_module(&build.code).ok().flatten();
        let has_messages = schema.as_ref().is_some_and(Schema::has_messages);
        if self.targets.len() > 1
            && let Err(error) = check_partitionable(schema.as_ref())
        {
            self.report_failure(&error);
            return Ok(());
        }
        let needs_place = has_messages || self.targets.len() > 1;
        let deployed = match self.deploy_to_all(&build.code, false, needs_place).await {
            Err(error) if concerns_data(&error) => {
                if !self.may_start_empty(error).await {
                    return Ok(());
                }
                start = Instant::now();
                let reinstalled = self.deploy_to_all(&build.code, true, needs_place).await;
                if has_messages && !self.prefix.is_empty() {
                    eprintln!(
                        "warning: the other services keep their data, so their messages from and to this one \
                         may stop"
                    );
                }
                let seed = self.workshop.seed;
                reinstalled.and_then(|output| seed.mark_data_as_new().map(|()| output))
            }
            deployed => deployed,
        };
        let output = match deployed {
            Ok(output) => output,
            Err(error) => {
                self.report_failure(&error);
                return Ok(());
            }
        };
        // Before the first deployment, the cluster had a built-in module.
        let breaks =
            output.changes.iter().filter(|it| self.is_ready && it.impact == Impact::Breaks);
        for change in breaks {
            let text = one_line(&format!("{} {}", change.place, change.text));
            eprintln!("{}warning: this breaks existing clients: {text}", self.prefix);
        }
        for file in &build.clients {
            match update_client(file, &build.code) {
                Ok(true) => print(&format!("wrote {}", relative(file).display()))?,
                Ok(false) => {}
                Err(error) => self.report(&error),
            }
        }
        self.worker.set(build);
        let (name, seconds) = (&output.name, start.elapsed().as_secs_f64());
        let (prefix, workshop) = (&self.prefix, self.workshop);
        if output.is_new() {
            print(&format!("{prefix}built and deployed {name} in {seconds:.1} s"))?;
        } else {
            print(&format!("{prefix}built {name} in {seconds:.1} s; the module is unchanged"))?;
        }
        if let Err(error) = workshop.seed.apply(&self.options).await {
            self.report(&error);
        }
        if !std::mem::replace(&mut self.is_ready, true) {
            workshop.undeployed.set(workshop.undeployed.get() - 1);
            if workshop.undeployed.get() == 0 {
                workshop.input.announce_ready(&self.options)?;
            }
        }
        workshop.has_messages.set(workshop.has_messages.get() || has_messages);
        if workshop.has_messages.get() && workshop.undeployed.get() == 0 {
            workshop.relay.notify_one();
        }
        Ok(())
    }

    /// Deploys to one partition after the other. Returns the output of the last one.
    async fn deploy_to_all(
        &self,
        code: &Bytes,
        starts_empty: bool,
        needs_place: bool,
    ) -> Result<DeployOutput> {
        let mut output = DeployOutput::default();
        // The first partitions may have taken the module over their data, and an active module is not reinstalled.
        let needs_new_hash = starts_empty && self.targets.len() > 1;
        let code =
            &if needs_new_hash { [code, EMPTY_SECTION].concat().into() } else { code.clone() };
        for (done, target) in self.targets.iter().enumerate() {
            let deploy = async {
                target.running.first().await;
                let place = needs_place.then_some(&target.plan.place);
                let output = if starts_empty {
                    target.deploy_as(Mode::Reinstall, code, place).await?
                } else {
                    target.deploy_over_data(code, place, self.is_ready).await?
                };
                if let Some(place) = place {
                    set_place(&target.options, place).await?;
                }
                Ok::<_, CliError>(output)
            };
            output = Box::pin(deploy).await.inspect_err(|_| {
                if done > 0 {
                    eprintln!(
                        "{}only the first {done} partitions have the new module",
                        self.prefix
                    );
                }
            })?;
        }
        Ok(output)
    }

    /// Reports that the data does not fit, and asks the user. Saving a file takes the question back.
    async fn may_start_empty(&self, error: CliError) -> bool {
        self.report(&match error.slug() {
            Slug::ModuleMigrationFailed => error.hint(
                "to keep the data, correct the migration or the index, or first correct the rows with a\n\
                 command of the running module (docs/build/migrations.md)",
            ),
            Slug::ModuleStateVersion => error.hint(
                "to keep the data, add a migration from the running state version (docs/build/migrations.md)",
            ),
            Slug::ModuleLosesData => error.hint("to keep the data, change the code as above (docs/build/migrations.md)"),
            _ => error.hint(
                "the data does not fit the new code. To keep the data, change the code, or increase the\n\
                 state version and write a migration (docs/build/migrations.md)",
            ),
        });
        if self.options.yes {
            eprintln!("{}deleting the data, because of --yes", self.prefix);
            return true;
        }
        if !self.workshop.input.can_ask() {
            let first = self
                .workshop
                .args
                .data_dir
                .as_ref()
                .map(|it| format!("delete {} and ", it.display()));
            eprintln!(
                "not deployed. To start empty, stop this command, {}run it again; with --yes, it starts \
                 empty by itself",
                first.unwrap_or_else(|| "and ".to_owned())
            );
            return false;
        }
        let answer = async {
            let question = format!("{}Delete the data, and start empty?", self.prefix);
            if !self.workshop.input.ask(&question).await {
                eprintln!("not deployed; waiting for a saved file");
                pending().await
            }
        };
        let sources = self.project.sources();
        tokio::select! {
            () = answer => true,
            () = sources.wait_for_change(&self.built) => false,
        }
    }

    fn report_failure(&self, error: &CliError) {
        self.report(error);
        eprintln!("{}not deployed; waiting for a saved file", self.prefix);
    }

    fn report(&self, error: &CliError) {
        error.report(self.options.output, self.options.is_colored());
    }
}

impl Target<'_> {
    async fn deploy_over_data(
        &self,
        code: &Bytes,
        place: Option<&Place>,
        is_ready: bool,
    ) -> Result<DeployOutput> {
        // The built-in module of a new cluster may have the same name. It is no older version.
        if !is_ready && self.plan.args.module.is_none() {
            let activation = ACTIVATION;
            let history = Deployment::new(&activation, &self.options)?.overview().await?.history;
            if matches!(&history[..], [first] if first.name == "kv") {
                match self.deploy_as(Mode::Install, code, place).await {
                    Err(error) if error.slug() == Slug::ModuleNotEmpty => {}
                    installed => return installed,
                }
            }
        }
        if let (2.., Ok(Some(schema))) = (self.plan.place.count, Schema::of_module(code)) {
            messages::check_keys(self, &schema).await?;
        }
        self.deploy_as(Mode::Auto, code, place).await
    }

    /// Waits for the running nodes only, so it begins again when a node stops or starts.
    async fn deploy_as(
        &self,
        mode: Mode,
        code: &Bytes,
        place: Option<&Place>,
    ) -> Result<DeployOutput> {
        loop {
            let count = self.running.wait_for(|nodes| Some(nodes.len())).await;
            let force = count < usize::from(self.plan.args.nodes);
            let activation = ActivationArgs { force, ..ACTIVATION };
            let deploy = async {
                let deployment = Deployment::new(&activation, &self.options)?;
                let mut deployment = deployment.with_place(place, code, mode).await?;
                let active = deployment.overview().await?.active;
                deployment.deploy(code, mode, active).await
            };
            tokio::select! {
                deployed = deploy => return deployed,
                () = self.running.wait_for(|nodes| (nodes.len() != count).then_some(())) => {}
            }
        }
    }
}

/// Returns true if the deployment could succeed without the data.
fn concerns_data(error: &CliError) -> bool {
    use Slug::*;
    matches!(
        error.slug(),
        ModuleDataUnreadable
            | ModuleLosesData
            | ModuleStateVersion
            | ModuleMigrationFailed
            | ModuleName
    )
}

fn update_client(file: &Path, code: &[u8]) -> Result<bool> {
    let schema = Schema::of_module(code).ok().flatten();
    let missing = || no_schema(&format!("{} needs a module with a schema", file.display()));
    clients::update(file, &schema.ok_or_else(missing)?, crate::library::expects_dates(code))
}
