//! `quorate module search`: searches for steps that break a module, in the simulator.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_sim::{Search, SearchError, SearchReport, SimMachine};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::run::start_simulation;
use crate::error::{CliError, Exit, Result, Slug};
use crate::module_file::admission::{simulator_for, start_error};
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::terminal::output::{log_to_stderr, print_result};

pub(crate) const HELP: &str = "\
Takes random steps in the simulator: calls, sessions that begin and end, and passing time. Exit
code 1 if a step breaks an invariant, traps, or makes a hook or the upgrade fail. The output is
then a short script, which `quorate module run` replays.

Examples:
  quorate module search target/seats.wasm > bug.jsonl
  quorate module run target/seats.wasm --script bug.jsonl
  quorate module search v1.wasm --upgrade v2.wasm
  quorate module search shop.wasm --value seat=A1 --value 'claims={\"role\":\"staff\"}'";

#[derive(Debug, Args)]
pub(crate) struct ModuleSearchArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The same seed gives the same steps
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    seed: u64,
    /// Number of steps to try
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    steps: u64,
    /// Give each parameter or field NAME only the listed values; VALUE is JSON, or else a string
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_value)]
    value: Vec<NamedValue>,
    /// Never call this command or query
    #[arg(long, value_name = "FUNCTION")]
    except: Vec<String>,
    /// Deploy this module at some point of each run
    #[arg(long, value_name = "FILE")]
    upgrade: Option<PathBuf>,
    /// Start with the data of this file from `quorate snapshot save`, and upgrade it to the module
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Let upgrades go on despite the objection with this name
    #[arg(long, value_name = "NAME")]
    accept: Vec<String>,
}

#[derive(Debug, Clone)]
struct NamedValue {
    name: String,
    value: Value,
}

fn parse_value(text: &str) -> Result<NamedValue, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as seat=A1")?;
    let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
    Ok(NamedValue { name: name.to_owned(), value })
}

/// The settings of a search, from the command line or from a test in TypeScript.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct SearchSettings {
    seed: u64,
    steps: Option<u64>,
    values: BTreeMap<String, Vec<Value>>,
    except: Vec<String>,
    upgrade: Option<PathBuf>,
    /// The argument of the upgrade's migration.
    argument: String,
}

impl SearchSettings {
    pub(super) fn search(self, machine: &SimMachine) -> Result<SearchReport, SearchError> {
        let mut search = Search::on_machine(machine).seed(self.seed).except(self.except);
        if let Some(steps) = self.steps {
            search = search.steps(steps);
        }
        for (name, values) in self.values {
            search = search.values(&name, values);
        }
        if let Some(file) = self.upgrade {
            search = search.upgrade(file, self.argument.as_bytes());
        }
        search.try_run()
    }
}

/// The JSON of a [`SearchReport`].
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SearchOutput {
    seed: String,
    steps: u64,
    invariants: Vec<String>,
    /// The last error of each function that never succeeded.
    never_succeeded: BTreeMap<String, Option<String>>,
    not_tried: Vec<String>,
    /// Null if the search has found no bug, as is `script`.
    bug: Option<String>,
    script: Option<String>,
    /// The report as text.
    text: String,
}

impl From<SearchReport> for SearchOutput {
    fn from(report: SearchReport) -> Self {
        let text = report.to_string();
        let unreached = report.never_succeeded.into_iter();
        Self {
            seed: report.seed.to_string(),
            steps: report.steps,
            invariants: report.invariants,
            not_tried: report.not_tried,
            never_succeeded: unreached
                .map(|function| (function.name, function.last_error))
                .collect(),
            script: report.bug.as_ref().map(|bug| bug.script.clone()),
            bug: report.bug.map(|bug| bug.cause),
            text,
        }
    }
}

pub(crate) fn run(args: &ModuleSearchArgs, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    let code = read_module(&args.file)?;
    let machine = start_simulation(
        simulator_for(&code),
        &args.file,
        &code,
        args.snapshot.as_deref(),
        &args.accept,
    )?;
    // A script's paths are relative to its own directory, which is not known here.
    let upgrade = args.upgrade.as_deref().map(std::path::absolute).transpose();
    let upgrade = upgrade.map_err(|error| CliError::input(format!("--upgrade: {error}")))?;
    let mut settings = SearchSettings {
        seed: args.seed,
        steps: Some(args.steps),
        except: args.except.clone(),
        upgrade,
        ..SearchSettings::default()
    };
    for NamedValue { name, value } in args.value.clone() {
        settings.values.entry(name).or_default().push(value);
    }
    let failed_file = args.upgrade.as_deref().unwrap_or(&args.file);
    let output =
        SearchOutput::from(settings.search(&machine).map_err(|error| failed(failed_file, error))?);
    print_result(&output, |output| output.text.clone(), options)?;
    match output.bug {
        None => Ok(Exit::OK),
        Some(cause) => Err(CliError::refused(Slug::ScriptFailed, cause).hint(format!(
            "save the output, and replay it with `quorate module run {} --script FILE`",
            args.file.display()
        ))),
    }
}

fn failed(file: &Path, error: SearchError) -> CliError {
    match error {
        SearchError::Start(error) => start_error(file, error),
        SearchError::BrokenAtStart(_) => CliError::refused(Slug::ScriptFailed, error.to_string()),
        SearchError::NothingSucceeded(_) => {
            CliError::refused(Slug::ScriptFailed, error.to_string())
                .hint("give the search values that the module accepts, with --value NAME=VALUE")
        }
        other => CliError::input(other.to_string()),
    }
}
