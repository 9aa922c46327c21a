//! Starts the planned clusters, runs the tasks of `quorate dev` beside them, and stops everything at the end.
//!
//! The tasks are futures in one `select!`, so the first that ends also ends the others:
//!
//! - One executes the *orders* that the user types, such as `stop 1`. It ends at a signal, or when a node fails.
//! - With `--watch`, each service has a *watch loop*, which builds and deploys its project whenever a file is saved.
//! - Each cluster has a *history*, which is a backup archive, and a *worker*, which does the module's jobs.
//! - The *relay* carries messages between the clusters.
//!
//! The order `split` also ends the tasks, but the nodes keep running. The tasks begin again after the split, with the
//! new partitions.
//!
//! A *service* is one module with its clusters, one for each partition. Three types stand for a cluster: its *plan* has
//! its ports and directory, a [`LocalCluster`] owns its nodes, and a [`Target`] reaches them as a client would.
//! Likewise, a [`ServicePlan`] has the plans of a service, a [`RunningService`] has its targets, and a [`Project`]
//! builds its module.

use std::future::pending;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::slice;
use std::time::SystemTime;

use futures::future::{join_all, try_join_all};
use quorate_engine::CompilerProcess;
use quorate_operator::Identities;
use quorate_operator::escape::one_line;
use quorate_operator::relay::Relay;
use serde_json::json;

use super::args::DevArgs;
use super::event::Event;
use super::input::Input;
use super::local_cluster::LocalCluster;
use super::orders::{self, Ending};
use super::plan::ServicePlan;
use super::project::Project;
use super::seed::Seed;
use super::split::{self, DevSplit};
use super::target::{Target, partitions_of};
use super::watch::{self, RunningService};
use super::watch_group::WatchGroup;
use super::worker::{Worker, WorkerProgram};
use super::{keys, layout, services_file};
use crate::error::{CliError, Exit, Result};
use crate::local_node::runtime::reusing_compiler;
use crate::module_crate::enclosing_project;
use crate::module_file::admission::engine;
use crate::options::GlobalArgs;
use crate::terminal::output::print_event;
use crate::terminal::signals::Signals;

/// One run of `quorate dev`.
pub(super) struct DevRun<'a> {
    pub(super) args: &'a DevArgs,
    pub(super) options: &'a GlobalArgs,
    /// The data directory.
    pub(super) data: &'a Path,
    /// The file to write that lists the clusters of each service for the CLI. `None` for a cluster that runs alone.
    pub(super) services_path: Option<&'a Path>,
}

/// The parts of a run that are kept when the tasks restart after a split.
struct RunState<'a> {
    /// The compiler of each service. Its build and all its nodes share it, so each module is compiled only once.
    compilers: Vec<CompilerProcess>,
    clusters: Vec<LocalCluster>,
    /// The file of `--seed`, whose commands fill a new cluster with data.
    seed: Seed<'a>,
    input: Input,
    signals: Signals,
    /// Only lines after this time are printed from the modules' logs, so that none is repeated after a split.
    log_since: SystemTime,
}

