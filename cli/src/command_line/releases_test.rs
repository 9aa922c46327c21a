//! Checks that the command line and the names of errors are compatible with the last release.
//!
//! The files in `tests/releases/` come from the help and the explanations that the
//! released program printed. They never change. Hidden aliases count, so a renamed flag passes only if its old name works.
//!
//! A *fact* is one line about the command line, such as `quorate call --hex takes a value`. Each fact of the release must
//! still hold.

use std::collections::BTreeSet;

use clap::{ArgAction, CommandFactory as _};
use quorate_admin_api::ErrorBody;
use quorate_tests::release::{self, withdrawn};

use super::Cli;
use crate::commands::explain;
use crate::error::{CliError, Exit, Slug};

/// Returns the facts about a whole command line, in the form of `command-line.txt`.
fn facts_of(mut cli: clap::Command) -> BTreeSet<String> {
    cli.build();
    let mut facts = BTreeSet::new();
    add_facts(&cli, "quorate", &mut facts);
    facts
}

/// Adds the facts about a command and its subcommands. `path` has the words that name the command.
fn add_facts(command: &clap::Command, path: &str, facts: &mut BTreeSet<String>) {
    facts.insert(path.to_owned());
    for argument in command.get_arguments() {
        for name in names_of(argument) {
            for detail in details_of(argument) {
                facts.insert(format!("{path} {name} {detail}"));
            }
        }
    }
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            add_facts(subcommand, &format!("{path} {name}"), facts);
        }
    }
}

/// Returns each long flag of an argument, or its position, such as `#1`.
fn names_of(argument: &clap::Arg) -> Vec<String> {
    let aliases = argument.get_all_aliases().unwrap_or_default();
    let longs = argument.get_long().into_iter().chain(aliases);
    let mut names: Vec<_> = longs.map(|long| format!("--{long}")).collect();
    if let Some(index) = argument.get_index() {
        names.push(format!("#{index}"));
    }
    names
}

/// Returns the end of each fact about an argument, such as `takes a value`.
fn details_of(argument: &clap::Arg) -> Vec<String> {
    let mut details = vec![match argument.get_action() {
        ArgAction::Set | ArgAction::Append => "takes a value".to_owned(),
        _ => "takes no value".to_owned(),
    }];
    if argument.is_global_set() {
        details.push("is global".to_owned());
    }
    let short_aliases = argument.get_all_short_aliases().unwrap_or_default();
    for short in argument.get_short().into_iter().chain(short_aliases) {
        details.push(format!("short -{short}"));
    }
    if let Some(variable) = argument.get_env() {
        details.push(format!("env {}", variable.display()));
    }
    for default in argument.get_default_values() {
        details.push(format!("default {}", default.display()));
    }
    for value in argument.get_possible_values() {
        details.extend(value.get_name_and_aliases().map(|name| format!("value {name}")));
    }
    details
}

#[test]
fn released_commands_flags_variables_defaults_and_values_exist() {
    let current = facts_of(Cli::command());
    let text = release::last_text("command-line.txt");
    let released = text.lines().filter(|fact| !withdrawn::is_usage(fact));
    let missing: Vec<_> = released.filter(|fact| !current.contains(*fact)).collect();
    assert!(missing.is_empty(), "released, and now gone: {missing:#?}");
}

/// Fails if a command has gained a required argument, or no longer accepts a form of a value.
#[test]
fn released_examples_are_accepted() {
    for line in release::last_text("examples.jsonl").lines() {
        let words: Vec<String> = serde_json::from_str(line).expect("a list of words");
        if withdrawn::is_usage(&words.join(" ")) {
            continue;
        }
        if let Err(error) = Cli::parse_line(words) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn released_errors_keep_their_names_and_exit_codes() {
    for line in release::last_text("errors.txt").lines() {
        // A line has the name of an error, and perhaps its exit code.
        let (name, exit) = line.split_once(' ').unwrap_or((line, ""));
        let page = explain::page(name).unwrap_or_else(|| panic!("the error {name} is gone"));
        assert!(exit.is_empty() || page.contains(&format!("Exit code {exit}")), "{line}");
    }
    // The numbers of the exit codes are released too.
    let exits = [
        Exit::OK,
        Exit::REFUSED,
        Exit::USAGE,
        Exit::UNREACHABLE,
        Exit::UNKNOWN,
        Exit::UNHEALTHY,
        Exit::MODULE_REJECTED,
        Exit::NEEDS_OPERATOR,
    ];
    assert_eq!(exits.map(|exit| exit.0), [0, 1, 2, 3, 4, 5, 6, 78]);
}

#[test]
fn refusal_of_something_unknown_says_that_the_node_is_too_old() {
    // Returns the name of the error that the CLI shows for this refusal of the admin API.
    let slug = |code: &str, message: &str| {
        let code = code.to_owned();
        let message = message.to_owned();
        CliError::from(ErrorBody {
            code,
            message,
            hint: None,
            leader: None,
            objections: Vec::new(),
        })
        .slug()
    };
    // An unknown path, or an unknown field in a request, means that the CLI is newer than the node.
    assert_eq!(slug("not-found", "no such path"), Slug::NodeTooOld);
    assert_eq!(slug("invalid-request", "unknown field `later`, expected `set`"), Slug::NodeTooOld);
    // These are mistakes of the user, although the second one also names something unknown.
    assert_eq!(slug("invalid-request", "name at least one limit to set"), Slug::NotApplied);
    assert_eq!(slug("view-refused", "unknown variant `sett`"), Slug::NotApplied);
}
