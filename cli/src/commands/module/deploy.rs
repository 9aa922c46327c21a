//! `quorate module deploy`: uploads a module, and activates it.

mod partitions;

use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use quorate_admin_api::{DryRunReport, Mode, ModuleOverview};
use quorate_core::stored_modules::hash_of;

use super::dry_run;
use crate::client::deployment::{ActivationArgs, DeployOutput, Deployment};
use crate::client::place::set_place;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
The module becomes active at one log index, when all nodes have compiled it. Clients stay connected.
You can repeat an interrupted deploy. If the module is already active, nothing happens.

If clients of the active module would not work with the new one, the command says what breaks, and
deploys it only with --break-clients. A module that would lose or reinterpret stored data is
deployed only with --accept for each place, and one that cannot read the data only with
--skip-data-check.

In a service with partitions, the command checks all of them first. It then activates the module in
one after the other, and gives each its place. The same command continues after an interruption.

Modes:
  auto       upgrade a module of the same name and keep its data, or install into an empty cluster
  install    only install into an empty cluster
  upgrade    only upgrade a module of the same name
  reinstall  DELETE the data of the active module, then install; asks first

Examples:
  quorate module deploy target/kv.wasm
  quorate module deploy target/kv.wasm --dry-run
  quorate module deploy target/kv.wasm --wait 2m
  quorate module deploy target/kv.wasm --argument @prices.json
  quorate module deploy target/other.wasm --mode reinstall --yes";

#[derive(Debug, Args)]
pub(crate) struct ModuleDeployArgs {
    /// Compiled module
    file: PathBuf,
    /// Only try the migration and recent commands on a copy of the data; changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Deprecated: like --dry-run, but different answers are not an error
    #[arg(long, hide = true)]
    plan: bool,
    /// Treatment of the active module and its data
    #[arg(long, value_enum, default_value_t = DeployMode::Auto)]
    mode: DeployMode,
    #[command(flatten)]
    activation: ActivationArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DeployMode {
    // Do not document the variants, as in `Format`.
    Auto,
    Install,
    Upgrade,
    Reinstall,
}

impl From<DeployMode> for Mode {
    fn from(mode: DeployMode) -> Self {
        match mode {
            DeployMode::Auto => Self::Auto,
            DeployMode::Install => Self::Install,
            DeployMode::Upgrade => Self::Upgrade,
            DeployMode::Reinstall => Self::Reinstall,
        }
    }
}

impl ModuleDeployArgs {
    fn problem(&self, report: &DryRunReport) -> Option<CliError> {
        dry_run::problem(report).filter(|it| self.dry_run || it.slug() != Slug::ModuleAnswersDiffer)
    }
}

pub(crate) async fn run(args: &ModuleDeployArgs, options: &GlobalArgs) -> Result {
    let clusters = options.clusters()?;
    let deployment = Deployment::new(&args.activation, options)?;
    let code = Bytes::from(read_module(&args.file)?);
    if clusters.len() > 1 {
        return Box::pin(partitions::deploy(&deployment, &code, args, &clusters, options)).await;
    }
    let mode = Mode::from(args.mode);
    let place = partitions::check_place(&code, mode, options).await?;
    let mut deployment = deployment.with_place(place.as_ref(), &code, mode).await?;
    if args.dry_run || args.plan {
        let report = dry_run::request(deployment, &code, mode).await?;
        print_result(&report, dry_run::format_report, options)?;
        return args.problem(&report).map_or(Ok(Exit::OK), Err);
    }
    let before = active_before(&mut deployment, &code).await?;
    if mode == Mode::Reinstall && before.active != Some(hash_of(&code).to_string()) {
        let active = before.history.last();
        let active = active.map_or("the active module", |activation| &activation.name);
        confirm(&format!("this deletes the data of {active}"), options)?;
    }
    let output = deployment.deploy(&code, mode, before.active).await?;
    if let Some(place) = place {
        set_place(options, &place).await?;
    }
    print_result(&output, DeployOutput::text, options)
}

/// Returns the modules of a cluster before the deployment of `code`.
async fn active_before(deployment: &mut Deployment<'_>, code: &[u8]) -> Result<ModuleOverview> {
    let before = deployment.overview().await?;
    if before.active == Some(hash_of(code).to_string()) && before.migration.is_some() {
        // Activating the active module would abort the migration. A script that deploys repeatedly
        // must not do that.
        let text = "the cluster is migrating its data to another module";
        return Err(CliError::new(Exit::REFUSED, Slug::ModuleMigrating, text)
            .hint("`quorate module rollback` aborts the migration and keeps the active module"));
    }
    Ok(before)
}
