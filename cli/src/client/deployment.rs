//! The steps that `deploy` and `rollback` share: check clients, upload, activate, wait for the nodes.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::future::join_all;
use quorate_core::stored_modules::chunks;
use quorate_node::admin::{
    ActivatedModuleInfo, ActivationOptions, ActivationOutcome, MemberInfo, ModuleOverview,
    UploadedModuleInfo,
};
use quorate_node::modules::Mode;
use quorate_schema::{Impact, Schema};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{GlobalArgs, parse_timeout};
use crate::payload::read_module_argument;
use crate::terminal::output::{print_result, short_hash};
use crate::terminal::progress::Progress;

/// Time for which one request waits for the nodes to compile the module. Between two requests, the
/// progress bar shows which nodes are not ready.
const READY_POLL: Duration = Duration::from_secs(1);
/// Pause between two looks at the progress of an upload or of the nodes.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// Time for a node to tell how far it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of `deploy` and `rollback`.
#[derive(Debug, Args)]
pub(crate) struct ActivationArgs {
    /// Argument for the migration or init function, at most 64 KiB; @FILE reads a file
    #[arg(long, value_name = "TEXT|@FILE")]
    pub(crate) argument: Option<String>,
    /// Time for the nodes to compile the module, and then to apply the activation
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_timeout)]
    pub(crate) wait: Duration,
    /// Activate when a majority is ready; the other nodes apply nothing until they have compiled it
    #[arg(long)]
    pub(crate) force: bool,
    /// Activate the module even if clients of the active one do not work with it
    #[arg(long)]
    pub(crate) break_clients: bool,
}

/// A deploy or rollback that is under way.
pub(crate) struct Deployment<'a> {
    args: &'a ActivationArgs,
    options: &'a GlobalArgs,
    deadline: Instant,
    /// Argument for the migration or `quorate_init`.
    pub(crate) argument: Vec<u8>,
    pub(crate) leader: LeaderClient<'a>,
    progress: Progress,
}

impl<'a> Deployment<'a> {
    pub(crate) fn new(args: &'a ActivationArgs, options: &'a GlobalArgs) -> Result<Self> {
        let argument = read_module_argument(args.argument.as_deref())?;
        let deadline = Instant::now() + options.timeout + args.wait;
        let leader = LeaderClient::new(options, deadline);
        Ok(Self { args, options, deadline, argument, leader, progress: Progress::new(options) })
    }

    pub(crate) async fn overview(&mut self) -> Result<ModuleOverview> {
        self.leader.request(UnconfirmedPolicy::Retry, async |admin| admin.modules().await).await
    }

    /// Gets the schema of a stored module, if it has one.
    pub(crate) async fn schema(&mut self, hash: &str) -> Result<Option<Schema>> {
        let get = async |admin: AdminClient| admin.module_schema(Some(hash)).await;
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
    pub(crate) async fn check_clients(&mut self, active: Option<&str>, new: &Schema) -> Result<()> {
        let Some(active) = active else { return Ok(()) };
        let Some(old) = self.schema(active).await?.filter(|old| old.name == new.name) else {
            return Ok(());
        };
        let changes = {
            let interface = |schema| quorate_schema::Interface {
                codec: "json",
                schema: Some(schema),
                converter: None,
            };
            interface(&old).changes_to(&interface(new))
        };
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
    pub(crate) async fn upload(&mut self, code: &Bytes, hash: &str) -> Result<UploadedModuleInfo> {
        let progress = &self.progress;
        progress.begin(chunks(code).len() as u64, "uploading the module");
        let upload = async |admin: AdminClient| {
            tokio::select! {
                uploaded = admin.upload_module(code.clone()) => uploaded,
                () = show_upload(&admin, hash, progress) => unreachable!("it never ends"),
            }
        };
        let uploaded = self.leader.request(UnconfirmedPolicy::Retry, upload).await;
        progress.end();
        uploaded
    }

    /// Activates the module of `output`, waits until all nodes have applied that, and prints the
    /// result. `expected` is the module that was active at the start: if another one has become
    /// active since, the leader refuses.
    pub(crate) async fn activate(
        mut self,
        mode: Mode,
        expected: Option<String>,
        mut output: DeployOutput,
    ) -> Result {
        let request = ActivationOptions {
            mode,
            expected,
            force: self.args.force,
            argument: (!self.argument.is_empty()).then(|| hex::encode(&self.argument)),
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
    ) -> Result<ActivatedModuleInfo> {
        let unconfirmed = UnconfirmedPolicy::RetryThenUnknown(
            "check with `quorate module list`; running the command again does no harm",
        );
        let deadline = Instant::now() + self.args.wait;
        self.progress.begin(0, "waiting for the nodes to compile it");
        let activated = loop {
            let left = deadline.saturating_duration_since(Instant::now());
            request.wait_on = left > READY_POLL;
            request.wait_ms = left.min(READY_POLL).as_millis() as u64;
            let activate = async |admin: AdminClient| admin.activate_module(hash, &request).await;
            match self.leader.request(unconfirmed, activate).await {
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
    async fn wait_for_nodes(&mut self, index: u64, output: &DeployOutput) -> Result<Vec<String>> {
        let get = async |admin: AdminClient| admin.status().await;
        let mut newest = self.leader.request(UnconfirmedPolicy::Retry, get).await?;
        self.progress.begin(newest.members.len() as u64, "waiting for the nodes to apply it");
        loop {
            let members = newest.members.clone();
            let deadline = Instant::now() + STATUS_TIMEOUT;
            let get = async |it: &MemberInfo| AdminClient::new(&it.admin, deadline).status().await;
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
async fn show_upload(admin: &AdminClient, hash: &str, progress: &Progress) {
    if !progress.is_shown() {
        return std::future::pending().await;
    }
    loop {
        sleep(POLL_PAUSE).await;
        let overview = admin.modules().await;
        let stored = overview.map_or_else(|_| Vec::new(), |overview| overview.kept);
        if let Some(stored) = stored.iter().find(|stored| stored.hash == hash) {
            progress.set_position(stored.chunks.into());
        }
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct DeployOutput {
    pub(crate) outcome: ActivationOutcome,
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) state_version: u32,
    pub(crate) hash: String,
    pub(crate) index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) chunks_sent: Option<u32>,
    /// Nodes that have applied the activation.
    pub(crate) nodes: Vec<String>,
}

impl DeployOutput {
    fn text(&self) -> String {
        let Self { name, version, state_version, index, .. } = self;
        let hash = short_hash(&self.hash);
        let module = format!("{name} {version} ({hash}, state version {state_version})");
        match self.outcome {
            ActivationOutcome::AlreadyActive => {
                format!("{module} is already active, since entry {index}")
            }
            ActivationOutcome::MigrationAborted => {
                format!("aborted the migration; {module} stays active")
            }
            _ => format!("{module} is active since entry {index}, on {} nodes", self.nodes.len()),
        }
    }
}
