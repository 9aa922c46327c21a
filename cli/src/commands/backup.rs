//! `quorate backup` and its subcommands.

mod accept;
mod compare;
mod extract;
mod history;
mod list;
pub(crate) mod location;
#[path = "../../operator/src/backup/nodes.rs"]
pub(crate) mod nodes;
mod replay;
mod report;
mod restore;
mod run;
mod verify;

use clap::Subcommand;
use quorate_backup::Error;

use self::replay::on_module_thread;
use crate::client::{block_on, online};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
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

pub(crate) fn run(command: &BackupCommand, options: &GlobalArgs) -> Result {
    match command {
        BackupCommand::Run(args) => {
            log_to_stderr_with(options, "quorate_backup=info");
            block_on(run::run(args, options), options)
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

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let refused = |slug| Self::new(Exit::REFUSED, slug, error.to_string());
        match error {
            Error::Store { .. } => refused(Slug::ArchiveUnreachable),
            Error::Damaged { .. } => refused(Slug::ArchiveDamaged)
                .hint("`quorate explain archive-damaged` says what can be saved"),
            Error::Incomplete(_) => refused(Slug::ArchiveIncomplete),
            Error::Lost(_) => refused(Slug::ArchiveIncomplete).hint(
                "`quorate backup list` shows all gaps; after `quorate backup accept`, only new ones fail",
            ),
            Error::Locked(text) => Self::input(text)
                .hint("name the private key with --key; `quorate backup verify --no-replay` needs none"),
            Error::Ambiguous(text) => Self::input(text)
                .hint("choose one with --cluster; `quorate backup list` shows their times"),
            Error::Cluster(_) => refused(Slug::Unreachable).with_exit(Exit::UNREACHABLE),
            Error::NotActivated(_) => {
                refused(Slug::ModuleRejected).with_exit(Exit::MODULE_REJECTED)
            }
            Error::Fault(_) => refused(Slug::HostError),
        }
    }
}
