//! `quorate module` and its subcommands.

pub(crate) mod activation;
mod build;
mod check;
mod deploy;
mod dry_run;
mod flame_graph;
mod inspect;
mod interactive;
mod list;
mod logs;
mod pause;
mod rollback;
mod run;
#[cfg(test)]
mod sample;
mod schema;
mod search;
pub(crate) mod show;
mod test;
mod update_sdk;

use clap::Subcommand;

use self::build::ModuleBuildArgs;
use self::check::ModuleCheckArgs;
use self::deploy::ModuleDeployArgs;
use self::inspect::ModuleInspectArgs;
use self::logs::ModuleLogsArgs;
use self::pause::FunctionArgs;
use self::rollback::ModuleRollbackArgs;
use self::run::ModuleRunArgs;
use self::schema::ModuleSchemaArgs;
use self::search::ModuleSearchArgs;
use self::show::ModuleShowArgs;
use self::test::ModuleTestArgs;
use self::update_sdk::UpdateSdkArgs;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ModuleCommand {
    /// Build a module, and check it as a node does
    #[command(after_help = build::HELP)]
    Build(ModuleBuildArgs),
    /// Check modules as a node does, and run their init function
    #[command(after_help = check::HELP)]
    Check(ModuleCheckArgs),
    /// Show the manifest, memory, exports and imports of a module
    #[command(after_help = inspect::HELP)]
    Inspect(ModuleInspectArgs),
    /// Show the types of a module's commands and queries, as JSON Schema
    #[command(after_help = schema::HELP)]
    Schema(ModuleSchemaArgs),
    /// Test a module with a script, without a cluster
    #[command(after_help = run::HELP)]
    Run(ModuleRunArgs),
    /// Search for steps that break a module, without a cluster
    #[command(after_help = search::HELP)]
    Search(ModuleSearchArgs),
    /// Build a module in TypeScript, and run its tests
    #[command(after_help = test::HELP)]
    Test(ModuleTestArgs),
    /// Give a project or a workspace the library of this release
    #[command(after_help = update_sdk::HELP)]
    UpdateSdk(UpdateSdkArgs),
    /// Upload a module to a running cluster, and activate it
    #[command(after_help = deploy::HELP)]
    Deploy(ModuleDeployArgs),
    /// List the active module, earlier ones, and other stored modules
    #[command(after_help = list::HELP)]
    List,
    /// Show the activations of a module, and why activations failed
    #[command(after_help = show::HELP)]
    Show(ModuleShowArgs),
    /// Activate the previous module again, or another earlier one
    #[command(after_help = rollback::HELP)]
    Rollback(ModuleRollbackArgs),
    /// Stop running one command, query or kind of timer
    #[command(after_help = pause::PAUSE_HELP)]
    Pause(FunctionArgs),
    /// Run a paused function again
    #[command(after_help = pause::RESUME_HELP)]
    Resume(FunctionArgs),
    /// Show the log lines of modules, and their failed and slow calls
    #[command(after_help = logs::HELP)]
    Logs(ModuleLogsArgs),
}

/// `online` starts the log, and an async runtime for the commands that contact a cluster.
pub(crate) fn run(command: &ModuleCommand, options: &GlobalArgs) -> Result {
    match command {
        ModuleCommand::Build(args) => build::run(args, options),
        ModuleCommand::Check(args) => check::run(args, options),
        ModuleCommand::Inspect(args) => inspect::run(args, options),
        ModuleCommand::Schema(args) => schema::run(args, options),
        ModuleCommand::Run(args) => run::run(args, options),
        ModuleCommand::Search(args) => search::run(args, options),
        ModuleCommand::Test(args) => test::run(args),
        ModuleCommand::UpdateSdk(args) => update_sdk::run(args, options),
        ModuleCommand::Deploy(args) => online(deploy::run(args, options), options),
        ModuleCommand::List => online(list::run(options), options),
        ModuleCommand::Show(args) => online(show::run(args, options), options),
        ModuleCommand::Rollback(args) => online(rollback::run(args, options), options),
        ModuleCommand::Pause(args) => online(pause::pause(args, options), options),
        ModuleCommand::Resume(args) => online(pause::resume(args, options), options),
        ModuleCommand::Logs(args) => online(logs::run(args, options), options),
    }
}
