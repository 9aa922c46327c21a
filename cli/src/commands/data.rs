//! `quorate data` and its subcommands.

pub(crate) mod check;
mod correct;
mod export;
mod failed_jobs;
mod get;
pub(crate) mod list;
mod search;
mod source;

use clap::Subcommand;

use super::backup::replay::on_module_thread;
use crate::error::{CliError, Result, Slug};
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum DataCommand {
    /// List the collections, or list, search and count the rows of one
    #[command(after_help = list::HELP)]
    List(list::DataListArgs),
    /// Print the value of a key
    #[command(after_help = get::HELP)]
    Get(get::DataGetArgs),
    /// Print all keys and values, or selected rows, as lines of JSON
    #[command(after_help = export::HELP)]
    Export(export::DataExportArgs),
    /// Check the data against the invariants of the module
    #[command(after_help = check::HELP)]
    Check(check::DataCheckArgs),
    /// Create or replace one row
    #[command(after_help = correct::SET_HELP)]
    Set(correct::DataSetArgs),
    /// Change some fields of one row
    #[command(after_help = correct::PATCH_HELP)]
    Patch(correct::DataPatchArgs),
    /// Delete one row
    #[command(after_help = correct::DELETE_HELP)]
    Delete(correct::DataDeleteArgs),
    /// Try a failed job again
    #[command(after_help = failed_jobs::RETRY_HELP)]
    Retry(failed_jobs::FailedJobsArgs),
    /// Delete a failed job
    #[command(after_help = failed_jobs::DISCARD_HELP)]
    Discard(failed_jobs::FailedJobsArgs),
}

pub(crate) fn run(command: &DataCommand, options: &GlobalArgs) -> Result {
    match command {
        DataCommand::List(args) if args.installs_snapshot() => {
            on_module_thread(|| list::run(args, options), options)
        }
        DataCommand::List(args) => online(list::run(args, options), options),
        DataCommand::Get(args) => online(get::run(args, options), options),
        DataCommand::Export(args) if args.installs_snapshot() => {
            on_module_thread(|| export::run(args, options), options)
        }
        DataCommand::Export(args) => online(export::run(args, options), options),
        DataCommand::Check(args) => on_module_thread(|| check::run(args, options), options),
        DataCommand::Set(args) => online(correct::set(args, options), options),
        DataCommand::Patch(args) => online(correct::patch(args, options), options),
        DataCommand::Delete(args) => online(correct::delete(args, options), options),
        DataCommand::Retry(args) => online(failed_jobs::retry(args, options), options),
        DataCommand::Discard(args) => online(failed_jobs::discard(args, options), options),
    }
}

fn parse_collection(name: &str) -> Result<String, String> {
    quorate_rows::collection_prefix(name).map(|_| name.to_owned())
}

/// Returns the error for a collection that has no keys, and that the module does not declare. With empty output
/// instead, a script would not notice a misspelled name.
fn no_collection(name: &str, index: u64) -> CliError {
    let text = format!("there is no collection {name} with keys, as of entry {index}");
    CliError::refused(Slug::NoKey, text).hint("`quorate data list` shows the collections")
}
