//! `quorate replay run`: runs a saved call in a compiled module, and shows its outcome beside the recorded one.

use std::path::PathBuf;

use clap::Args;
use quorate_operator::escape::{escape_controls, one_line};
use quorate_sim::replay::{Call, Outcome, Replay, ReplayError};
use serde::Serialize;

use crate::error::{CliError, Exit, Result, Slug};
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Runs the call once, with the time, the random numbers, the caller and the limits that it had in the
cluster. No cluster is needed. Exit code 1 if the call still fails, or breaks an invariant.

Examples:
  quorate replay run replay-59.json --module target/shop.wasm";

#[derive(Debug, Args)]
pub(crate) struct ReplayRunArgs {
    /// A file of `quorate replay save` or `quorate replay bisect`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Compiled module, such as one with a fix
    #[arg(long, value_name = "FILE")]
    module: PathBuf,
}

#[derive(Debug, Serialize)]
struct RunOutput<'a> {
    call: &'a Call,
    recorded: &'a Outcome,
    replayed: Outcome,
    /// Null if a test of this call passes.
    failure: Option<String>,
}

impl RunOutput<'_> {
    fn text(&self, args: &ReplayRunArgs) -> String {
        let Self { call, recorded, replayed, .. } = self;
        let module = args.module.display();
        let recorded = recorded.with_key_types_of(replayed);
        let comparison = if *replayed == recorded {
            format!("with {module}: the same")
        } else {
            format!("with {module}:\n{replayed}")
        };
        escape_controls(&format!("{call}\n\nin the cluster:\n{recorded}\n\n{comparison}"))
    }
}

pub(crate) fn run(args: &ReplayRunArgs, options: &GlobalArgs) -> Result {
    let replay = Replay::open(&args.file).map_err(not_replayed)?;
    let replayed = replay.run_wasm(&read_module(&args.module)?).map_err(not_replayed)?;
    let failure = replay.failure(&replayed);
    let output = RunOutput { call: replay.call(), recorded: replay.recorded(), replayed, failure };
    print_result(&output, |output| output.text(args), options)?;
    match output.failure {
        None => Ok(Exit::OK),
        Some(failure) => Err(CliError::refused(Slug::ScriptFailed, one_line(&failure))),
    }
}

fn not_replayed(error: ReplayError) -> CliError {
    match error {
        ReplayError::Fault(fault) => CliError::host(fault.message),
        other => CliError::input(other.to_string()),
    }
}
