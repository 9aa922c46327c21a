//! `quorate module run`: tests a module with a script, in the simulator.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use quorate_engine::Profile;
use quorate_operator::escape::one_line;
use quorate_sim::script::{self, StepReport};
use quorate_sim::{Builder, ColdCall, SimMachine, Untyped};
use serde::Serialize;

use super::flame_graph::{self, FunctionFuel};
use super::interactive;
use crate::error::{CliError, Result, Slug};
use crate::library::quickjs_version;
use crate::module_file::admission::{AS_ON_A_NODE, engine, simulator_for, start_error};
use crate::module_file::read_module;
use crate::options::{Format, GlobalArgs};
use crate::own_file::check_replaceable;
use crate::terminal::input::read_text;
use crate::terminal::output::{log_to_stderr, print, print_json, print_result};

pub(crate) const HELP: &str = "\
Runs the module in a simulator with virtual time, every step twice. Exit code 1 at the first
unexpected result, 6 if a node would reject the module.

Each line of a script is one step, such as `command`, `query`, `session` or `advance`. For example:
  {\"command\":{\"payload\":{\"json\":{\"add\":5}},\"expect\":{\"json\":5}}}

The output has the line, the kind, the fuel and the result of each step.

Examples:
  quorate module run counter.wasm --script counter.jsonl
  quorate module run counter.wasm --script counter.jsonl --profile fuel.svg
  quorate module run counter.wasm --script - -o json";

pub(super) const SCRIPT_BYTES_MAX: u64 = 256 << 20;
const COSTLIEST_FUNCTIONS: usize = 15;

#[derive(Debug, Args)]
pub(crate) struct ModuleRunArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Script with one JSON object per line; - reads standard input
    #[arg(long, value_name = "FILE", required_unless_present = "interactive")]
    script: Option<PathBuf>,
    /// Serve the simulator of the TypeScript library, on standard input and output
    #[arg(long, hide = true, conflicts_with_all = ["script", "snapshot", "profile"])]
    interactive: bool,
    /// Start with the data of this file from `quorate snapshot save`, and upgrade it to the module
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Let upgrades go on despite the objection with this name
    #[arg(long, value_name = "NAME")]
    accept: Vec<String>,
    /// Write a flame graph of the script's fuel to this SVG file, and list the costliest functions
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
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
    /// Only with `--profile`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    costliest_functions: Vec<FunctionOutput>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct FunctionOutput {
    name: String,
    own_fuel: String,
    /// Includes the functions that it has called.
    fuel: String,
}

/// A script, and the module that it tests.
struct ScriptRun<'a> {
    args: &'a ModuleRunArgs,
    code: Vec<u8>,
    script: String,
    /// Paths in the script are relative to this directory. For standard input (`-`), it is the current one.
    directory: &'a Path,
}

pub(crate) fn run(args: &ModuleRunArgs, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    // clap requires either `--script` or `--interactive`.
    let Some(script_file) = &args.script else { return interactive::run(&args.file) };
    let run = ScriptRun {
        args,
        script: read_text(script_file, SCRIPT_BYTES_MAX)?,
        code: read_module(&args.file)?,
        directory: script_file.parent().unwrap_or_else(|| Path::new("")),
    };
    if args.profile.is_some() && quickjs_version(&run.code).is_some() {
        let text = "a profile cannot show the functions of a module in TypeScript, only those of its interpreter";
        return Err(CliError::input(text).hint("without --profile, each step shows its fuel"));
    }
    if let Some(file) = &args.profile {
        check_replaceable(file, "a flame graph", flame_graph::is_flame_graph)?;
    }
    let mut machine = run.start(simulator_for(&run.code))?;
    // The closure cannot return an error, so it stores the first one here.
    let mut printed = Ok(());
    let report = script::run(&mut machine, &run.script, run.directory, &mut |step| {
        if printed.is_ok() {
            printed = print_step(step, options.output);
        }
    });
    printed?;
    warn_of_cold_call(&machine);
    // A script that fails has a profile too, which shows where a step has run out of fuel.
    let costliest = args.profile.as_deref().map(|file| run.profile(file)).transpose()?;
    let report =
        report.map_err(|error| CliError::refused(Slug::ScriptFailed, error.to_string()))?;
    let hash = machine.hash().map_err(|problem| CliError::host(problem.to_string()))?;
    let output = ScriptOutput {
        steps: report.steps,
        calls: report.calls.to_string(),
        most_fuel: machine.fuel().most.to_string(),
        hash: hex::encode(hash),
        costliest_functions: costliest.unwrap_or_default(),
    };
    print_result(&output, ScriptOutput::text, options)
}

