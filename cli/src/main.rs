//! The program `quorate`: runs nodes, and controls clusters from the command line.
//!
//! Results go to standard output, everything else to standard error.

mod args;
mod client;
mod commands;
mod compat;
mod error;
mod keys;
mod module_file;
mod payload;
mod terminal;

use std::process::ExitCode;

use args::limits::LimitsCommand;
use args::module::ModuleCommand;
use args::session::SessionCommand;
use args::{Cli, ClusterCommand, Command, GlobalArgs, RepairCommand, SnapshotCommand};
use commands::*;
use error::CliError;
use quorate_runtime::build::BuildInfo;
use terminal::output::{Exit, log_to_stderr, print_result};

/// Nodes often free memory on another thread than the one that allocated it. mimalloc is made for
/// that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    completion::answer_shell();
    let (commit, rustc) = (env!("QUORATE_COMMIT"), env!("QUORATE_RUSTC"));
    BuildInfo { commit, rustc, ..BuildInfo::current() }.set_current();
    let Cli { options, command } = Cli::from_process();
    let exit = run(&command, &options).unwrap_or_else(|error| {
        error.report(options.output, options.is_colored());
        error.exit()
    });
    ExitCode::from(exit.0)
}

fn run(command: &Command, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    match command {
        Command::Serve(args) => serve::run(args, options),
        Command::Dev(args) => dev::run(args, options),
        Command::Compile => compile::run(),
        Command::New(args) => new::run(args, options),
        Command::Module(command) => match command {
            ModuleCommand::Build(args) => module::build::run(args, options),
            ModuleCommand::Check(args) => module::check::run(args, options),
            ModuleCommand::Inspect(args) => module::inspect::run(args, options),
            ModuleCommand::Schema(args) => module::schema::run(args, options),
            ModuleCommand::Run(args) => module::run::run(args, options),
            ModuleCommand::Deploy(args) => online(module::deploy::deploy(args, options), options),
            ModuleCommand::List => online(module::list::list(options), options),
            ModuleCommand::Show(args) => online(module::list::show(args, options), options),
            ModuleCommand::Rollback(args) => {
                online(module::deploy::rollback(args, options), options)
            }
            ModuleCommand::Logs(args) => online(module::logs::run(args, options), options),
        },
        Command::Console(args) => online(console::run(args, options), options),
        Command::Call(args) => online(call::call(args, options), options),
        Command::Query(args) => online(call::query(args, options), options),
        Command::Generate(args) => online(generate::run(args, options), options),
        Command::Stream(args) => online(stream::run(args, options), options),
        Command::Watch(args) => online(compat::watch(args, options), options),
        Command::OldSkip(args) => online(compat::skip(args, options), options),
        Command::Work(args) => online(work::run(args, options), options),
        Command::Session(command) => match command {
            SessionCommand::List(args) => online(commands::session::list(args, options), options),
            SessionCommand::Show(args) => online(commands::session::show(args, options), options),
            SessionCommand::New(args) => online(commands::session::new(args, options), options),
            SessionCommand::Close(args) => online(commands::session::close(args, options), options),
        },
        Command::Cluster(command) => match command {
            ClusterCommand::Status => online(as_operator(cluster::status::run(options)), options),
            ClusterCommand::Token(args) => online(cluster::members::token(args, options), options),
            ClusterCommand::Remove(args) => {
                online(cluster::members::remove(args, options), options)
            }
            ClusterCommand::Lead(args) => online(cluster::members::lead(args, options), options),
            ClusterCommand::Drain(args) => online(cluster::members::drain(args, options), options),
            ClusterCommand::Hash => online(as_operator(cluster::hash::run(options)), options),
        },
        Command::Identity(command) => commands::identity::run(command, options),
        Command::Limits(LimitsCommand::Show) => online(limits::show(options), options),
        Command::Limits(LimitsCommand::Set(args)) => online(limits::set(args, options), options),
        Command::Snapshot(SnapshotCommand::Save(args)) => {
            online(snapshot::save::run(args, options), options)
        }
        Command::Snapshot(SnapshotCommand::Restore(args)) => {
            online(snapshot::restore::run(args, options), options)
        }
        Command::Repair(RepairCommand::Skip(args)) => {
            online(repair::skip::run(args, options), options)
        }
        Command::Repair(RepairCommand::Quorum(source)) => {
            online(repair::quorum::run(source, options), options)
        }
        Command::Config(command) => config::run(command, options),
        Command::Doctor(args) => online(doctor::run(args, options), options),
        Command::Explain(args) => explain::run(args),
        Command::Completion(args) => completion::run(args),
        Command::ManPages(args) => man_pages::run(args),
        Command::Version => {
            let version = env!("CARGO_PKG_VERSION");
            let json = serde_json::json!({ "version": version });
            print_result(&json, |_| format!("quorate {version}"), options)
        }
    }
}

/// Checks the identity first, for a command that would report a refusal as a problem of each node.
async fn as_operator(
    command: impl Future<Output = Result<Exit, Box<CliError>>>,
) -> Result<Exit, Box<CliError>> {
    client::identity::check_operator()?;
    command.await
}

/// Runs a command that talks to a cluster.
fn online(
    command: impl Future<Output = Result<Exit, Box<CliError>>>,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    log_to_stderr(options);
    block_on(command, options)
}

/// Runs a future that talks to a cluster, with the identity of the user.
fn block_on<T>(
    future: impl Future<Output = Result<T, Box<CliError>>>,
    options: &GlobalArgs,
) -> Result<T, Box<CliError>> {
    client::identity::load(options)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    let result = runtime.block_on(future);
    // Do not wait for connections that are still closing.
    runtime.shutdown_background();
    result
}
