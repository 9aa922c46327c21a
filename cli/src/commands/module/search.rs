//! `quorate module search`: searches for steps that break a module, in the simulator.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use quorate_operator::Progress as _;
use quorate_sim::{Search, SearchError, SearchReport, SimMachine, script};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::run::{SCRIPT_BYTES_MAX, start_simulation};
use crate::error::{CliError, Exit, Result, Slug};
use crate::module_file::admission::{simulator_for, start_error};
use crate::module_file::read_module;
use crate::online::block_on;
use crate::options::{GlobalArgs, parse_timeout};
use crate::terminal::input::read_text;
use crate::terminal::output::{log_to_stderr, print_result};
use crate::terminal::progress::ProgressBar;
use crate::terminal::signals::Signals;

/// The longest time of a search without `--steps` and `--time`.
const DEFAULT_TIME: Duration = Duration::from_secs(30);

pub(crate) const HELP: &str = "\
Takes steps in the simulator: calls, sessions that begin and end, and passing time. It keeps and
varies the steps that reach new code. By default, it ends after 30 s, or once it finds nothing new.
Exit code 1 if a step breaks an invariant or a rule, traps, or makes a hook or the upgrade fail. The
output is then a short script, which `quorate module run` replays. Otherwise it lists what the
search has not reached, also after Ctrl-C.

Examples:
  quorate module search target/seats.wasm > bug.jsonl
  quorate module run target/seats.wasm --script bug.jsonl
  quorate module search target/seats.wasm --time 5m --script setup.jsonl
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
    /// Try this many steps
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    steps: Option<u64>,
    /// Search for this long, such as 60s
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    time: Option<Duration>,
    /// Give each parameter or field NAME only the listed values; VALUE is JSON, or else a string
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_value)]
    value: Vec<NamedValue>,
    /// Never call this command or query
    #[arg(long, value_name = "FUNCTION")]
    except: Vec<String>,
    /// Deploy this module at some point of the runs
    #[arg(long, value_name = "FILE")]
    upgrade: Option<PathBuf>,
    /// Start with the data of this file from `quorate snapshot save`, and upgrade it to the module
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Run this script first, and start with its data and sessions
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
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
    #[serde(rename = "seconds", deserialize_with = "seconds")]
    time: Option<Duration>,
    values: BTreeMap<String, Vec<Value>>,
    except: Vec<String>,
    upgrade: Option<PathBuf>,
    /// The argument of the upgrade's migration.
    argument: String,
}

fn seconds<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let time = Option::<f64>::deserialize(from)?.map(Duration::try_from_secs_f64).transpose();
    time.map_err(|_| serde::de::Error::custom("`seconds` must be a positive number"))
}

impl SearchSettings {
    pub(super) fn search(self, machine: &SimMachine) -> Result<SearchReport, SearchError> {
        self.prepare(machine).try_run()
    }

    fn prepare(self, machine: &SimMachine) -> Search {
        let mut search = Search::on_machine(machine).seed(self.seed).except(self.except);
        if let Some(steps) = self.steps {
            search = search.steps(steps);
        }
        if let Some(time) = self.time {
            search = search.time(time);
        }
        for (name, values) in self.values {
            search = search.values(&name, values);
        }
        if let Some(file) = self.upgrade {
            search = search.upgrade(file, self.argument.as_bytes());
        }
        search
    }
}

