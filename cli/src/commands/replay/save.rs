//! `quorate replay save`: finds one call of the module in the log, shows it, and writes the file that replays it.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use clap::Args;
use quorate_backup::Step;
use quorate_operator::Progress as _;
use quorate_sim::replay::{Deployment, LoggedCall, LoggedEntry, ReplayError, SaveOptions};

use super::past::with_past;
use super::test_file::{FileArgs, SavedCall};
use crate::commands::backup::location::ArchiveArgs;
use crate::commands::backup::replay::{NoDiagnostics, ThisHost};
use crate::commands::backup::search::cell;
use crate::error::{CliError, Result};
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::payload::read_module_argument;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Without --from, this reads the archive of `quorate dev`, or the log of the running nodes, if that
still has its first entry. It needs the right to read all data. An entry may have several calls. If
only one of them has failed, that one is saved.

Examples:
  quorate replay save 59
  quorate replay save 59:2 --from s3://backups/orders --out tests/refund.json";

#[derive(Debug, Args)]
pub(crate) struct ReplaySaveArgs {
    /// The log entry, such as 59, or one of its operations, such as 59:2
    position: LogPosition,
    /// Choose among several calls, by the number in their list
    #[arg(long, value_name = "NUMBER")]
    call: Option<usize>,
    /// Save the rows for this module, such as a fix; repeat it for each migration
    #[arg(long, value_name = "FILE")]
    module: Vec<PathBuf>,
    /// Argument for the migrations of these modules, at most 64 KiB; @FILE reads a file
    #[arg(long, value_name = "TEXT|@FILE", requires = "module")]
    argument: Option<String>,
    /// Let the test also check this invariant after the call; can be repeated
    #[arg(long, value_name = "NAME")]
    invariant: Vec<String>,
    #[command(flatten)]
    file: FileArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LogPosition {
    index: u64,
    operation: Option<u32>,
}

impl FromStr for LogPosition {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid =
            |_| "expected an entry, such as 59, or an entry and an operation, such as 59:2";
        let (index, operation) = match text.split_once(':') {
            Some((index, operation)) => (index, Some(operation.parse().map_err(invalid)?)),
            None => (text, None),
        };
        Ok(Self { index: index.parse().map_err(invalid)?, operation })
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}", self.index)?;
        self.operation.map_or(Ok(()), |operation| write!(f, ":{operation}"))
    }
}

pub(crate) async fn run(args: &ReplaySaveArgs, options: &GlobalArgs) -> Result {
    let position = args.position;
    let modules = args.module.iter().map(|file| read_module(file)).collect::<Result<Vec<_>>>()?;
    let argument = &read_module_argument(args.argument.as_deref())?;
    let deployments: Vec<_> = modules.iter().map(|code| Deployment { code, argument }).collect();
    let file = args.file.open(position.index, options)?;
    let host = ThisHost::reporting_to(Arc::new(NoDiagnostics), options)?;
    let settings = SaveOptions {
        whole_state: args.file.whole_state,
        module: None,
        invariants: &args.invariant,
    };
    let save = |step: &Step<'_>| {
        let entry = logged_entry(step)?;
        let number = choose(entry.calls(), position, args.call)?;
        entry.save_after(number, &deployments, &settings).map_err(not_saved)
    };
    let saved = with_past(&args.archive, options, async |past| {
        past.observe_entry(&host, position.index, save).await
    });
    let replay = saved.await?.ok_or_else(|| no_call(position))?;
    host.progress.end();
    print_result(&file.write(&replay)?, SavedCall::text, options)
}

pub(super) fn logged_entry(step: &Step<'_>) -> Result<LoggedEntry> {
    LoggedEntry::new(step.before, step.result.index, step.content, step.skips).map_err(not_saved)
}

pub(super) fn not_saved(error: ReplayError) -> CliError {
    let text = format!("cannot save the call: {error}");
    if matches!(error, ReplayError::Module(_)) {
        CliError::input(text)
    } else {
        CliError::host(text)
    }
}

fn no_call(position: LogPosition) -> CliError {
    CliError::input(format!("{position} runs no command, timer or hook of the module")).hint(
        "`quorate module logs` has the entry of each failed call; each partition has its own log",
    )
}

/// Returns the index of the call that the user means. Never guesses among several.
fn choose(calls: &[LoggedCall], position: LogPosition, number: Option<usize>) -> Result<usize> {
    let is_named =
        |call: &LoggedCall| position.operation.is_none_or(|at| at == call.call.operation);
    let those = |condition: &dyn Fn(&LoggedCall) -> bool| -> Vec<usize> {
        (0..calls.len()).filter(|at| is_named(&calls[*at]) && condition(&calls[*at])).collect()
    };
    let named = those(&|_| true);
    if named.is_empty() {
        return Err(no_call(position));
    }
    let chosen = match number {
        Some(number) => number.checked_sub(1).and_then(|at| named.get(at)).copied(),
        None => {
            // A refusal is everyday business, so a trap beside it is the likely reason for this command.
            let trapped = those(&|call| call.outcome.result.is_trap());
            let failed = those(&|call| call.outcome.is_failure());
            let likely = [&trapped, &failed, &named].into_iter().find(|list| !list.is_empty());
            likely.filter(|list| list.len() == 1).map(|list| list[0])
        }
    };
    chosen.ok_or_else(|| {
        let rows = (1..).zip(&named).map(|(number, at): (usize, _)| row(number, &calls[*at]));
        let table = format_table(&["CALL", "FUNCTION", "CALLER", "ARGUMENTS", "RESULT"], rows);
        CliError::input(format!("{position} has these calls:\n{table}"))
            .hint("choose one with --call NUMBER")
    })
}

fn row(number: usize, LoggedCall { call, outcome, .. }: &LoggedCall) -> Vec<String> {
    let cells: [&str; 4] =
        [&call.function, &call.caller(), &call.arguments.to_string(), &outcome.result.to_string()];
    [number.to_string()].into_iter().chain(cells.map(cell)).collect()
}
