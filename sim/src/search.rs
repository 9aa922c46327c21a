//! Searches for a sequence of steps that breaks a module.
//!
//! A search consists of *runs*. Each run takes some dozen random steps on a copy of the same simulation:
//!
//! | file | job |
//! |---|---|
//! | `interface.rs` | finds the functions in the module's schema |
//! | `chooser.rs` | chooses the next step, and `values.rs` the arguments of a call |
//! | `memory.rs` | keeps the values that the run has sent and received, so that later calls can use them |
//! | `openings.rs` | keeps the beginnings of earlier runs, so that later runs get further |
//! | `run.rs` | takes a step, and recognises a bug |
//! | `shrink.rs` | removes and simplifies the steps that have led to a bug |
//! | `step.rs` | writes the remaining steps as a script |

use std::collections::{BTreeMap, BTreeSet};
#[cfg(feature = "wasm")]
use std::path::Path;

use quorate_guest::native::ExportedModule;
use serde::Serialize;
use serde_json::Value;

use crate::builder;
use crate::failure::{Problem, StartError};
use crate::machine::SimMachine;
use crate::random::Random;
use crate::sim::Sim;

mod chooser;
mod interface;
mod memory;
mod openings;
mod report;
mod run;
mod shrink;
mod step;
mod values;

use chooser::{CAPABILITY, CLAIMS, Chooser, Sources};
use interface::Interface;
use report::Tally;
pub use report::{Bug, SearchError, SearchReport, UnreachedFunction};
use run::{Finding, Run, Setup, Upgrade};
use step::Action;

const DEFAULT_STEPS: u64 = 10_000;

/// A search for steps that break an invariant, make the module trap, or make a hook fail.
///
/// The search draws calls from the module's schema. Their arguments are values that it has sent or received, examples
/// that the doc comments have in backticks, and simple or extreme values. It also begins and ends sessions, and lets
/// time pass. It shrinks a failure to a short script, which `quorate module run` replays.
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
    steps: u64,
    hints: BTreeMap<String, Vec<Value>>,
    excluded: BTreeSet<String>,
    upgrade: Option<Upgrade>,
    /// The first mistake in these settings.
    mistake: Option<SearchError>,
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
            steps: DEFAULT_STEPS,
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

    /// Sets the number of steps to try, by default 10,000.
    pub fn steps(mut self, steps: u64) -> Self {
        self.steps = steps;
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

    /// Runs the search until it has found a bug, or has taken all its steps.
    ///
    /// # Errors
    /// If the search cannot call the module, if an invariant fails already, or if the settings name something that the
    /// module lacks.
    pub fn try_run(mut self) -> Result<SearchReport, SearchError> {
        if let Some(mistake) = self.mistake.take() {
            return Err(mistake);
        }
        if let Some(broken) = self.start.tolerate_broken_invariants()?.into_iter().next() {
            return Err(SearchError::BrokenAtStart(broken));
        }
        let mut sources = self.sources()?;
        let setup = Setup { start: &self.start, upgrade: self.upgrade.as_ref() };
        let mut random = Random::new(self.seed);
        let mut tally = Tally::new(sources.interfaces());
        let mut finding = None;
        while finding.is_none() && tally.steps < self.steps {
            finding = self.one_run(setup, &mut sources, &mut random, &mut tally)?;
        }
        if finding.is_none() && !tally.has_success() {
            return Err(SearchError::NothingSucceeded(tally.unreached()));
        }
        let invariants = sources.interfaces().flat_map(|interface| interface.invariants.clone());
        let messages = sources.interfaces().flat_map(Interface::messages);
        let mut not_tried = BTreeSet::from_iter(messages.map(|name| format!("message {name}")));
        if self.upgrade.is_some() && !tally.has_upgraded {
            not_tried.insert("upgrade".to_owned());
        }
        Ok(SearchReport {
            seed: self.seed,
            steps: tally.steps,
            invariants: BTreeSet::from_iter(invariants).into_iter().collect(),
            never_succeeded: tally.unreached(),
            not_tried: not_tried.into_iter().collect(),
            bug: finding.map(|finding| shrink::to_bug(setup, finding)),
        })
    }

    /// Reads the schemas of both modules, and compares the settings with them.
    fn sources(&self) -> Result<Sources, SearchError> {
        let mut machine = self.start.copy_for_search();
        let first = Interface::of(&mut machine)?;
        let mut upgraded = None;
        if let Some(Upgrade { code, argument, .. }) = &self.upgrade {
            match machine.upgrade(code, argument) {
                Ok(()) => upgraded = Some(Interface::of(&mut machine)?),
                // The first run meets this failure again, and reports it as a bug.
                Err(StartError::LosesData(_) | StartError::Problem(Problem::Invariant { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut sources = Sources::new(first, upgraded, self.hints.clone());
        for name in self.hints.keys() {
            let is_known = [CAPABILITY, CLAIMS].contains(&name.as_str())
                || sources.interfaces().any(|interface| interface.has_field(name));
            if !is_known {
                return Err(SearchError::UnknownField(name.clone()));
            }
        }
        for name in &self.excluded {
            if !sources.exclude(name) {
                return Err(SearchError::UnknownFunction(name.clone()));
            }
        }
        sources.learn_capabilities(&self.start);
        Ok(sources)
    }

    fn one_run(
        &self,
        setup: Setup<'_>,
        sources: &mut Sources,
        random: &mut Random,
        tally: &mut Tally,
    ) -> Result<Option<Finding>, SearchError> {
        // A small seed reads better in a script.
        let mut run = Run::new(setup, Some(random.number() % 1_000_000));
        let mut chooser = Chooser::new(sources, random, setup.upgrade.is_some());
        while tally.steps < self.steps
            && let Some(step) = chooser.next_step(&run)?
        {
            let called = match &step.action {
                Action::Call(call) => Some(call.function.clone()),
                _ => None,
            };
            tally.steps += 1;
            tally.has_upgraded |= step.action == Action::Upgrade;
            match run.take(step) {
                Ok(outcome) => {
                    if let Some(function) = &called {
                        tally.count_call(function, &outcome);
                    }
                    chooser.remember(&run, &outcome);
                }
                Err(cause) => return Ok(Some(run.into_finding(cause))),
            }
        }
        sources.learn_capabilities(run.machine());
        sources.openings.learn(run.steps(), random);
        Ok(None)
    }
}
