//! `quorate replay` and its subcommands, which turn a call of a cluster into a test.
//!
//! `quorate_backup` rebuilds the state before the call, and `quorate_sim::replay` records and runs it.

mod bisect;
mod past;
mod run;
mod save;
mod test_file;

use clap::Subcommand;

use super::backup::replay::on_module_thread;
use crate::error::Result;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ReplayCommand {
    /// Show a call in the log, and save it as a test
    #[command(after_help = save::HELP)]
    Save(save::ReplaySaveArgs),
    /// Run a saved call in a compiled module
    #[command(after_help = run::HELP)]
    Run(run::ReplayRunArgs),
    /// Find the call that has first broken an invariant, and save it as a test
    #[command(after_help = bisect::HELP)]
    Bisect(bisect::ReplayBisectArgs),
}

pub(crate) fn run(command: &ReplayCommand, options: &GlobalArgs) -> Result {
    match command {
        ReplayCommand::Save(args) => on_module_thread(|| save::run(args, options), options),
        ReplayCommand::Run(args) => run::run(args, options),
        ReplayCommand::Bisect(args) => on_module_thread(|| bisect::run(args, options), options),
    }
}