impl DevRun<'_> {
    /// Serves until a signal arrives or something fails. In both cases, all nodes are shut down. `services` is never
    /// empty.
    pub(super) async fn run(&self, services: Vec<ServicePlan>) -> Result {
        let mut state = RunState {
            signals: Signals::new()?,
            compilers: services.iter().map(|_| reusing_compiler().shared()).collect(),
            clusters: Vec::new(),
            seed: Seed::new(self.args.seed.as_deref(), first_data_directory(&services))?,
            input: Input::open(self.args.runs_services()),
            log_since: SystemTime::UNIX_EPOCH,
        };
        let served = self.serve_and_split(services, &mut state).await;
        // The fault of a node is reported first, because it probably explains any other error.
        for stopped in join_all(state.clusters.into_iter().map(LocalCluster::shut_down)).await {
            stopped?;
        }
        served?;
        Ok(Exit::OK)
    }

    /// Alternates between serving and splitting, until a signal arrives or something fails.
    ///
    /// The order `split` only records the new partitions in the data directory. The loop then plans the clusters again,
    /// finds a service with new partitions, and splits it. A split that an earlier run has left unfinished is found in
    /// the same way.
    async fn serve_and_split(
        &self,
        mut services: Vec<ServicePlan>,
        state: &mut RunState<'_>,
    ) -> Result<()> {
        loop {
            let to_split = services.iter().find(|service| !service.new_partitions.is_empty());
            if let Some(service) = to_split {
                if self.split_service(service, &services, state).await?.is_break() {
                    return Ok(());
                }
            } else {
                match self.serve(&services, state).await? {
                    Ending::Stop => return Ok(()),
                    Ending::Split(name) => split::begin(&name, self.data)?,
                }
                state.log_since = SystemTime::now();
            }
            services = layout::plan(self.args, self.data)?;
        }
    }

    /// Starts the new partitions of `service`, and splits it. Returns `Break` after a signal or the failure of a node.
    /// `run` reports that failure when it shuts the nodes down.
    async fn split_service(
        &self,
        service: &ServicePlan,
        all_services: &[ServicePlan],
        state: &mut RunState<'_>,
    ) -> Result<ControlFlow<()>> {
        start_missing_clusters(all_services, state).await?;
        let split = DevSplit { service, all_services, data: self.data, options: self.options };
        let splitting = split.run(&state.clusters);
        let finished = orders::unless_ended(&state.clusters, &mut state.signals, splitting).await;
        let Some(result) = finished else { return Ok(ControlFlow::Break(())) };
        split.conclude(result?, &mut state.clusters).await?;
        Ok(ControlFlow::Continue(()))
    }

    /// Starts the clusters that do not run yet, and then runs the tasks until one of them ends.
    async fn serve(&self, services: &[ServicePlan], state: &mut RunState<'_>) -> Result<Ending> {
        let projects = self.open_projects(services, &state.compilers)?;
        start_missing_clusters(services, state).await?;
        let targets = self.announce_and_make_targets(services, state)?;
        let running_services = group_by_service(&targets);
        let RunState { clusters, seed, input, signals, .. } = state;
        // The watch loops share this, so that `ready` and the relay can wait until every service is deployed.
        let group = WatchGroup::new(self.args, self.options, input, seed, running_services.len());
        let mut workers = Vec::new();
        for service in &running_services {
            for target in service.targets {
                workers.push(Worker::new(target.plan, &service.worker_program));
            }
        }

        let history_recorders = targets
            .iter()
            .map(|target| Box::pin(target.history.record(&target.running, &target.cluster)));
        let running_workers = workers.iter_mut().map(|worker| Box::pin(worker.keep_running()));
        let result = tokio::select! {
            // Ctrl-C also kills a running compiler, and its watch loop then fails. Poll the signal first, so that this
            // failure is not reported.
            biased;
            result = orders::execute_until_end(clusters, input, signals, self.options) => result,
            result = provide_modules(projects, &running_services, &group) => result.map(|()| Ending::Stop),
            Err(error) = try_join_all(history_recorders) => Err(error),
            Err(error) = try_join_all(running_workers) => Err(error),
            result = relay_messages(&targets, &group) => result.map(|()| Ending::Stop),
        };
        // Stop each worker explicitly, so that it closes its session. A session that stays open would still get jobs in
        // the next run.
        join_all(workers.iter_mut().map(|worker| worker.stop())).await;
        result
    }

    /// Returns one project for each service, or none without `--watch`.
    fn open_projects(
        &self,
        services: &[ServicePlan],
        compilers: &[CompilerProcess],
    ) -> Result<Vec<Project>> {
        let mut projects = Vec::new();
        for (service, compiler) in services.iter().zip(compilers) {
            if let Some(module) = service.partitions[0].watched_module() {
                let engine = engine()?.with_compiler(compiler.clone());
                projects.push(Project::open(module, engine, self.options)?);
            }
        }
        Ok(projects)
    }

    /// Prints the identity and the data directory, and writes the services file. Returns a target for each cluster,
    /// with the same identity that the user gets.
    fn announce_and_make_targets<'p>(
        &self,
        services: &'p [ServicePlan],
        state: &RunState<'_>,
    ) -> Result<Vec<Target<'p>>> {
        let identity_directory = self.announce_identity(services)?;
        self.announce_data_directory();
        let identity = Identities::default().read(identity_directory.as_deref())?;
        self.write_services_file(services)?;
        let mut targets = Vec::new();
        for plan in services.iter().flat_map(|service| &service.partitions) {
            let cluster = state.clusters.iter().find(|cluster| cluster.runs(plan));
            let running = cluster.expect("each planned cluster was started").running();
            targets.push(Target::new(
                plan,
                running,
                state.log_since,
                identity.clone(),
                self.options,
            )?);
        }
        Ok(targets)
    }

    /// With `--secure`, prints and returns the directory of the operator's identity.
    fn announce_identity(&self, services: &[ServicePlan]) -> Result<Option<PathBuf>> {
        if !self.args.secure {
            return Ok(None);
        }
        let directory = keys::operator_identity(first_data_directory(services));
        let path = directory.display().to_string();
        let event = json!({ "event": "identity", "directory": path });
        print_event(&event, &format!("export QUORATE_IDENTITY={path}"), self.options)?;
        Ok(Some(directory))
    }

    fn announce_data_directory(&self) {
        // Scripts read the addresses from standard output, so remarks go to standard error.
        match &self.args.data_dir {
            Some(data) => eprintln!("data   kept in {}", data.display()),
            None => {
                eprintln!(
                    "data   temporary, deleted when this command ends; --data-dir DIR keeps it"
                );
            }
        }
    }

    fn write_services_file(&self, services: &[ServicePlan]) -> Result<()> {
        let Some(path) = self.services_path else { return Ok(()) };
        let listings: Vec<_> = services.iter().map(ServicePlan::listing).collect();
        services_file::write(path, &listings)?;
        eprintln!("wrote  {}, for `quorate --service NAME`", path.display());
        Ok(())
    }
}

