//! Searches for a sequence of steps that breaks a module.
//!
//! A search consists of *runs*. Each takes some dozen steps on a copy of the simulation, mostly from a state in which an
//! earlier run has reached something new.
//!
//! | file | job |
//! |---|---|
//! | `explorer.rs` | begins the runs, and `tactics.rs` leads them |
//! | `chooser.rs` | chooses the next step, and `values.rs` the arguments of a call |
//! | `interface.rs`, `layout.rs` | read the module's functions, and its collections |
//! | `memory.rs`, `knowledge.rs` | keep the values of a run, and the choices that have worked in all runs |
//! | `needs.rs` | learns the rows and senders that each command needs |
//! | `run.rs` | takes a step, and recognises a bug. `probe.rs` shows it the module's calls |
//! | `instrument.rs`, `coverage.rs` | add counters to a compiled module, and read them |
//! | `signals.rs` | describes a step by what it writes, with or without counters |
//! | `corpus.rs` | keeps the runs that have reached something new |
//! | `tally.rs` | notes what has run, for `report.rs` |
//! | `shrink.rs` | removes and simplifies the steps that have led to a bug, and `step.rs` writes them as a script |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
#[cfg(feature = "wasm")]
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_guest::native::ExportedModule;
use serde::Serialize;
use serde_json::Value;

use crate::builder;
use crate::failure::{Problem, StartError};
use crate::machine::SimMachine;
use crate::sim::Sim;

mod chooser;
mod corpus;
#[cfg_attr(not(feature = "wasm"), path = "search/no_coverage.rs")]
mod coverage;
mod explorer;
mod hash;
#[cfg(feature = "wasm")]
mod instrument;
mod interface;
mod knowledge;
mod layout;
mod memory;
mod needs;
#[cfg(feature = "wasm")]
mod plumbing;
mod probe;
mod report;
mod run;
mod shrink;
mod signals;
mod step;
mod tactics;
mod tally;
mod values;
#[cfg(feature = "wasm")]
mod wasm_parts;

use coverage::Coverage;
use explorer::Explorer;
use interface::Interface;
use knowledge::{CAPABILITY, CLAIMS, Knowledge};
use layout::Layout;
use probe::Probe;
pub use report::{Bug, SearchError, SearchProgress, SearchReport, UnreachedFunction};
use run::{Setup, Upgrade};
use tally::Tally;

const DEFAULT_STEPS: u64 = 10_000;
/// See [`Search::until_nothing_is_new`].
const STALE_STEPS_MIN: u64 = 20_000;
/// By default, a search prints its progress after this many seconds, and then as often.
const PRINT_SECONDS: u64 = 10;

/// A search for steps that break an invariant or a rule, make the module trap, or make a hook fail.
///
/// The search draws calls from the module's schema. Their arguments are values that it has sent, received or found in
/// the data, examples that the doc comments have in backticks, and simple or extreme values. It also begins and ends
/// sessions, and lets time pass. It continues from the steps that have reached something new, and shrinks a failure to a
/// short script, which `quorate module run` replays.
///
/// With `Sim::wasm`, the search sees which code each step runs, and finds the numbers at which comparisons turn. With
/// native code, it sees only what calls write, return and log.
///
/// ```
/// use quorate_guest::prelude::*;
/// use quorate_sim::{Search, Sim};
///
/// const HOLDER: Item<SessionId> = Item::new("holder");
///
/// struct Lock;
///
/// #[module(name = "lock", collections(HOLDER))]
/// impl Lock {
///     #[command]
///     fn acquire(cx: &mut Context<Self>) -> Result<()> {
///         let session = cx.require_session()?;
///         HOLDER.set(cx, &session)
///     }
///
///     #[invariant]
///     fn holder_is_alive(cx: &ReadContext) -> Result<()> {
///         assert!(HOLDER.get(cx)?.is_none_or(|holder| cx.has_session(holder)));
///         Ok(())
///     }
/// }
///
/// // Nothing releases the lock when its session ends. `run` would panic with this report.
/// let report = Search::new(&Sim::native::<Lock>()).try_run()?;
/// assert_eq!(report.bug.unwrap().script.lines().count(), 3);
/// # Ok::<(), quorate_sim::SearchError>(())
/// ```
#[derive(Debug)]
#[must_use = "a search does nothing until it runs"]
pub struct Search {
    start: SimMachine,
    seed: u64,
    budget: Budget,
    hints: BTreeMap<String, Vec<Value>>,
    excluded: BTreeSet<String>,
    upgrade: Option<Upgrade>,
    /// The first mistake in these settings.
    mistake: Option<SearchError>,
}

