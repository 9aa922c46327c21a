//! `quorate module deploy` and `quorate module rollback`.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_core::stored_modules::{chunks, hash_of};
use quorate_node::admin::{
    ActivatedModuleInfo, ActivationOptions, MemberInfo, ModuleOverview, Status, UploadedModuleInfo,
    hex,
};
use quorate_node::modules::Mode;
use quorate_schema::{Impact, Schema};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::dry_run;
use super::list::{OVERVIEW_PATH, find_module, short_hash};
use crate::args::GlobalArgs;
use crate::args::module::{ActivationArgs, ModuleDeployArgs, ModuleRollbackArgs};
use crate::client::http;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::error::{CliError, Slug};
use crate::module_file::admission::read_module;
use crate::payload::read_module_argument;
use crate::terminal::confirm::confirm;
use crate::terminal::output::{Exit, print_result};
use crate::terminal::progress::Progress;

/// Time for which one request waits for the nodes to compile the module. Between two requests, the
/// progress bar shows which nodes are not ready.
const READY_POLL: Duration = Duration::from_secs(1);
/// Pause between two looks at the progress of an upload or of the nodes.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// Time for a node to tell how far it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn deploy(
    args: &ModuleDeployArgs,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let mut deployment = Deployment::new(&args.activation, options)?;
    let code = Bytes::from(read_module(&args.file)?);
    let mode = Mode::from(args.mode);
    if args.dry_run || args.plan {
        let Deployment { mut leader, argument, .. } = deployment;
        let wait = args.activation.wait;
        return match dry_run::run(&mut leader, &code, mode, &argument, wait, options).await {
            Err(error) if !args.dry_run && error.slug() == Slug::ModuleAnswersDiffer => {
                Ok(Exit::OK)
            }
            result => result,
        };
    }
    let hash = hash_of(&code).to_string();
    let before = deployment.overview().await?;
    let is_active = before.active.as_ref() == Some(&hash);
    if is_active && before.migration.is_some() {
        // Activating the active module would abort the migration. A script that deploys repeatedly
        // must not do that.
        let text = "the cluster is migrating its data to another module";
        return Err(CliError::new(Exit::REFUSED, Slug::ModuleMigrating, text)
            .hint("`quorate module rollback` aborts the migration and keeps the active module"));
    }
    if mode == Mode::Reinstall && !is_active {
        let active = before.history.last();
        let active = active.map_or("the active module", |activation| &activation.name);
        confirm(&format!("this deletes the data of {active}"), options)?;
    }
    // The nodes reject a file that is not a module, and say why.
    if let Ok(Some(new)) = Schema::of_module(&code) {
        deployment.check_clients(before.active.as_deref(), &new).await?;
    }
    let uploaded = deployment.upload(&code, &hash).await?;
    let output = DeployOutput {
        name: uploaded.name,
        version: uploaded.version,
        state_version: uploaded.state_version,
        hash,
        chunks_sent: Some(uploaded.stored),
        ..DeployOutput::default()
    };
    deployment.activate(mode, before.active, output).await
}

pub(crate) async fn rollback(
    args: &ModuleRollbackArgs,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let mut deployment = Deployment::new(&args.activation, options)?;
    let before = deployment.overview().await?;
    let unknown = |text: String| CliError::new(Exit::REFUSED, Slug::ModuleUnknown, text);
    let hash = match &args.module {
        Some(module) => find_module(&before, module)?,
        None => {
            // During a migration, activating the active module aborts the migration.
            let is_migrating = before.migration.is_some();
            let target = if is_migrating { &before.active } else { &before.previous };
            target.clone().ok_or_else(|| unknown("no other module was active before".to_owned()))?
        }
    };
    let target = before.history.iter().find(|activation| activation.hash == hash);
    let target = target.ok_or_else(|| {
        unknown(format!("module {hash} was never active")).hint("use `quorate module deploy`")
    })?;
    if let Some(schema) = deployment.schema(&hash).await? {
        deployment.check_clients(before.active.as_deref(), &schema).await?;
    }
    let output = DeployOutput {
        name: target.name.clone(),
        version: target.version.clone(),
        state_version: target.state_version,
        hash,
        ..DeployOutput::default()
    };
    deployment.activate(Mode::Upgrade, before.active, output).await
}

