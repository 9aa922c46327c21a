//! `quorate backup` and its subcommands.
//!
//! `run` copies a cluster to an *archive*, which is a directory or a bucket. All other commands read that archive, and
//! most of them replay its log on this machine. The logic is in the crate `quorate_backup`, whose documentation
//! explains the words timeline, span and loss.

mod accept;
mod compare;
mod extract;
mod history;
mod list;
pub(crate) mod location;
mod metrics;
pub(crate) mod moment;
mod owner;
pub(crate) mod pattern;
pub(crate) mod replay;
pub(crate) mod restore;
pub(crate) mod row_history;
mod run;
pub(crate) mod search;
mod verify;

use clap::Subcommand;

use self::replay::on_module_thread;
use crate::error::Result;
use crate::online::{block_on, online};
use crate::options::GlobalArgs;
use crate::terminal::output::log_to_stderr_with;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Copy snapshots and the log to an archive, until Ctrl-C or SIGTERM
    #[command(after_help = run::HELP)]
    Run(run::BackupRunArgs),
    /// Show the times and entries that an archive can restore
    #[command(after_help = list::HELP)]
    List(location::ArchiveArgs),
    /// Write the data of any time or entry to a snapshot
    #[command(after_help = extract::HELP)]
    Extract(extract::BackupExtractArgs),
    /// Start a new cluster with the data of any time or entry
    #[command(after_help = restore::HELP)]
    Restore(restore::BackupRestoreArgs),
    /// Prove that an archive can be restored
    #[command(after_help = verify::HELP)]
    Verify(verify::BackupVerifyArgs),
    /// Stop the alarms for the gaps that an archive has; asks first
    #[command(after_help = accept::HELP)]
    Accept(location::ArchiveArgs),
    /// Show who changed a key, when, and with which command
    #[command(after_help = history::HELP)]
    History(history::BackupHistoryArgs),
    /// Run past commands with a new module, and show each different answer
    #[command(after_help = compare::HELP)]
    Compare(compare::BackupCompareArgs),
}

/// `block_on` runs a future to its end. `online` does the same, and first starts the usual log on standard error.
/// `on_module_thread` also provides the large stack that a replay needs to run modules.
pub(crate) fn run(command: &BackupCommand, options: &GlobalArgs) -> Result {
    match command {
        BackupCommand::Run(args) => {
            log_to_stderr_with(options, "quorate_backup=info,quorate::commands::backup=info");
            block_on(run::run(args, options))
        }
        BackupCommand::List(args) => online(list::run(args, options), options),
        BackupCommand::Extract(args) => on_module_thread(|| extract::run(args, options), options),
        BackupCommand::Restore(args) => on_module_thread(|| restore::run(args, options), options),
        BackupCommand::Accept(args) => online(accept::run(args, options), options),
        BackupCommand::Verify(args) => on_module_thread(|| verify::run(args, options), options),
        BackupCommand::History(args) => on_module_thread(|| history::run(args, options), options),
        BackupCommand::Compare(args) => on_module_thread(|| compare::run(args, options), options),
    }
}