/// The JSON of a [`SearchReport`].
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SearchOutput {
    seed: String,
    steps: u64,
    last_discovery: u64,
    invariants: Vec<String>,
    rules: Vec<String>,
    /// The last error of each function that never succeeded.
    never_succeeded: BTreeMap<String, Option<String>>,
    not_tried: Vec<String>,
    never_ran: Vec<String>,
    errors_never_returned: Vec<String>,
    variants_never_stored: Vec<String>,
    unreached_code: Vec<String>,
    has_coverage: bool,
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
            last_discovery: report.last_discovery,
            invariants: report.invariants,
            rules: report.rules,
            not_tried: report.not_tried,
            never_ran: report.never_ran,
            errors_never_returned: report.errors_never_returned,
            variants_never_stored: report.variants_never_stored,
            unreached_code: report.unreached_code,
            has_coverage: report.has_coverage,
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
    let mut machine = start_simulation(
        simulator_for(&code),
        &args.file,
        &code,
        args.snapshot.as_deref(),
        &args.accept,
    )?;
    let opening = set_up(&mut machine, args)?;
    let mut settings = SearchSettings {
        seed: args.seed,
        steps: args.steps,
        time: args.time,
        except: args.except.clone(),
        upgrade: args.upgrade.as_deref().map(absolute).transpose()?,
        ..SearchSettings::default()
    };
    for NamedValue { name, value } in args.value.clone() {
        settings.values.entry(name).or_default().push(value);
    }
    let failed_file = args.upgrade.as_deref().unwrap_or(&args.file);
    let mut search = settings.prepare(&machine);
    if args.steps.is_none() && args.time.is_none() {
        search = search.time(DEFAULT_TIME).until_nothing_is_new();
    }
    let bar = Arc::new(ProgressBar::new(options));
    let ending = block_on(until_signal(with_progress(search, &bar)));
    bar.end();
    let (mut report, exit) = match ending? {
        Ending::Finished(result) => (result.map_err(|error| failed(failed_file, error))?, Exit::OK),
        Ending::Stopped(exit, Some(report)) => (report, exit),
        Ending::Stopped(exit, None) => return Ok(exit),
    };
    if let Some(bug) = &mut report.bug {
        bug.script.insert_str(0, &opening);
    }
    let output = SearchOutput::from(report);
    print_result(&output, |output| output.text.clone(), options)?;
    match output.bug {
        None => Ok(exit),
        Some(cause) => Err(CliError::refused(Slug::ScriptFailed, cause).hint(format!(
            "save the output, and replay it with `quorate module run {} --script FILE`",
            args.file.display()
        ))),
    }
}

/// Runs the script of `--script`. Returns the steps that lead a saved script to the start of the search.
fn set_up(machine: &mut SimMachine, args: &ModuleSearchArgs) -> Result<String> {
    let mut opening = String::new();
    if let Some(snapshot) = &args.snapshot {
        let mut fields = json!({ "file": absolute(snapshot)?.to_string_lossy() });
        if !args.accept.is_empty() {
            fields["accept"] = json!(args.accept);
        }
        opening = format!("{}\n", json!({ "snapshot": fields }));
    }
    if let Some(file) = &args.script {
        let text = read_text(file, SCRIPT_BYTES_MAX)?;
        let directory = file.parent().unwrap_or_else(|| Path::new(""));
        script::run(machine, &text, directory, &mut |_| {}).map_err(|error| {
            CliError::refused(Slug::ScriptFailed, format!("{}: {error}", file.display()))
        })?;
        opening += &format!("{}\n", quorate_protocol::text::normalize(&text).trim_end());
    }
    Ok(opening)
}

/// A script's paths are relative to its own directory, which is not known here.
fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path)
        .map_err(|error| CliError::input(format!("{}: {error}", path.display())))
}

/// Without a terminal, the search prints a line now and then.
fn with_progress(search: Search, bar: &Arc<ProgressBar>) -> Search {
    if !bar.is_shown() {
        return search;
    }
    bar.begin(0, "compiling the module with counters");
    let bar = Arc::clone(bar);
    search.progress(move |progress| bar.set_message(progress.to_string()))
}

enum Ending {
    Finished(Result<SearchReport, SearchError>),
    /// A signal has stopped the search. There is no report if it has tested nothing yet.
    Stopped(Exit, Option<SearchReport>),
}

/// After a signal, waits for the report, which may take the rest of a compilation or of shrinking. A second signal does not wait.
async fn until_signal(search: Search) -> Result<Ending> {
    let mut signals = Signals::new()?;
    let is_stopped = Arc::new(AtomicBool::new(false));
    let search = search.stop_on(Arc::clone(&is_stopped));
    let running = tokio::task::spawn_blocking(|| search.try_run());
    let mut result = std::pin::pin!(async {
        running.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    });
    let exit = tokio::select! {
        result = &mut result => return Ok(Ending::Finished(result)),
        exit = signals.next() => exit,
    };
    is_stopped.store(true, Ordering::Relaxed);
    tokio::select! {
        result = result => Ok(Ending::Stopped(exit, result.ok())),
        _ = signals.next() => Ok(Ending::Stopped(exit, None)),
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
