//! The loop of `quorate dev --watch`. Each service has its own.
//!
//! One round builds the project, deploys the module, and waits for a saved file. A successful deployment also updates
//! the generated clients and the worker (the program that does the module's jobs), and applies the commands of `--seed`
//! to new data. If a file is saved during the build, that build is dropped and a new round begins. If the build or the
//! deployment fails, the error is reported and the previous module keeps running. The loop ends only if standard output
//! is closed.

use futures::future::try_join_all;
use quorate_operator::deployment::{
    Consent, DeployedModule, check_partitionable, is_caused_by_data, partition_warnings,
};
use quorate_schema::Schema;
use serde_json::json;
use tokio::time::Instant;

use super::build::Build;
use super::clients::{self, ClientUpdate};
use super::deploy::{DataPolicy, ServiceDeployment};
use super::module_log;
use super::project::Project;
use super::refusal::{self, Decision};
use super::sources::SourceState;
use super::target::{Target, partitions_of};
use super::watch_group::WatchGroup;
use super::worker::WorkerProgram;
use crate::error::{CliError, Result, report};
use crate::module_file::relative;
use crate::terminal::output::print_event;

/// The running parts of one service, which a build updates.
pub(super) struct RunningService<'a> {
    /// The cluster of each partition, in the order of the partitions.
    pub(super) targets: &'a [Target<'a>],
    pub(super) worker_program: WorkerProgram,
}

struct WatchLoop<'a> {
    project: Project,
    service: &'a RunningService<'a>,
    /// The state that the loops of all services share.
    group: &'a WatchGroup<'a>,
    /// Begins each line of output about this service. Empty if there is no other service.
    prefix: String,
    /// The state of the sources when the newest build began.
    built_sources: SourceState,
    /// True once a build has been deployed.
    has_deployed: bool,
}

/// Runs the loop of one service, and prints the log of its module. Returns only if the output is closed. Cancel-safe.
pub(super) async fn run(
    project: Project,
    service: &RunningService<'_>,
    group: &WatchGroup<'_>,
) -> Result<()> {
    let name = &service.targets[0].plan.place.service;
    let is_only_service = group.args.directories.len() <= 1;
    let prefix = if is_only_service { String::new() } else { format!("{name}: ") };
    let built_sources = project.sources().state();
    let watch_loop =
        WatchLoop { project, service, group, prefix, built_sources, has_deployed: false };

    let mut logs = Vec::new();
    for target in service.targets {
        for id in 1..=target.plan.args.nodes {
            logs.push(module_log::follow(target, id));
        }
    }
    tokio::try_join!(watch_loop.repeat(), try_join_all(logs))?;
    Ok(())
}