impl ScriptRun<'_> {
    fn start(&self, builder: Builder) -> Result<SimMachine> {
        start_simulation(
            builder,
            &self.args.file,
            &self.code,
            self.args.snapshot.as_deref(),
            &self.args.accept,
        )
    }

    /// Runs the script again, with each step once. Writes the flame graph, and returns the costliest functions.
    fn profile(&self, file: &Path) -> Result<Vec<FunctionOutput>> {
        let profile = Profile::default();
        let engine = engine()?.with_profile(profile.clone());
        let engine = engine.map_err(|fault| CliError::host(fault.message))?;
        let builder = simulator_for(&self.code).engine(Arc::new(engine));
        let mut machine = self.start(builder.checks(AS_ON_A_NODE).invariants(false))?;
        // The installation is not a step of the script.
        profile.take();
        // The first run has reported any failure.
        let _ = script::run(&mut machine, &self.script, self.directory, &mut |_| {});
        let root = profile.take();
        fs::write(file, flame_graph::draw(&root))
            .map_err(|error| CliError::host(format!("cannot write {}: {error}", file.display())))?;
        let functions = flame_graph::costliest_functions(&root, COSTLIEST_FUNCTIONS).into_iter();
        let output = |FunctionFuel { name, own, total }| FunctionOutput {
            name,
            own_fuel: own.to_string(),
            fuel: total.to_string(),
        };
        Ok(functions.map(output).collect())
    }
}

impl ScriptOutput {
    fn text(&self) -> String {
        let Self { steps, calls, most_fuel, costliest_functions, .. } = self;
        let mut text = String::new();
        if !costliest_functions.is_empty() {
            text += &format!("\n{:>12} {:>12}  function\n", "own fuel", "with calls");
            for FunctionOutput { name, own_fuel, fuel } in costliest_functions {
                text += &format!("{own_fuel:>12} {fuel:>12}  {name}\n");
            }
            text += "\n";
        }
        text + &format!(
            "ok: {steps} steps, {calls} calls, at most {most_fuel} fuel in an operation"
        )
    }
}

fn warn_of_cold_call(machine: &SimMachine) {
    if let Some(ColdCall { fuel, fuel_when_repeated, .. }) = machine.costliest_cold_call() {
        eprintln!(
            "warning: a call has needed {fuel} fuel, but only {fuel_when_repeated} when it was repeated\n  \
             It builds a static or fills a cache, and a node does that again for each call.\n  \
             hint: in Rust, `quorate_guest::constants!` does such work at build time; --profile shows it"
        );
    }
}

/// Starts a simulation of the module `code` from `file`, with empty data or with that of a snapshot.
pub(super) fn start_simulation(
    builder: Builder,
    file: &Path,
    code: &[u8],
    snapshot: Option<&Path>,
    accepted: &[String],
) -> Result<SimMachine> {
    let started = match snapshot {
        None => builder.code(code),
        Some(snapshot) => builder.from_snapshot::<Untyped>(snapshot),
    };
    let mut machine = started.map_err(|error| start_error(file, error))?.into_machine();
    accepted.iter().for_each(|name| machine.accept_change(name));
    if snapshot.is_some() {
        let migration_argument = &[];
        machine.upgrade(code, migration_argument).map_err(|error| start_error(file, error))?;
        print_upgrade_warnings(&machine);
    }
    Ok(machine)
}

pub(super) fn print_upgrade_warnings(machine: &SimMachine) {
    for warning in machine.upgrade_warnings() {
        eprintln!("warning: {}", one_line(warning));
    }
}

fn print_step(step: &StepReport, format: Format) -> Result<()> {
    match format {
        // A step that has neither a result nor called the module gets no line of text.
        Format::Text if step.outcome.is_empty() && step.fuel == 0 => Ok(()),
        Format::Text => {
            let StepReport { line, step, outcome, fuel } = step;
            print(format!("{line:>4} {step:11} {fuel:>10} fuel  {outcome}").trim_end())
        }
        Format::Json => print_json(&StepOutput {
            line: step.line,
            step: step.step,
            outcome: &step.outcome,
            fuel: step.fuel.to_string(),
        }),
    }
}
