//! The steps that `deploy` and `rollback` share: upload, check, activate, wait for the nodes.

use std::io::IsTerminal as _;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::future::join_all;
use quorate_admin_api::{
    ActivationOptions, ActivationOutcome, CheckReport, DataCheckReport, ExpectedPause, MemberInfo,
    Mode, ModuleOverview, UploadedModuleInfo,
};
use quorate_core::stored_modules::{chunks, hash_of};
use quorate_guest::__private::placed_argument;
use quorate_schema::{Change, Impact, Interface, Schema};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::deployment_progress::ProgressWatch;
use crate::client::http::RequestError;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{GlobalArgs, parse_timeout};
use crate::payload::read_module_argument;
use crate::services::Place;
use crate::terminal::confirm::confirm;
use crate::terminal::escape::one_line;
use crate::terminal::output::short_hash;
use crate::terminal::progress::Progress;

/// Time for which one request waits for the nodes to compile the module. Between two requests, the
/// progress bar shows which nodes are not ready.
const READY_POLL: Duration = Duration::from_secs(1);
/// Pause between two looks at the progress of an upload or of the nodes.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// The first of these pauses for the nodes, which are usually quick. It doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// Time for a node to tell how far it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// A terminal asks before a longer pause of commands.
const UNASKED_PAUSE_MAX: Duration = Duration::from_secs(1);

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
    /// Activate the module even if it loses or reinterprets the data there, such as cards.remark
    #[arg(long, value_name = "PLACE")]
    pub(crate) accept: Vec<String>,
    /// Neither decode the stored data nor compare its types
    #[arg(long)]
    pub(crate) skip_data_check: bool,
    /// Refuse the module if commands would wait longer for its migration or indexes
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, conflicts_with = "skip_data_check")]
    pub(crate) max_pause: Option<Duration>,
}

/// A deploy or rollback that is under way.
pub(crate) struct Deployment<'a> {
    pub(crate) args: &'a ActivationArgs,
    options: &'a GlobalArgs,
    /// Argument for the migration or `quorate_init`.
    pub(crate) argument: Vec<u8>,
    pub(crate) leader: LeaderClient<'a>,
    progress: Progress,
}

impl<'a> Deployment<'a> {
    pub(crate) fn new(args: &'a ActivationArgs, options: &'a GlobalArgs) -> Result<Self> {
        Ok(Self::with_argument(args, read_module_argument(args.argument.as_deref())?, options))
    }

    /// Begins the same deployment at another cluster, with time of its own.
    pub(crate) fn for_cluster(&self, cluster: &'a GlobalArgs) -> Self {
        Self::with_argument(self.args, self.argument.clone(), cluster)
    }

    fn with_argument(args: &'a ActivationArgs, argument: Vec<u8>, options: &'a GlobalArgs) -> Self {
        let deadline = Instant::now() + options.timeout + args.wait;
        let leader = LeaderClient::new(options, deadline);
        Self { args, options, argument, leader, progress: Progress::new(options) }
    }

    pub(crate) async fn overview(&mut self) -> Result<ModuleOverview> {
        self.leader.request(UnconfirmedPolicy::Retry, async |admin| admin.modules().await).await
    }

    /// Puts the place before the argument, if the activation will run `init`. So no code of a new partition runs
    /// without its place.
    pub(crate) async fn with_place(
        mut self,
        place: Option<&Place>,
        code: &[u8],
        mode: Mode,
    ) -> Result<Self> {
        let (Some(Place { service, partition, count }), Ok(Some(schema))) =
            (place.cloned(), Schema::of_module(code))
        else {
            return Ok(self);
        };
        let active = self.overview().await?.history.pop();
        if matches!(mode, Mode::Install | Mode::Reinstall)
            || active.is_none_or(|active| active.name != schema.name)
        {
            let place = quorate_guest::Place { service, partition, count };
            self.argument = placed_argument(&place, &self.argument);
        }
        Ok(self)
    }

