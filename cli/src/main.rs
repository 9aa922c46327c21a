//! The program `quorate`: runs nodes, and controls clusters from the command line.
//!
//! Results go to standard output, everything else to standard error. Each command has a file in `commands/`, and
//! `online` runs the async ones.

mod call_args;
mod client_files;
mod cluster_choice;
mod command_line;
mod commands;
mod error;
mod keys;
mod library;
mod local_node;
mod metrics_page;
mod module_crate;
mod module_file;
mod online;
mod options;
mod own_file;
mod payload;
mod sdk;
mod services;
mod snapshot_file;
mod terminal;
mod typescript;

use std::process::ExitCode;

use clap::CommandFactory as _;
use quorate_runtime::build::BuildInfo;

use crate::command_line::{Cli, Command};
use crate::commands::*;
use crate::error::{CliError, Result};
use crate::online::{online, online_as_server};
use crate::options::GlobalArgs;
use crate::terminal::log_queue;

/// Nodes often free memory on a different thread from the one that allocated it. mimalloc is made for that.
/// Its feature `no_thp` turns off huge pages, with which a node would need half as much memory again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // If a shell has started this process for tab completion, this prints the candidates and exits.
    completion::answer_shell();
    // The build script sets these two variables.
    let commit = env!("QUORATE_COMMIT");
    let rustc = env!("QUORATE_RUSTC");
    BuildInfo { commit, rustc, ..BuildInfo::current() }.set_current();
    let Cli { options, command } = Cli::from_process();
    let exit = run(&command, &options).unwrap_or_else(|error| {
        error::report(&error, &options);
        error.exit()
    });
    log_queue::flush();
    ExitCode::from(exit.0)
}

/// Returns true for the commands whose work must go on while nobody reads their log.
fn is_server(command: &Command) -> bool {
    matches!(
        command,
        Command::Serve(_)
            | Command::Dev(_)
            | Command::Relay(_)
            | Command::Mirror(_)
            | Command::Backup(backup::BackupCommand::Run(_))
    )
}

fn run(command: &Command, options: &GlobalArgs) -> Result {
    if is_server(command) {
        log_queue::start().map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    }
    match command {
        Command::Serve(args) => serve::run(args, options),
        Command::Dev(args) => dev::run(args, options),
        Command::Console(args) => console::run(args, options),
        Command::Compile(args) => compile::run(args),
        Command::New(args) => new::run(args, options),
        Command::Module(command) => module::run(command, options),
        Command::Call(args) => online(call::run(args, options), options),
        Command::Query(args) => online(query::run(args, options), options),
        Command::Generate(args) => online(generate::run(args, options), options),
        Command::Follow(args) => online(follow::run(args, options), options),
        Command::Stream(args) => online(stream::run(args, options), options),
        Command::Work(args) => online(work::run(args, options), options),
        Command::Session(command) => session::run(command, options),
        Command::Cluster(command) => cluster::run(command, options),
        Command::Service(command) => service::run(command, options),
        Command::Pair(command) => pair::run(command, options),
        Command::Relay(args) => online_as_server(relay::run(args, options), options),
        Command::Identity(command) => identity::run(command, options),
        Command::Access(command) => access::run(command, options),
        Command::Limits(command) => limits::run(command, options),
        Command::Data(command) => data::run(command, options),
        Command::Snapshot(command) => snapshot::run(command, options),
        Command::Backup(command) => backup::run(command, options),
        Command::Replay(command) => replay::run(command, options),
        Command::Mirror(args) => mirror::run(args, options),
        Command::Repair(command) => repair::run(command, options),
        Command::Config(command) => config::run(command, options),
        Command::Doctor(args) => online(doctor::run(args, options), options),
        Command::Probe(args) => online(probe::run(args, options), options),
        Command::Explain(args) => explain::run(args),
        Command::Completion(args) => completion::run(args),
        Command::ManPages(args) => man_pages::run(args, Cli::command()),
        Command::Version => version::run(options),
    }
}
