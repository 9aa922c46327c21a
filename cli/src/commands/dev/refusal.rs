//! Asks the developer how to go on when the leader refuses a build of `quorate dev --watch`: accept its objections, or
//! delete the data that does not fit it.

use std::pin::pin;

use quorate_operator::deployment::is_caused_by_data;
use quorate_operator::escape::one_line;

use super::args::DevArgs;
use super::watch_group::WatchGroup;
use crate::error::{CliError, Slug, report};

#[derive(PartialEq, Eq)]
pub(super) enum Decision {
    /// The build is deployed despite the objections that were shown.
    Accept,
    /// The same, without the data.
    StartEmpty,
    NotDeployed,
}

/// Reports the refusal, and asks the user if there is a terminal. `--yes` starts empty if only the data is in the way.
///
/// `file_saved` completes when a source file is saved. That withdraws the question, because the next build may fit.
/// `prefix` begins each line of output.
pub(super) async fn decide(
    error: &CliError,
    group: &WatchGroup<'_>,
    prefix: &str,
    file_saved: impl Future<Output = ()>,
) -> Decision {
    let objections = error.objections();
    let concerns_data = is_caused_by_data(error);
    if objections.is_empty() {
        report(&error.clone().hint(how_to_keep_the_data(error.slug())), group.options);
    } else {
        report(error, group.options);
    }
    let concerns_only_data = objections.iter().all(|objection| objection.kind.concerns_data());
    if group.options.yes && concerns_only_data {
        eprintln!("{prefix}deleting the data, because of --yes");
        return Decision::StartEmpty;
    }
    if !group.input.can_ask() && concerns_data {
        explain_how_to_start_empty(group.args);
        return Decision::NotDeployed;
    }

    let mut questions = Vec::new();
    if group.input.can_ask() && !objections.is_empty() && error.slug() != Slug::ModuleDataUnreadable
    {
        let mut names: Vec<&str> =
            objections.iter().map(|objection| objection.name.as_str()).collect();
        names.dedup();
        questions.push((
            format!("Accept {}, and deploy?", one_line(&names.join(", "))),
            Decision::Accept,
        ));
    }
    if concerns_data {
        questions.push(("Delete the data, and start empty?".to_owned(), Decision::StartEmpty));
    }
    let mut file_saved = pin!(file_saved);
    for (question, decision) in questions {
        let question = format!("{prefix}{question}");
        tokio::select! {
            is_yes = group.input.ask(&question) => if is_yes { return decision },
            () = &mut file_saved => return Decision::NotDeployed,
        }
    }
    eprintln!("{prefix}not deployed; waiting for a saved file");
    Decision::NotDeployed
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
