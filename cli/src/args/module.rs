//! Arguments of `quorate new` and `quorate module`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_node::modules::Mode;

use super::parse_timeout;

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// Directory of the new crate; it must be empty or not exist yet
    pub(crate) dir: PathBuf,
    /// Module to start from
    #[arg(long, value_enum, default_value_t = TemplateName::Counter)]
    pub(crate) template: TemplateName,
    /// Name of the crate and the module; by default the name of the directory
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TemplateName {
    // Do not document the variants, as in `Format`.
    Counter,
    Kv,
    Seats,
    WorkQueue,
    Empty,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ModuleCommand {
    /// Build a module, and check it as a node does
    #[command(after_help = "\
Needs cargo. If rustc cannot compile for wasm32-unknown-unknown, rustup adds that target. If rustup
fails, Debian's compiler is downloaded to the cache directory. The module is written to
target/NAME.wasm. If a node would reject the module, the exit code is 6.

Examples:
  quorate module build
  quorate module build ./mine --offline
  quorate module build -o json")]
    Build(ModuleBuildArgs),
    /// Check modules as a node does, and run their init function
    #[command(after_help = "\
Examples:
  quorate module check target/mine.wasm
  quorate module check old.wasm new.wasm -o json")]
    Check(ModuleCheckArgs),
    /// Show the manifest, memory, exports and imports of a module
    #[command(after_help = "\
Examples:
  quorate module inspect target/mine.wasm
  quorate module inspect target/mine.wasm -o json")]
    Inspect(ModuleInspectArgs),
    /// Show the types of a module's commands and queries, as JSON Schema
    #[command(after_help = "\
`quorate module build` adds the schema to the module. For a module in another language, write the
schema yourself, and add it with --from (docs/module-abi.md).

Examples:
  quorate module schema target/mine.wasm
  quorate module schema counter.wasm --from schema.json")]
    Schema(ModuleSchemaArgs),
    /// Test a module with a script, without a cluster
    #[command(after_help = "\
Runs the module in a simulator with virtual time, every step twice. docs/module-testing.md explains
the steps of a script. Exit code 1 at the first unexpected result, 6 if a node would reject the
module.

Examples:
  quorate module run counter.wasm --script counter.jsonl
  quorate module run counter.wasm --script - -o json")]
    Run(ModuleRunArgs),
    /// Upload a module to a running cluster, and activate it
    #[command(after_help = "\
The module becomes active at one log index, when all nodes have compiled it. Clients stay connected.
You can repeat an interrupted deploy. If the module is already active, nothing happens.

If clients of the active module would not work with the new one, the command says what breaks, and
deploys it only with --break-clients.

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
  quorate module deploy target/other.wasm --mode reinstall --yes")]
    Deploy(ModuleDeployArgs),
    /// List the active module, earlier ones, and other stored modules
    #[command(after_help = "\
Examples:
  quorate module list
  quorate module list -o json")]
    List,
    /// Show the activations of a module, and why activations failed
    #[command(after_help = "\
Examples:
  quorate module show 0.2.0
  quorate module show 3f2a09c1")]
    Show(ModuleShowArgs),
    /// Activate the previous module again, or another earlier one
    #[command(after_help = "\
If both modules have the same state version, the data stays as it is. Otherwise one of them must be
able to migrate the data back. During a migration, this command aborts the migration.

Examples:
  quorate module rollback
  quorate module rollback 0.1.0")]
    Rollback(ModuleRollbackArgs),
    /// Show the log lines, panics and traps of modules on each node
    #[command(after_help = "\
Each node keeps its newest lines in memory. All nodes run the same commands, so their lines repeat.

Examples:
  quorate module logs
  quorate module logs --follow --since 10m
  quorate module logs --node 1 --module 3f2a09c1 -o json")]
    Logs(ModuleLogsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ModuleBuildArgs {
    /// Directory of the crate
    #[arg(default_value = ".", value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Crate to build, if the directory is a workspace
    #[arg(long, value_name = "NAME")]
    pub(crate) package: Option<String>,
    /// Do not download a compiler or crates
    #[arg(long)]
    pub(crate) offline: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleCheckArgs {
    /// Compiled modules
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleInspectArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleSchemaArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Add this schema to the module: JSON, or a module that was built with the feature `schema` of
    /// quorate-guest
    #[arg(long, value_name = "SCHEMA")]
    pub(crate) from: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleRunArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Script with one JSON object per line; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) script: PathBuf,
    /// Start with the data of this file from `quorate snapshot save`, and upgrade it to the module
    #[arg(long, value_name = "FILE")]
    pub(crate) snapshot: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleDeployArgs {
    /// Compiled module
    pub(crate) file: PathBuf,
    /// Only try the migration and recent commands on a copy of the data; changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Deprecated: like --dry-run, but different answers are not an error
    #[arg(long, hide = true)]
    pub(crate) plan: bool,
    /// Treatment of the active module and its data
    #[arg(long, value_enum, default_value_t = DeployMode::Auto)]
    pub(crate) mode: DeployMode,
    #[command(flatten)]
    pub(crate) activation: ActivationArgs,
}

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

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DeployMode {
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

#[derive(Debug, Args)]
pub(crate) struct ModuleShowArgs {
    /// Version, or first digits of the hash
    #[arg(value_name = "VERSION|HASH")]
    pub(crate) module: String,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleRollbackArgs {
    /// Version, or first digits of the hash
    #[arg(value_name = "VERSION|HASH")]
    pub(crate) module: Option<String>,
    #[command(flatten)]
    pub(crate) activation: ActivationArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleLogsArgs {
    /// Print new lines as they come, until Ctrl-C
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only lines that are newer than this
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) since: Option<Duration>,
    /// Only this node; can be repeated
    #[arg(long, value_name = "ID")]
    pub(crate) node: Vec<u64>,
    /// Only this module, by version or first digits of the hash
    #[arg(long, value_name = "VERSION|HASH")]
    pub(crate) module: Option<String>,
}