/// The common part of both commands.
struct Deployment<'a> {
    args: &'a ActivationArgs,
    options: &'a GlobalArgs,
    deadline: Instant,
    /// Argument for the migration or `quorate_init`.
    argument: Vec<u8>,
    leader: LeaderClient<'a>,
    progress: Progress,
}

impl<'a> Deployment<'a> {
    fn new(args: &'a ActivationArgs, options: &'a GlobalArgs) -> Result<Self, Box<CliError>> {
        let argument = read_module_argument(args.argument.as_deref())?;
        let deadline = Instant::now() + options.timeout + args.wait;
        let leader = LeaderClient::new(options, deadline);
        Ok(Self { args, options, deadline, argument, leader, progress: Progress::new(options) })
    }

    async fn overview(&mut self) -> Result<ModuleOverview, Box<CliError>> {
        let get = async |admin: String, deadline| http::get(&admin, OVERVIEW_PATH, deadline).await;
        self.leader.request(UnconfirmedPolicy::Retry, get).await
    }

    /// Gets the schema of a stored module, if it has one.
    async fn schema(&mut self, hash: &str) -> Result<Option<Schema>, Box<CliError>> {
        let path = format!("/v1/modules/{hash}/schema");
        let get = async |admin: String, deadline| http::get_bytes(&admin, &path, deadline).await;
        match self.leader.request(UnconfirmedPolicy::Retry, get).await {
            Ok(json) => Schema::parse(&json)
                .map(Some)
                .map_err(|error| CliError::host(format!("module {hash}: {error}"))),
            Err(error) if matches!(error.slug(), Slug::NoSchema | Slug::NodeTooOld) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Refuses a module that would break the clients of the active one, unless the user allows it.
    /// A module with another name is another service, with clients of its own.
    async fn check_clients(
        &mut self,
        active: Option<&str>,
        new: &Schema,
    ) -> Result<(), Box<CliError>> {
        let Some(active) = active else { return Ok(()) };
        let Some(old) = self.schema(active).await?.filter(|old| old.name == new.name) else {
            return Ok(());
        };
        let changes = old.changes_to(new);
        let lines: Vec<String> = changes.iter().map(|change| format!("  {change}")).collect();
        let text =
            format!("{} {} changes what clients see\n{}", new.name, new.version, lines.join("\n"));
        let is_breaking = changes.iter().any(|change| change.impact == Impact::Breaks);
        if is_breaking && !self.args.break_clients {
            return Err(CliError::new(Exit::REFUSED, Slug::BreaksClients, text)
                .hint("deploy it anyway with --break-clients"));
        }
        if !changes.is_empty() {
            tracing::info!("{text}");
        }
        Ok(())
    }

    /// Uploads a module. The leader skips chunks that are stored already.
    async fn upload(
        &mut self,
        code: &Bytes,
        hash: &str,
    ) -> Result<UploadedModuleInfo, Box<CliError>> {
        let progress = &self.progress;
        progress.begin(chunks(code).len() as u64, "uploading the module");
        let upload = async |admin: String, deadline| {
            tokio::select! {
                uploaded = http::post_bytes(&admin, "/v1/modules", code.clone(), deadline) => uploaded,
                () = show_upload(&admin, hash, progress, deadline) => unreachable!("it never ends"),
            }
        };
        let uploaded = self.leader.request(UnconfirmedPolicy::Retry, upload).await;
        progress.end();
        uploaded
    }

    /// Activates the module of `output`, waits until all nodes have applied that, and prints the
    /// result. `expected` is the module that was active at the start: if another one has become
    /// active since, the leader refuses.
    async fn activate(
        mut self,
        mode: Mode,
        expected: Option<String>,
        mut output: DeployOutput,
    ) -> Result<Exit, Box<CliError>> {
        let request = ActivationOptions {
            mode,
            expected,
            force: self.args.force,
            argument: (!self.argument.is_empty()).then(|| hex(&self.argument)),
            ..ActivationOptions::default()
        };
        let activated = self.activate_when_ready(&output.hash, request).await?;
        output.outcome = activated.outcome;
        output.index = activated.index.to_string();
        output.nodes = self.wait_for_nodes(activated.index, &output).await?;
        print_result(&output, DeployOutput::text, self.options)
    }

    async fn activate_when_ready(
        &mut self,
        hash: &str,
        mut request: ActivationOptions,
    ) -> Result<ActivatedModuleInfo, Box<CliError>> {
        let path = format!("/v1/modules/{hash}/activate");
        let unconfirmed = UnconfirmedPolicy::RetryThenUnknown(
            "check with `quorate module list`; running the command again does no harm",
        );
        let deadline = Instant::now() + self.args.wait;
        self.progress.begin(0, "waiting for the nodes to compile it");
        let activated = loop {
            let left = deadline.saturating_duration_since(Instant::now());
            request.wait_on = left > READY_POLL;
            request.wait_ms = left.min(READY_POLL).as_millis() as u64;
            match self.leader.post(&path, &request, unconfirmed).await {
                Err(error) if error.slug() == Slug::ModuleNotReady && Instant::now() < deadline => {
                    self.progress.set_message(error.message().replace('\n', " "));
                }
                activated => break activated,
            }
        };
        self.progress.end();
        activated
    }

    /// Waits until every member has applied the log entry `index`, or with `--force` a majority. Returns
    /// the nodes.
    async fn wait_for_nodes(
        &mut self,
        index: u64,
        output: &DeployOutput,
    ) -> Result<Vec<String>, Box<CliError>> {
        let get = async |admin: String, deadline| http::get(&admin, "/v1/status", deadline).await;
        let mut newest: Status = self.leader.request(UnconfirmedPolicy::Retry, get).await?;
        self.progress.begin(newest.members.len() as u64, "waiting for the nodes to apply it");
        loop {
            let members = newest.members.clone();
            let deadline = Instant::now() + STATUS_TIMEOUT;
            let get = async |it: &MemberInfo| {
                http::get::<Status>(&it.admin, "/v1/status", deadline).await
            };
            let statuses = join_all(members.iter().map(get)).await;
            let (mut ready, mut behind) = (Vec::new(), Vec::new());
            for (MemberInfo { id, .. }, status) in members.iter().zip(statuses) {
                match status {
                    Ok(status)
                        if status.applied_index >= index
                            && status.cluster_id == newest.cluster_id =>
                    {
                        ready.push(id.to_string());
                        // Members may leave meanwhile.
                        if status.applied_index >= newest.applied_index {
                            newest = status;
                        }
                    }
                    Ok(status) => {
                        behind.push(format!("node {id} is at entry {}", status.applied_index));
                    }
                    Err(error) => behind.push(format!("node {id}: {error}")),
                }
            }
            self.progress.set_position(ready.len() as u64);
            if behind.is_empty() || (self.args.force && ready.len() > members.len() / 2) {
                self.progress.end();
                return Ok(ready);
            }
            if Instant::now() + POLL_PAUSE >= self.deadline {
                let DeployOutput { name, version, .. } = output;
                let text = format!(
                    "{name} {version} is active since entry {index}, but some nodes are behind\n  {}",
                    behind.join("\n  ")
                );
                return Err(CliError::new(Exit::UNHEALTHY, Slug::ModuleNotEverywhere, text)
                    .hint("these nodes follow by themselves; do not deploy again"));
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

/// Shows the number of stored chunks. Never returns.
async fn show_upload(admin: &str, hash: &str, progress: &Progress, deadline: Instant) {
    if !progress.is_shown() {
        return std::future::pending().await;
    }
    loop {
        sleep(POLL_PAUSE).await;
        let overview = http::get::<ModuleOverview>(admin, OVERVIEW_PATH, deadline).await;
        let stored = overview.map_or_else(|_| Vec::new(), |overview| overview.kept);
        if let Some(stored) = stored.iter().find(|stored| stored.hash == hash) {
            progress.set_position(stored.chunks.into());
        }
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
struct DeployOutput {
    outcome: String,
    name: String,
    version: String,
    state_version: u32,
    hash: String,
    index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    chunks_sent: Option<u32>,
    /// Nodes that have applied the activation.
    nodes: Vec<String>,
}

impl DeployOutput {
    fn text(&self) -> String {
        let Self { name, version, state_version, index, .. } = self;
        let hash = short_hash(&self.hash);
        let module = format!("{name} {version} ({hash}, state version {state_version})");
        match &*self.outcome {
            "already-active" => format!("{module} is already active, since entry {index}"),
            "migration-aborted" => format!("aborted the migration; {module} stays active"),
            _ => format!("{module} is active since entry {index}, on {} nodes", self.nodes.len()),
        }
    }
}