/// Returns the directory of the first cluster. It also has the keys of `--secure`, and the progress of the seed.
fn first_data_directory(services: &[ServicePlan]) -> &Path {
    &services[0].partitions[0].data
}

/// Starts each planned cluster that does not run yet. A running cluster only gets its new plan, because a split
/// changes its place, for example from 1 of 1 to 1 of 2.
async fn start_missing_clusters(services: &[ServicePlan], state: &mut RunState<'_>) -> Result<()> {
    let RunState { clusters, compilers, .. } = state;
    for (service, compiler) in services.iter().zip(compilers.iter()) {
        for plan in service.all_clusters() {
            if let Some(cluster) = clusters.iter_mut().find(|cluster| cluster.runs(plan)) {
                cluster.plan = plan.clone();
                continue;
            }
            let mut cluster = LocalCluster::new(plan.clone(), compiler.clone());
            let started = start(&mut cluster).await;
            // Some nodes may run even after an error, and must be shut down.
            clusters.push(cluster);
            started?;
        }
    }
    Ok(())
}

/// Starts the nodes of a cluster, and prints their addresses.
async fn start(cluster: &mut LocalCluster) -> Result<()> {
    cluster.start_all().await?;
    let plan = &cluster.plan;
    let url = plan.http_url();
    let Event { json, text } =
        Event::listening(slice::from_ref(&url), &plan.addresses().endpoint_list());
    // With services, a person finds the client endpoints in the services file instead.
    let text = if plan.args.runs_services() { format!("http   {url}") } else { text };
    plan.announce(json, &text)
}

/// The partitions of each service must be next to each other in `targets`.
fn group_by_service<'a>(targets: &'a [Target<'a>]) -> Vec<RunningService<'a>> {
    targets
        .chunk_by(|one, other| one.plan.place.service == other.plan.place.service)
        .map(|targets| RunningService { targets, worker_program: WorkerProgram::default() })
        .collect()
}

/// Runs the watch loop of each project. Without `--watch`, there are no projects and only one cluster, which keeps its
/// module. Returns only with an error.
async fn provide_modules(
    projects: Vec<Project>,
    running_services: &[RunningService<'_>],
    group: &WatchGroup<'_>,
) -> Result<()> {
    if projects.is_empty() {
        prepare_without_watch(running_services[0].targets, group).await?;
        return pending().await;
    }
    let mut watch_loops = Vec::new();
    for (project, service) in projects.into_iter().zip(running_services) {
        watch_loops.push(watch::run(project, service, group));
    }
    try_join_all(watch_loops).await?;
    Ok(())
}

/// Waits until the only cluster runs and has a history. Then applies the seed, and prints `ready`.
async fn prepare_without_watch(targets: &[Target<'_>], group: &WatchGroup<'_>) -> Result<()> {
    let target = &targets[0];
    target.running.wait_for_any().await;
    target.history.wait_for_first_snapshot().await;
    print_active_module(target).await?;
    group.seed.apply(&partitions_of(targets), group.options).await?;
    group.input.announce_ready(group.options)
}

/// Says which module is active. With data from an earlier run, that need not be the one of `--module`.
async fn print_active_module(target: &Target<'_>) -> Result<()> {
    let admin = target.running.oldest().await.admin.to_string();
    let node = target.cluster.node(&admin, target.cluster.deadline());
    let overview =
        node.modules().await.map_err(|error| CliError::host(format!("{admin}: {error}")))?;
    let Some(active) = overview.history.last() else { return Ok(()) };
    eprintln!("module {}", one_line(&format!("{} {}", active.name, active.version)));
    // A user in the directory of a project has probably forgotten `--watch`.
    if target.plan.args.module.is_none()
        && let Some(project) = enclosing_project(Path::new("."))
    {
        eprintln!(
            "warning: this does not build the project in {}; `quorate dev --watch` there builds and serves it",
            project.display()
        );
    }
    Ok(())
}

/// Waits until a relay is needed, and then carries messages until the future is dropped.
async fn relay_messages(targets: &[Target<'_>], group: &WatchGroup<'_>) -> Result<()> {
    group.wait_until_relay_is_needed().await;
    // The relay needs the place (service and partition) of every cluster, even of one that runs alone.
    let clusters =
        targets.iter().map(|target| target.cluster.clone().with_place(target.plan.place.clone()));
    let relay = Relay::new(clusters.collect())?;
    relay.run_and_resume(|remark| eprintln!("{remark}")).await;
    Ok(())
}