/// The limits of a search, and the receiver of its progress.
#[derive(Debug, Default)]
struct Budget {
    steps: Option<u64>,
    time: Option<Duration>,
    ends_when_stale: bool,
    is_stopped: Arc<AtomicBool>,
    progress: ProgressCallback,
}

impl Budget {
    fn has_steps(&self, taken: u64, last_discovery: u64) -> bool {
        let has_other_limit = self.time.is_some() || self.ends_when_stale;
        let steps_max =
            self.steps.unwrap_or(if has_other_limit { u64::MAX } else { DEFAULT_STEPS });
        let is_stale = taken - last_discovery >= last_discovery.max(STALE_STEPS_MIN);
        taken < steps_max && !(self.ends_when_stale && is_stale)
    }

    fn has_time(&self, started: Instant) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
            && self.time.is_none_or(|time| started.elapsed() < time)
    }
}

struct ProgressCallback(Box<dyn FnMut(&SearchProgress) + Send + Sync>);

impl fmt::Debug for ProgressCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProgressCallback")
    }
}

impl Default for ProgressCallback {
    fn default() -> Self {
        let mut due_seconds = PRINT_SECONDS;
        Self(Box::new(move |progress| {
            if progress.elapsed.as_secs() >= due_seconds {
                due_seconds = progress.elapsed.as_secs() + PRINT_SECONDS;
                eprintln!("search: {progress}");
            }
        }))
    }
}

impl Search {
    /// Prepares a search that begins with the data, the time and the limits that `sim` has now. `sim` stays as it is.
    ///
    /// The script of a bug has only the steps of the search. If the test has taken steps before, the script needs them too.
    pub fn new<M>(sim: &Sim<M>) -> Self {
        Self::on_machine(&sim.machine)
    }

    /// As [`Search::new`].
    pub fn on_machine(machine: &SimMachine) -> Self {
        Self {
            start: machine.copy_for_search(),
            seed: 0,
            budget: Budget::default(),
            hints: BTreeMap::new(),
            excluded: BTreeSet::new(),
            upgrade: None,
            mistake: None,
        }
    }

    /// Sets the seed, by default 0. Searches with the same seed and module take the same steps.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the number of steps to try, by default 10,000. With any other limit, there is no default.
    pub fn steps(mut self, steps: u64) -> Self {
        self.budget.steps = Some(steps);
        self
    }

    /// Ends the search after this time. Compiling the module and shrinking a bug come on top.
    ///
    /// The time decides only how many steps the search takes. [`Search::steps`] with the number in the report repeats them.
    pub fn time(mut self, time: Duration) -> Self {
        self.budget.time = Some(time);
        self
    }

    /// Ends the search once the second half of its steps, and at least 20,000, have reached nothing new.
    pub fn until_nothing_is_new(mut self) -> Self {
        self.budget.ends_when_stale = true;
        self
    }

    /// Ends the search with its report once another thread sets `flag`.
    pub fn stop_on(mut self, flag: Arc<AtomicBool>) -> Self {
        self.budget.is_stopped = flag;
        self
    }

    /// Calls `report` about once a second. By default, the search prints a line to standard error every ten seconds.
    pub fn progress(mut self, report: impl FnMut(&SearchProgress) + Send + Sync + 'static) -> Self {
        self.budget.progress = ProgressCallback(Box::new(report));
        self
    }

    /// Gives each parameter or field with this name only these values.
    ///
    /// The name `capability` also offers values such as `"resize=v1"` to sessions, and `claims` offers objects such as
    /// `{"role":"staff"}` to users.
    pub fn values<T: Serialize>(mut self, name: &str, values: impl IntoIterator<Item = T>) -> Self {
        for value in values {
            match serde_json::to_value(value) {
                Ok(value) => self.hints.entry(name.to_owned()).or_default().push(value),
                Err(error) => self.note(SearchError::NotJson(format!("{name}: {error}"))),
            }
        }
        self
    }

    /// Leaves out these commands and queries. Their names are those for clients, such as `pay-out`.
    pub fn except<T: Into<String>>(mut self, functions: impl IntoIterator<Item = T>) -> Self {
        self.excluded.extend(functions.into_iter().map(Into::into));
        self
    }

    /// Upgrades to the native module `N` at some point of each run. `argument` is passed to the migration.
    ///
    /// A refused upgrade is a bug too. The script of a bug expects the compiled form of `N` in `upgrade.wasm`.
    pub fn upgrade_to<N: ExportedModule>(mut self, argument: &[u8]) -> Self {
        let code = builder::native_code::<N>();
        if let Err(error) = self.start.register::<N>(&code) {
            self.note(error.into());
        }
        let file = "upgrade.wasm".to_owned();
        self.upgrade = Some(Upgrade { code, argument: argument.to_vec(), file });
        self
    }

