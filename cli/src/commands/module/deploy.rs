//! `quorate module deploy`: uploads a module, and activates it. `quorate_operator::deployment` has the steps.

use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use quorate_admin_api::{DryRunReport, Mode};
use quorate_layout::place::Place;
use quorate_operator::Cluster;
use quorate_operator::deployment::{DeployedModule, Deployment, dry_run_problem};

use super::activation::{ActivationArgs, format_deployed};
use super::dry_run::format_report;
use crate::error::{CliError, Exit, Result};
use crate::module_file::read_module;
use crate::options::{Format, GlobalArgs};
use crate::terminal::dialog::TerminalDialog;
use crate::terminal::output::{print, print_partitions, print_result};

pub(crate) const HELP: &str = "\
The module becomes active at one log position, when the nodes that answer have compiled it. A
majority is enough. Clients stay connected. You can repeat an interrupted deployment. If the module
is already active, nothing happens, and a reinstall fails.

The leader objects if the module would or may lose stored data, breaks clients, has a migration or
init function that will not run, cannot be checked, is withdrawn or has a lower version, or makes
commands wait for more than five seconds. The refusal prints an --accept for each objection. --yes
accepts only a withdrawn module or a lower version. A module that cannot read the data is refused.

In a service with partitions, the command checks all of them first. It then activates the module in
one after the other, and gives each its partition number. The same command continues after an
interruption.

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
    /// Let a dry run pass although calls that trapped now succeed
    #[arg(long, requires = "dry_run")]
    accept_fixed_traps: bool,
    /// Treatment of the active module and its data
    #[arg(long, value_enum, default_value_t = DeployMode::Auto)]
    mode: DeployMode,
    #[command(flatten)]
    activation: ActivationArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DeployMode {
    // Do not document the variants: clap would then show the long help of every command.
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

pub(crate) async fn run(args: &ModuleDeployArgs, options: &GlobalArgs) -> Result {
    let mode = args.mode.into();
    let partitions = match mode {
        Mode::Reinstall => options.partitions_to_reinstall().await?,
        _ => options.partitions().await?,
    };
    let clusters = partitions.all()?;
    let mut settings = args.activation.settings(options)?;
    settings.consent.fixed_traps = args.accept_fixed_traps;
    let code = Bytes::from(read_module(&args.file)?);
    // The deployment itself compares a listed cluster with its place.
    if options.chosen_service()?.is_none() {
        options.check_lists_all_partitions().await?;
    }
    let dialog = TerminalDialog::new(options);
    let deployment = Deployment { code: &code, mode, settings: &settings, dialog: &dialog };
    match clusters[..] {
        [cluster] if args.dry_run => dry_run(deployment, cluster, options).await,
        [cluster] => {
            let deployed = deployment.deploy(cluster).await?;
            print_result(&deployed, format_deployed, options)
        }
        _ if args.dry_run => dry_run_on_partitions(deployment, &clusters, options).await,
        _ => deploy_to_partitions(deployment, &clusters, options).await,
    }
}

async fn dry_run(deployment: Deployment<'_>, cluster: &Cluster, options: &GlobalArgs) -> Result {
    let report = deployment.dry_run(cluster).await?;
    print_result(&report, format_report, options)?;
    match dry_run_problem(&report, &deployment.settings.consent) {
        Some(problem) => Err(problem),
        None => Ok(Exit::OK),
    }
}

/// Prints all reports, and then fails with the problems of all partitions.
async fn dry_run_on_partitions(
    deployment: Deployment<'_>,
    partitions: &[&Cluster],
    options: &GlobalArgs,
) -> Result {
    let reports = deployment.dry_run_on_partitions(partitions).await?;
    let text = |number: u32, report: &DryRunReport| {
        format!("partition {number}\n{}\n", format_report(report))
    };
    print_partitions(&reports, text, options)?;

    let mut problems = Vec::new();
    for (number, report) in (1..).zip(&reports) {
        if let Some(problem) = dry_run_problem(report, &deployment.settings.consent) {
            problems.push(problem.about(&format!("partition {number}")));
        }
    }
    match problems.into_iter().reduce(CliError::and) {
        Some(problems) => Err(problems),
        None => Ok(Exit::OK),
    }
}

/// Prints a line of text as each partition is done, or one JSON document at the end.
async fn deploy_to_partitions(
    deployment: Deployment<'_>,
    partitions: &[&Cluster],
    options: &GlobalArgs,
) -> Result {
    let print_done = |place: &Place, deployed: &DeployedModule| {
        if options.output == Format::Text {
            // The deployment goes on even if nobody reads the output.
            let _ = print(&format!("{}: {}", place.label(), format_deployed(deployed)));
        }
    };
    let results = deployment.deploy_to_partitions(partitions, print_done).await?;
    match options.output {
        Format::Text => Ok(Exit::OK),
        Format::Json => {
            print_partitions(&results, |_, deployed| format_deployed(deployed), options)
        }
    }
}
