//! Offers to delete the data when a build of `quorate dev --watch` does not fit it.
//!
//! The data does not fit if the new module would lose it, or cannot read or migrate it.

use super::args::DevArgs;
use super::watch_group::WatchGroup;
use crate::error::{CliError, Slug, report};

/// The decision about the data.
pub(super) enum Decision {
    StartEmpty,
    /// The build is not deployed.
    KeepData,
}

/// Reports why the data does not fit, and asks the user, unless `--yes` was given or there is no terminal.
///
/// `file_saved` completes when a source file is saved. That withdraws the question, because the next build may fit.
/// `prefix` begins each line of output.
pub(super) async fn decide(
    error: CliError,
    group: &WatchGroup<'_>,
    prefix: &str,
    file_saved: impl Future<Output = ()>,
) -> Decision {
    let hint = how_to_keep_the_data(error.slug());
    report(&error.hint(hint), group.options);
    if group.options.yes {
        eprintln!("{prefix}deleting the data, because of --yes");
        return Decision::StartEmpty;
    }
    if !group.input.can_ask() {
        explain_how_to_start_empty(group.args);
        return Decision::KeepData;
    }
    let question = format!("{prefix}Delete the data, and start empty?");
    let is_yes = tokio::select! {
        is_yes = group.input.ask(&question) => is_yes,
        () = file_saved => return Decision::KeepData,
    };
    if is_yes {
        return Decision::StartEmpty;
    }
    eprintln!("not deployed; waiting for a saved file");
    Decision::KeepData
}

fn how_to_keep_the_data(slug: Slug) -> &'static str {
    match slug {
        Slug::ModuleMigrationFailed => {
            "to keep the data, correct the migration or the index, or first correct the rows with a\n\
             command of the running module; see \"Change the data\" in the manual"
        }
        Slug::ModuleStateVersion => {
            "to keep the data, add a row upgrade or a migration from the running state version; see\n\
             \"Change the data\" in the manual"
        }
        Slug::ModuleLosesData => {
            "to keep the data, change the code as above; see \"Change the data\" in the manual"
        }
        _ => {
            "the data does not fit the new code. To keep the data, change the code, or increase the\n\
             state version and write a row upgrade or a migration; see \"Change the data\" in the manual"
        }
    }
}

fn explain_how_to_start_empty(args: &DevArgs) {
    let next_steps = match &args.data_dir {
        Some(data) => format!("delete {} and run it again", data.display()),
        None => "and run it again".to_owned(),
    };
    eprintln!(
        "not deployed. To start empty, stop this command, {next_steps}; with --yes, it starts empty by itself"
    );
}
