//! `quorate module run`: tests a module with a script, in the simulator.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_operator::escape::one_line;
use quorate_sim::script::{self, StepReport};
use quorate_sim::{Builder, Sim, SimMachine, Untyped};
use serde::Serialize;

use super::interactive;
use crate::error::{CliError, Exit, Result, Slug};
use crate::module_file::admission::{simulator_for, start_error};
use crate::module_file::read_module;
use crate::options::{Format, GlobalArgs};
use crate::terminal::input::read_text;
use crate::terminal::output::{log_to_stderr, print, print_json, print_result};

pub(crate) const HELP: &str = "\
Runs the module in a simulator with virtual time, every step twice. Exit code 1 at the first
unexpected result, 6 if a node would reject the module.

Each line of a script is one step, such as `command`, `query`, `session` or `advance`. For example:
  {\"command\":{\"payload\":{\"json\":{\"add\":5}},\"expect\":{\"json\":5}}}

Examples:
  quorate module run counter.wasm --script counter.jsonl
  quorate module run counter.wasm --script - -o json";

const SCRIPT_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(crate) struct ModuleRunArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Script with one JSON object per line; - reads standard input
    #[arg(long, value_name = "FILE", required_unless_present = "interactive")]
    script: Option<PathBuf>,
    /// Serve the simulator of the TypeScript library, on standard input and output
    #[arg(long, hide = true, conflicts_with_all = ["script", "snapshot"])]
    interactive: bool,
    /// Start with the data of this file from `quorate snapshot save`, and upgrade it to the module
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct StepOutput<'a> {
    line: usize,
    step: &'a str,
    outcome: &'a str,
    fuel: String,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ScriptOutput {
    steps: usize,
    /// The number of calls of the module.
    calls: String,
    /// The fuel of the most expensive operation.
    most_fuel: String,
    /// The hash of the data at the end.
    hash: String,
}

pub(crate) fn run(args: &ModuleRunArgs, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    // clap requires either `--script` or `--interactive`.
    let Some(script_file) = &args.script else { return interactive::run(&args.file) };
    let script = read_text(script_file, SCRIPT_BYTES_MAX)?;
    let code = read_module(&args.file)?;
    let builder = simulator_for(&code)?;
    let started = match &args.snapshot {
        None => builder.code(&code).map(Sim::into_machine),
        Some(snapshot) => upgraded_snapshot(builder, snapshot, &code),
    };
    let mut machine = started.map_err(|error| start_error(&args.file, error))?;
    // Paths in the script are relative to this directory. For standard input (`-`), it is the current one.
    let directory = script_file.parent().unwrap_or_else(|| Path::new(""));
    // The closure cannot return an error, so it stores the first one here.
    let mut printed = Ok(());
    let report = script::run(&mut machine, &script, directory, &mut |step| {
        if printed.is_ok() {
            printed = print_step(step, options.output);
        }
    });
    printed?;
    let report = report
        .map_err(|error| CliError::new(Exit::REFUSED, Slug::ScriptFailed, error.to_string()))?;
    let hash = machine.hash().map_err(|problem| CliError::host(problem.to_string()))?;
    let output = ScriptOutput {
        steps: report.steps,
        calls: report.calls.to_string(),
        most_fuel: machine.fuel().most.to_string(),
        hash: hex::encode(hash),
    };
    let text = |ScriptOutput { steps, calls, most_fuel, .. }: &ScriptOutput| {
        format!("ok: {steps} steps, {calls} calls, at most {most_fuel} fuel in an operation")
    };
    print_result(&output, text, options)
}

/// Starts a simulation with the data and the module of a snapshot, and upgrades it to the module `code`.
fn upgraded_snapshot(
    builder: Builder,
    snapshot: &Path,
    code: &[u8],
) -> Result<SimMachine, quorate_sim::StartError> {
    let mut machine = builder.from_snapshot::<Untyped>(snapshot)?.into_machine();
    let migration_argument = &[];
    machine.upgrade(code, migration_argument)?;
    print_upgrade_warnings(&machine);
    Ok(machine)
}

pub(super) fn print_upgrade_warnings(machine: &SimMachine) {
    for warning in machine.upgrade_warnings() {
        eprintln!("warning: {}", one_line(warning));
    }
}

fn print_step(step: &StepReport, format: Format) -> Result<()> {
    match format {
        // A step without a result gets no line of text.
        Format::Text if step.outcome.is_empty() => Ok(()),
        Format::Text => print(&format!("{:>4} {:11} {}", step.line, step.step, step.outcome)),
        Format::Json => print_json(&StepOutput {
            line: step.line,
            step: step.step,
            outcome: &step.outcome,
            fuel: step.fuel.to_string(),
        }),
    }
}