    /// As [`Search::upgrade_to`], for the WebAssembly module in a file.
    #[cfg(feature = "wasm")]
    pub fn upgrade(mut self, path: impl AsRef<Path>, argument: &[u8]) -> Self {
        let file = path.as_ref().display().to_string();
        match crate::sim::read(path.as_ref()) {
            Ok(code) => self.upgrade = Some(Upgrade { code, argument: argument.to_vec(), file }),
            Err(error) => self.note(error.into()),
        }
        self
    }

    fn note(&mut self, mistake: SearchError) {
        self.mistake.get_or_insert(mistake);
    }

    /// Runs the search, and prints its report.
    ///
    /// # Panics
    /// If the search finds a bug, or cannot run. [`Search::try_run`] returns both instead.
    #[track_caller]
    pub fn run(self) -> SearchReport {
        match self.try_run() {
            Ok(report) if report.bug.is_none() => {
                println!("{report}");
                report
            }
            Ok(report) => panic!("the search has found a bug:\n{report}"),
            Err(error) => panic!("{error}"),
        }
    }

    /// Runs the search until it has found a bug, or has used its steps or its time.
    ///
    /// # Errors
    /// If the search cannot call the module, if an invariant fails already, or if the settings name something that the
    /// module lacks.
    pub fn try_run(self) -> Result<SearchReport, SearchError> {
        on_large_stack(|| self.search())
    }

    fn search(mut self) -> Result<SearchReport, SearchError> {
        if let Some(mistake) = self.mistake.take() {
            return Err(mistake);
        }
        if let Some(broken) = self.start.tolerate_broken_invariants()?.into_iter().next() {
            return Err(SearchError::BrokenAtStart(broken));
        }
        let mut layout = Layout::default();
        let knowledge = self.knowledge(&mut layout)?;
        let exact = Setup::exact(&self.start, &layout, self.upgrade.as_ref())?;
        let library = self.start.library();
        let coverage =
            Coverage::new(library, &self.start.active_code()?, &self.start.limits().module);
        let quick = exact.quick(Probe::new(library, coverage))?;
        let tally = Tally::new(&knowledge, &layout, &self.start, self.upgrade.is_some())?;
        let mut explorer = Explorer::new(&quick, knowledge, tally, self.budget, self.seed);
        let bug = explorer.explore(&exact)?;
        if bug.is_none() && !explorer.tally.has_success {
            return Err(SearchError::NothingSucceeded(explorer.tally.never_succeeded()));
        }
        Ok(SearchReport { bug, ..explorer.report(self.seed, self.start.list_rules()?) })
    }

    /// Reads the schemas and the collections of both modules, and compares the settings with them.
    fn knowledge(&self, layout: &mut Layout) -> Result<Knowledge, SearchError> {
        let mut machine = self.start.copy_for_search();
        let first = Interface::of(&mut machine)?;
        layout.add(&machine.declared()?);
        let mut upgraded = None;
        if let Some(Upgrade { code, argument, .. }) = &self.upgrade {
            match machine.upgrade(code, argument) {
                Ok(()) => {
                    upgraded = Some(Interface::of(&mut machine)?);
                    layout.add(&machine.declared()?);
                }
                // The first run meets this failure again, and reports it as a bug.
                Err(StartError::LosesData(_) | StartError::Problem(Problem::Invariant { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut knowledge = Knowledge::new(first, upgraded, self.hints.clone());
        for name in self.hints.keys() {
            let is_known = [CAPABILITY, CLAIMS].contains(&name.as_str())
                || knowledge.interfaces().any(|interface| interface.has_field(name));
            if !is_known {
                return Err(SearchError::UnknownField(name.clone()));
            }
        }
        for name in &self.excluded {
            if !knowledge.exclude(name) {
                return Err(SearchError::UnknownFunction(name.clone()));
            }
        }
        Ok(knowledge)
    }
}

/// On the stack of a usual thread, the engine would start a thread for each call.
#[cfg(feature = "wasm")]
fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(quorate_engine::THREAD_STACK_BYTES);
        let thread = builder.name("search".to_owned()).spawn_scoped(scope, work);
        let joined = thread.expect("the system can start a thread").join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(not(feature = "wasm"))]
fn on_large_stack<T>(work: impl FnOnce() -> T) -> T {
    work()
}