    /// Gets the schema of a stored module, if it has one.
    async fn schema(&mut self, hash: &str) -> Result<Option<Schema>> {
        let get = async |admin: AdminClient| admin.module_schema(Some(hash)).await;
        match self.leader.request(UnconfirmedPolicy::Retry, get).await {
            Ok(json) => Schema::parse(&json)
                .map(Some)
                .map_err(|error| CliError::host(format!("module {hash}: {error}"))),
            Err(error) if matches!(error.slug(), Slug::NoSchema | Slug::NodeTooOld) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Uploads and activates a module. `expected` is as for [`Deployment::activate`].
    pub(crate) async fn deploy(
        mut self,
        code: &Bytes,
        mode: Mode,
        expected: Option<String>,
    ) -> Result<DeployOutput> {
        let output = self.store(code).await?;
        let output = self.activate(mode, expected, output).await?;
        if mode == Mode::Reinstall && matches!(output.outcome, ActivationOutcome::AlreadyActive) {
            eprintln!("warning: no data was deleted, because only another module is reinstalled");
        }
        Ok(output)
    }

    /// Does all that [`Deployment::deploy`] does before the activation.
    pub(crate) async fn check_only(
        &mut self,
        code: &Bytes,
        mode: Mode,
        expected: Option<String>,
    ) -> Result<()> {
        let (output, request) = (self.store(code).await?, self.request(mode, expected));
        self.check(&output, &request, Instant::now() + self.args.wait).await.map(drop)
    }

    async fn store(&mut self, code: &Bytes) -> Result<DeployOutput> {
        let hash = hash_of(code).to_string();
        let uploaded = self.upload(code, &hash).await?;
        Ok(DeployOutput {
            name: uploaded.name,
            version: uploaded.version,
            state_version: uploaded.state_version,
            hash,
            chunks_sent: Some(uploaded.stored),
            ..DeployOutput::default()
        })
    }

    fn request(&self, mode: Mode, expected: Option<String>) -> ActivationOptions {
        ActivationOptions {
            mode,
            expected,
            force: self.args.force,
            argument: (!self.argument.is_empty()).then(|| hex::encode(&self.argument)),
            accept: self.args.accept.clone(),
            ..ActivationOptions::default()
        }
    }

    /// Refuses a module that would break the clients of the active one, or that does not keep the data,
    /// unless the user allows it. Returns the report.
    async fn check(
        &mut self,
        module: &DeployOutput,
        request: &ActivationOptions,
        deadline: Instant,
    ) -> Result<CheckReport> {
        let checks_data = !self.args.skip_data_check;
        let check = async |admin: AdminClient, request: &ActivationOptions| {
            admin.check_module(&module.hash, request, checks_data).await
        };
        let report = match self.when_ready(request, deadline, UnconfirmedPolicy::Retry, check).await
        {
            Err(error) if error.slug() == Slug::NodeTooOld && request.accept.is_empty() => {
                self.compare_schemas(request.expected.as_deref(), &module.hash).await?
            }
            report => report?,
        };
        let name = format!("{} {}", module.name, module.version);
        let clients = judge_clients(&name, &report.changes, self.args.break_clients);
        match (clients, report.data.as_ref().map_or(Ok(()), |data| judge_data(&name, data))) {
            (Err(clients), Err(data)) => return Err(clients.and(data)),
            (clients, data) => clients.and(data)?,
        }
        self.args.max_pause.map_or(Ok(()), |limit| judge_pause(report.pause, limit))?;
        Ok(report)
    }

    /// Says how long commands will wait, and asks on a terminal if that is long.
    fn announce(&self, pause: ExpectedPause) -> Result<()> {
        let is_long = Duration::from_millis(pause.milliseconds) > UNASKED_PAUSE_MAX;
        let is_undecided = self.args.max_pause.is_none() && !self.options.yes;
        if is_long && is_undecided && self.progress.is_shown() && std::io::stdin().is_terminal() {
            confirm(&format!("commands will wait {}", describe_pause(pause)), self.options)?;
        } else if is_long || pause.steps > 1 {
            eprintln!("commands will wait {}", describe_pause(pause));
        }
        Ok(())
    }

    /// Returns the time that the deployment may take without progress.
    fn patience(&self) -> Duration {
        self.options.timeout + self.args.wait
    }

    /// Does the part of the check that is possible with a leader of an older release.
    async fn compare_schemas(&mut self, active: Option<&str>, hash: &str) -> Result<CheckReport> {
        let Some(active) = active.filter(|active| *active != hash) else {
            return Ok(CheckReport::default());
        };
        eprintln!(
            "warning: the leader is too old to check the data and binary codecs; --dry-run checks the data"
        );
        let schemas = self.schema(active).await?.zip(self.schema(hash).await?);
        let changes = schemas.filter(|(old, new)| old.name == new.name).map(|(old, new)| {
            let interface =
                |schema| Interface { codec: "json", schema: Some(schema), converter: None };
            interface(&old).changes_to(&interface(&new))
        });
        Ok(CheckReport { changes: changes.unwrap_or_default(), ..CheckReport::default() })
    }

    /// Uploads a module. The leader skips chunks that are stored already.
    async fn upload(&mut self, code: &Bytes, hash: &str) -> Result<UploadedModuleInfo> {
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

    /// Checks and activates the module of `output`, and waits until all nodes have applied that.
    /// `expected` is the module that was active at the start: if another one has become active since,
    /// the leader refuses.
    pub(crate) async fn activate(
        mut self,
        mode: Mode,
        expected: Option<String>,
        mut output: DeployOutput,
    ) -> Result<DeployOutput> {
        let request = self.request(mode, expected);
        let deadline = Instant::now() + self.args.wait;
        let report = self.check(&output, &request, deadline).await?;
        output.changes = report.changes;
        if let Some(pause) = report.pause {
            let asked_at = Instant::now();
            self.announce(pause)?;
            let left = self.leader.deadline.get().saturating_duration_since(asked_at);
            self.leader.deadline.allow(left);
        }
        let unconfirmed = UnconfirmedPolicy::RetryThenUnknown(
            "check with `quorate module list`; running the command again does no harm",
        );
        let activate = async |admin: AdminClient, request: &ActivationOptions| {
            admin.activate_module(&output.hash, request).await
        };
        let activated = self.when_ready(&request, deadline, unconfirmed, activate).await?;
        output.outcome = activated.outcome;
        output.index = activated.index.to_string();
        output.nodes = self.wait_for_nodes(activated.index, &output).await?;
        Ok(output)
    }

    /// Repeats a request until the nodes have compiled the module, or until `deadline`.
    async fn when_ready<T>(
        &mut self,
        request: &ActivationOptions,
        deadline: Instant,
        unconfirmed: UnconfirmedPolicy,
        send: impl AsyncFn(AdminClient, &ActivationOptions) -> Result<T, RequestError>,
    ) -> Result<T> {
        let mut request = request.clone();
        self.progress.begin(0, "waiting for the nodes to compile it");
        let watch = ProgressWatch {
            progress: &self.progress,
            deadline: self.leader.deadline.clone(),
            patience: self.patience(),
        };
        let answer = loop {
            let left = deadline.saturating_duration_since(Instant::now());
            request.wait_on = left > READY_POLL;
            request.wait_ms = left.min(READY_POLL).as_millis() as u64;
            let watched =
                async |admin| watch.request(admin, async |admin| send(admin, &request).await).await;
            match self.leader.request(unconfirmed, watched).await {
                Err(error) if error.slug() == Slug::ModuleNotReady && Instant::now() < deadline => {
                    self.progress.set_message(error.message().replace('\n', " "));
                }
                answer => break answer,
            }
        };
        self.progress.end();
        answer
    }

    /// Waits until every member has applied the log entry `index`, or with `--force` a majority. Returns
    /// the nodes.
    async fn wait_for_nodes(&mut self, index: u64, output: &DeployOutput) -> Result<Vec<String>> {
        let get = async |admin: AdminClient| admin.status().await;
        let mut newest = self.leader.request(UnconfirmedPolicy::Retry, get).await?;
        self.progress.begin(newest.members.len() as u64, "waiting for the nodes to apply it");
        let mut pause = FIRST_PAUSE;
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
            if Instant::now() + POLL_PAUSE >= self.leader.deadline.get() {
                let DeployOutput { name, version, .. } = output;
                let text = format!(
                    "{name} {version} is active since entry {index}, but some nodes are behind\n  {}",
                    behind.join("\n  ")
                );
                return Err(CliError::new(Exit::UNHEALTHY, Slug::ModuleNotEverywhere, text)
                    .hint("these nodes follow by themselves; do not deploy again"));
            }
            sleep(pause).await;
            pause = (2 * pause).min(POLL_PAUSE);
        }
    }
}

fn describe_pause(ExpectedPause { milliseconds, steps }: ExpectedPause) -> String {
    let seconds = milliseconds as f64 / 1000.0;
    let digits = usize::from(seconds < 10.0);
    let steps = if steps == 1 { "one step".to_owned() } else { format!("{steps} steps") };
    format!("about {seconds:.digits$} s, in {steps}")
}

fn judge_pause(pause: Option<ExpectedPause>, limit: Duration) -> Result<()> {
    let Some(pause) = pause else {
        let text = "the leader is too old to measure the pause";
        return Err(CliError::new(Exit::REFUSED, Slug::NodeTooOld, text)
            .hint("leave out --max-pause; --dry-run shows the time of the migration"));
    };
    if Duration::from_millis(pause.milliseconds) <= limit {
        return Ok(());
    }
    let text = format!("commands would wait {}", describe_pause(pause));
    Err(CliError::new(Exit::REFUSED, Slug::ModulePauseTooLong, text)
        .hint("an upgrade of the rows and a staged index need no pause (docs/build/migrations.md)"))
}

fn judge_clients(module: &str, changes: &[Change], may_break: bool) -> Result<()> {
    let lines = changes.iter().map(|change| format!("\n  {}", one_line(&change.to_string())));
    let text = format!("{module} changes what clients see{}", lines.collect::<String>());
    if !may_break && changes.iter().any(|change| change.impact == Impact::Breaks) {
        return Err(CliError::new(Exit::REFUSED, Slug::BreaksClients, text)
            .hint("deploy it anyway with --break-clients"));
    }
    if changes.iter().any(|change| change.opens_access() || change.impact == Impact::MayBreak) {
        tracing::warn!("{text}");
    } else if !changes.is_empty() {
        tracing::info!("{text}");
    }
    Ok(())
}

/// Returns the refusal of a module that cannot read the data, or that would lose or reinterpret some.
pub(crate) fn data_problem(module: &str, check: &DataCheckReport) -> Option<CliError> {
    let error = check.error.as_ref()?;
    let Some(first) = check.changes.first() else {
        let text = format!("{module} cannot read the data: {}", one_line(error));
        let hint = check.hint.as_deref().unwrap_or(
            "give new fields a default, or increase the state version, and convert all values in a migration",
        );
        let error = CliError::new(Exit::MODULE_REJECTED, Slug::ModuleDataUnreadable, text);
        return Some(
            error.hint(format!("{}\n--skip-data-check deploys it anyway", one_line(hint))),
        );
    };
    let mut text = format!("{module} would lose or change stored data");
    for change in &check.changes {
        text += &format!("\n  {}\n    {}", one_line(&change.to_string()), one_line(&change.remedy));
    }
    let hint = format!("if you want this, name each place: --accept '{}'", one_line(&first.place));
    Some(CliError::new(Exit::MODULE_REJECTED, Slug::ModuleLosesData, text).hint(hint))
}

fn judge_data(module: &str, check: &DataCheckReport) -> Result<()> {
    if let Some(problem) = data_problem(module, check) {
        return Err(problem);
    }
    for warning in &check.warnings {
        eprintln!("warning: {}", one_line(warning));
    }
    // Only the leader of an earlier release passes an unfinished check.
    if !check.complete {
        let checked = match check.values {
            0 => "the data was not checked, because the migration takes too long".to_owned(),
            values => format!("only {values} of the stored values were checked"),
        };
        eprintln!("warning: {checked}; `quorate module deploy --dry-run` takes more time for it");
    }
    if !check.unlisted.is_empty() {
        let names = one_line(&check.unlisted.join(", "));
        eprintln!(
            "warning: {module} does not list these collections, which were not checked: {names}"
        );
    }
    Ok(())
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
    #[serde(skip)]
    pub(crate) changes: Vec<Change>,
}

impl DeployOutput {
    /// Returns false if the module was active before.
    pub(crate) fn is_new(&self) -> bool {
        self.outcome == ActivationOutcome::Activated
    }

    pub(crate) fn text(&self) -> String {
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
