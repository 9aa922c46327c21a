//! `quorate completion`: prints a script for shell completion.
//!
//! The script runs this program for each completion, with the words of the line after `--`. So the
//! program can also ask the cluster for the commands of its module.

use std::ffi::OsStr;
use std::time::Duration;

use clap::{Args, CommandFactory as _};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::env::Shells;
use clap_complete::{CompleteEnv, Shell};
use quorate_operator::CallKind;
use tokio::time::Instant;

use crate::command_line::{Cli, Command};
use crate::error::{Exit, Result};
use crate::online::block_on;
use crate::options::GlobalArgs;
use crate::payload::by_name::next_words;
use crate::terminal::output::print;

pub(crate) const HELP: &str = "\
The shell also completes the commands and queries of the module, if the cluster runs. The Debian
package installs the scripts for bash, zsh and fish.

Examples:
  source <(quorate completion bash)";

const PROGRAM: &str = "quorate";
/// Replaces the script of clap_complete for zsh, which has two faults. It adds a space after `key=`, and it does
/// nothing at its first use if zsh has loaded it from a directory.
const ZSH_SCRIPT: &str = include_str!("completion.zsh");
/// Environment variable that the script sets to the name of the shell.
const VARIABLE: &str = "QUORATE_COMPLETE";
/// Time in which the cluster must answer. The user waits for it.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(800);

#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Shell that runs the script
    shell: clap_complete::Shell,
}

pub(crate) fn run(args: &CompletionArgs) -> Result {
    if args.shell == Shell::Zsh {
        print(ZSH_SCRIPT)?;
        return Ok(Exit::OK);
    }
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell.to_string()).expect("clap_complete knows its shells");
    let mut script = Vec::new();
    // `PROGRAM` has three roles: the name of the script, the command to complete, and the command that completes it.
    shell
        .write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script)
        .expect("a vector takes all bytes");
    print(&String::from_utf8_lossy(&script))?;
    Ok(Exit::OK)
}

/// Prints the next words and exits, if the script has started this process.
pub(crate) fn answer_shell() {
    let cli = || {
        let mut cli = Cli::command();
        for name in ["call", "query", "follow", "stream"] {
            let complete = |words: clap::Arg| words.add(ArgValueCompleter::new(words_of_module));
            cli = cli.mut_subcommand(name, |command| command.mut_arg("arguments", complete));
        }
        cli.build();
        hide_options(cli)
    };
    CompleteEnv::with_factory(cli).var(VARIABLE).complete();
}

/// Hides the options of all commands. The shell then offers them only if nothing else is possible.
fn hide_options(command: clap::Command) -> clap::Command {
    command.mut_args(|argument| argument.hide(true)).mut_subcommands(hide_options)
}

/// Returns the next words of `quorate call`, `query`, `follow` or `stream`, which depend on the module. Returns
/// nothing if the cluster does not answer.
fn words_of_module(current: &OsStr) -> Vec<CompletionCandidate> {
    let line = std::env::args_os().skip_while(|word| word != "--").skip(1);
    let line = line.map(|word| word.to_string_lossy().into_owned());
    let words = current.to_str().and_then(|current| ask_cluster(line, current));
    let mut words = words.unwrap_or_default();
    if words.is_empty() && current.is_empty() {
        // Without any candidate, the shell would offer the options.
        words.push(CompletionCandidate::new(""));
    }
    words
}

/// Parses the unfinished command `line`, gets the schema from the cluster that it names, and returns the candidates
/// for the word `current`.
fn ask_cluster(
    line: impl Iterator<Item = String>,
    current: &str,
) -> Option<Vec<CompletionCandidate>> {
    let Cli { command, options } = Cli::parse_line(join_split_words(line)).ok()?;
    let (kind, payload) = match &command {
        Command::Call(args) => (CallKind::Command, &args.call.payload),
        Command::Stream(args) => (CallKind::Command, &args.payload),
        Command::Query(args) => (CallKind::Query, &args.call.payload),
        Command::Follow(args) => (CallKind::Query, &args.call.payload),
        _ => return None,
    };
    let options = GlobalArgs { timeout: ANSWER_TIME_MAX, ..options };
    let deadline = Instant::now() + ANSWER_TIME_MAX;
    let schema = block_on(async { options.partitions().await?.schema(deadline).await }).ok()?;
    let mut candidates = Vec::new();
    for next in next_words(&schema, kind, &payload.arguments, current) {
        let help = next.description.map(|description| description.to_owned().into());
        candidates.push(CompletionCandidate::new(next.word).help(help));
    }
    Some(candidates)
}

/// Joins the words that bash has split before and after `=` and `:`. So `key`, `=`, `a` becomes `key=a` again.
fn join_split_words(line: impl Iterator<Item = String>) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut follows_separator = false;
    for part in line {
        let is_separator = !part.is_empty() && part.chars().all(|char| matches!(char, '=' | ':'));
        let continues = is_separator || (follows_separator && !part.is_empty());
        match words.last_mut() {
            Some(word) if continues => word.push_str(&part),
            _ => words.push(part),
        }
        follows_separator = is_separator;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_bash_has_split_are_joined() {
        for (parts, words) in [
            ("call set key = a v", "call set key=a v"),
            (
                "--endpoints tcp : //127.0.0.1 : 7400 call ",
                "--endpoints tcp://127.0.0.1:7400 call ",
            ),
            ("call set key = ", "call set key= "),
            ("call set key=a value=", "call set key=a value="),
        ] {
            let joined = join_split_words(parts.split(' ').map(str::to_owned));
            assert_eq!(joined.join(" "), words);
        }
    }
}