impl WatchLoop<'_> {
    async fn repeat(mut self) -> Result<()> {
        loop {
            let started_at = Instant::now();
            let built = self.project.build().await;
            let sources = self.project.sources();
            // If a file was saved during the build, the module may contain only half of an edit. It is not deployed,
            // because it could run an unfinished migration.
            if !sources.have_changed(&self.built_sources) {
                match built {
                    Ok(build) => self.deploy(&build, started_at).await?,
                    Err(error) => self.report_not_deployed(&error),
                }
                sources.wait_for_change(&self.built_sources).await;
            }
            // Wait until the files have stopped changing. The next round builds this state.
            self.built_sources = sources.settle(&self.built_sources).await;
        }
    }

    /// Deploys a build, and asks how to go on if that is refused. Reports all errors except a closed output.
    async fn deploy(&mut self, build: &Build, mut started_at: Instant) -> Result<()> {
        // A module whose schema cannot be read counts here as one without a schema.
        let schema = Schema::of_module(&build.code).ok().flatten();
        if let Err(error) = self.check_partitioning(schema.as_ref()) {
            self.report_not_deployed(&error);
            return Ok(());
        }
        let deployment = ServiceDeployment {
            targets: self.service.targets,
            code: &build.code,
            schema: schema.as_ref(),
            is_first: !self.has_deployed,
            prefix: &self.prefix,
            options: self.group.options,
        };
        let has_messages = deployment.has_messages();
        let mut consent = self.group.args.consent.consent(self.group.options);
        let mut starts_empty = false;
        let deployed = loop {
            let result = if starts_empty {
                self.deploy_empty(&deployment, &consent).await
            } else {
                deployment.run(DataPolicy::Keep, &consent).await
            };
            let error = match result {
                Ok(deployed) => break deployed,
                Err(error) => error,
            };
            if error.objections().is_empty() && (starts_empty || !is_caused_by_data(&error)) {
                self.report_not_deployed(&error);
                return Ok(());
            }
            let decision = self.decide_about_refusal(&error).await;
            if decision == Decision::NotDeployed {
                return Ok(());
            }
            starts_empty |= decision == Decision::StartEmpty;
            consent.names.extend(error.objections().iter().map(|objection| objection.name.clone()));
            // The printed time leaves out the wait for the user's answer.
            started_at = Instant::now();
        };
        self.finish_deployment(build, &deployed, started_at).await?;
        if has_messages {
            // The module sends or receives messages between clusters, so the relay that carries them must run.
            self.group.note_messages();
        }
        Ok(())
    }

    /// If the service has several partitions, checks that the module suits them, and prints any warnings.
    fn check_partitioning(&self, schema: Option<&Schema>) -> Result<()> {
        if self.service.targets.len() <= 1 {
            return Ok(());
        }
        check_partitionable(schema)?;
        let Some(schema) = schema else { return Ok(()) };
        for warning in partition_warnings(schema) {
            eprintln!("{}warning: {warning}", self.prefix);
        }
        Ok(())
    }

    /// Asks the user how to go on. Saving a file withdraws the question.
    async fn decide_about_refusal(&self, error: &CliError) -> Decision {
        let sources = self.project.sources();
        let file_saved = sources.wait_for_change(&self.built_sources);
        refusal::decide(error, self.group, &self.prefix, file_saved).await
    }

    /// Deletes the data of the service, and installs the module.
    async fn deploy_empty(
        &self,
        deployment: &ServiceDeployment<'_>,
        consent: &Consent,
    ) -> Result<DeployedModule> {
        let result = deployment.run(DataPolicy::Delete, consent).await;
        let has_other_services = self.group.args.directories.len() > 1;
        if deployment.has_messages() && has_other_services {
            eprintln!(
                "warning: the other services keep their data, and the effects of this one's earlier messages"
            );
        }
        let deployed = result?;
        // The data is empty again, so the commands of `--seed` are due again.
        self.group.seed.mark_data_as_new()?;
        Ok(deployed)
    }

    /// Brings the clients, the worker and the seed up to date with a deployed build, and tells the user.
    async fn finish_deployment(
        &mut self,
        build: &Build,
        deployed: &DeployedModule,
        started_at: Instant,
    ) -> Result<()> {
        self.update_clients(build)?;
        self.service.worker_program.update(build);
        self.print_deployed(deployed, started_at)?;

        let partitions = partitions_of(self.service.targets);
        if let Err(error) = self.group.seed.apply(&partitions, self.group.options).await {
            report(&error, self.group.options);
        }
        if !self.has_deployed {
            self.has_deployed = true;
            self.group.note_first_deployment()?;
        }
        Ok(())
    }

    fn update_clients(&self, build: &Build) -> Result<()> {
        for file in &build.clients {
            match clients::update(file, build) {
                Ok(ClientUpdate::Written) => {
                    let file = relative(file).display().to_string();
                    let event = json!({ "event": "wrote", "file": file });
                    print_event(&event, &format!("wrote {file}"), self.group.options)?;
                }
                Ok(ClientUpdate::Unchanged) => {}
                Err(error) => report(&error, self.group.options),
            }
        }
        Ok(())
    }

    fn print_deployed(&self, deployed: &DeployedModule, started_at: Instant) -> Result<()> {
        let prefix = &self.prefix;
        let name = &deployed.name;
        let seconds = started_at.elapsed().as_secs_f64();
        let text = if deployed.is_new() {
            format!("{prefix}built and deployed {name} in {seconds:.1} s")
        } else {
            format!("{prefix}built {name} in {seconds:.1} s; the module is unchanged")
        };
        let service = &self.service.targets[0].plan.place.service;
        let event = json!({ "event": "built", "service": service, "deployed": deployed.is_new() });
        print_event(&event, &text, self.group.options)
    }

    fn report_not_deployed(&self, error: &CliError) {
        report(error, self.group.options);
        eprintln!("{}not deployed; waiting for a saved file", self.prefix);
    }
}
