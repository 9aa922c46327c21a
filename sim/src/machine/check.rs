//! Checks a new module on a copy of the data, as the leader of a cluster does before an activation.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::entry::Operation;
use quorate_core::key::Key;
use quorate_core::memory::InMemoryState;
use quorate_core::module::ModuleHash;
use quorate_core::overlay::Writes;
use quorate_core::records::NotActivated;
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::{query, stored_modules};
use quorate_upgrade::{
    Activation, Check, Comparison, Findings, Objection, Rebuild, Reversed, Scope, StepLengths,
    Supervisor, TrialState, Unreadable, WrittenCollections, into_verdict, unrun_migrations,
};

use super::SimMachine;
use super::modules::not_activated;
use crate::failure::{Problem, StartError};
use crate::library::Library;
use crate::notes::Note;

pub(super) struct StateCopy {
    state: RefCell<Arc<InMemoryState>>,
    pub(super) written: RefCell<BTreeSet<Vec<u8>>>,
}

impl StateCopy {
    pub(super) fn of(state: &Arc<InMemoryState>) -> Self {
        Self { state: RefCell::new(Arc::clone(state)), written: RefCell::default() }
    }
}

impl TrialState for StateCopy {
    fn view(&self) -> Arc<dyn StateView> {
        self.state.borrow().clone()
    }

    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        let writes: Writes = writes.into_iter().map(|(key, value)| (key.into(), value)).collect();
        self.written.borrow_mut().extend(writes.keys().map(|key| key.to_vec()));
        Arc::make_mut(&mut self.state.borrow_mut()).write(writes);
    }
}

impl Supervisor for Library {
    fn last_panic(&self) -> Option<String> {
        self.take_notes().into_iter().rev().find_map(|note| match note {
            Note::Panicked(text) => Some(text),
            Note::Logged(..) | Note::Trapped(_) => None,
        })
    }
}

impl SimMachine {
    /// Tries the `activation` of the uploaded module `new`. Returns the operation that a leader would then propose.
    pub(super) fn check_activation(
        &mut self,
        new: ModuleHash,
        activation: Operation,
        argument: &[u8],
    ) -> Result<Operation, StartError> {
        self.upgrade_warnings.clear();
        let before: Arc<dyn StateView> = self.state.clone();
        let first_try = Rebuild::NONE.describe(activation.clone(), &before, &*self.library)?;
        let copy = StateCopy::of(&self.state);
        self.library.take_notes();
        let mut trial = Activation::new(&copy, first_try)?;
        while trial.step(&*self.library, self.entry_seed(self.index + 1))?
            && trial.failure.is_none()
        {}
        if let Some(why) = trial.failure {
            return Err(self.refusal(why));
        }
        let written_keys = copy.written.take();
        let manifest = query::load_module(&*before, &*self.library, new)?;
        let step_lengths = StepLengths {
            modules: &*self.library,
            new,
            manifest: &manifest,
            argument,
            before: &*before,
            trial_steps: trial.steps,
            supervisor: self.supervisor(),
        };
        let needs_no_room = |_: &StateCopy| Ok::<_, Fault>(());
        if let Some(why) = step_lengths.compare(|| StateCopy::of(&self.state), needs_no_room)? {
            // The lines of these runs must not count as those of the next call.
            self.library.take_notes();
            return Err(not_activated(why, "the migration", None));
        }
        let check = Check {
            modules: &*self.library,
            new,
            new_manifest: &manifest,
            argument,
            before: &before,
            after: &copy.view(),
            is_written: &|key| written_keys.contains(key),
            written: &trial.written,
            scope: Scope::Deployment,
            rebuild: &Rebuild::NONE,
            reversed: &Reversed::new(),
            supervisor: &self.supervisor(),
        };
        let mut findings = check.run(&copy)?;
        if let Some(Findings { comparison, .. }) = &mut findings {
            let mut objections = std::mem::take(&mut comparison.objections);
            objections.extend(unrun_migrations(&*before, &*self.library, new, &manifest)?);
            comparison.objections = into_verdict(objections);
        } else if !stored_modules::is_data_empty(&*before)? {
            self.require_consent(&[Objection::of_missing_check()])?;
        }
        let rebuild = match self.require_pass(findings) {
            Ok(Some(findings)) => {
                let Comparison { objections, dropped, warnings, .. } = findings.comparison;
                let accepted = objections.iter().map(Objection::to_string);
                let dropped = dropped.iter().map(|dropped| format!("dropped {dropped}"));
                self.upgrade_warnings = accepted.chain(dropped).chain(warnings).collect();
                findings.rebuild
            }
            // A test can go on with unreadable data, as after `--skip-data-check`. `check_all_data` reports it.
            Ok(None) | Err(StartError::Problem(Problem::UnreadableData(_))) => Rebuild::Unproven,
            Err(error) => return Err(error),
        };
        let described = rebuild.describe(activation, &before, &*self.library)?;
        self.library.take_notes();
        Ok(described)
    }

    /// Returns the accepted objections to the last upgrade, the data that it has dropped, and the warnings of its check,
    /// as `quorate module deploy` prints them.
    #[must_use]
    pub fn upgrade_warnings(&self) -> &[String] {
        &self.upgrade_warnings
    }

    /// Explains a failed trial, and keeps its log lines for the test.
    fn refusal(&mut self, why: NotActivated) -> StartError {
        let mut detail = None;
        for note in self.library.take_notes() {
            match note {
                Note::Logged(level, text) => self.logged.push((level, text)),
                Note::Panicked(text) | Note::Trapped(text) => detail = Some(text),
            }
        }
        not_activated(why, "the migration", detail.as_deref())
    }

    /// Lets the active module read all its rows and indexes, as a dry run does.
    /// A deployment skips unchanged collections, and so would miss damage in them.
    pub(super) fn check_all_data(&self) -> Result<(), StartError> {
        let state: Arc<dyn StateView> = self.state.clone();
        let active = self.active()?;
        let check = Check {
            modules: &*self.library,
            new: active.hash,
            new_manifest: &active.manifest,
            argument: &[],
            before: &state,
            after: &state,
            is_written: &|_| false,
            written: &WrittenCollections::default(),
            scope: Scope::Everything,
            rebuild: &Rebuild::NONE,
            reversed: &Reversed::new(),
            supervisor: &self.supervisor(),
        };
        self.require_pass(check.read()?).map(drop)
    }

    pub(super) fn supervisor(&self) -> Arc<dyn Supervisor> {
        self.library.clone()
    }

    fn require_pass(&self, findings: Option<Findings>) -> Result<Option<Findings>, StartError> {
        // A module of an earlier release may trap at the calls of the check. Such lines must not reach the test.
        self.library.take_notes();
        let Some(findings) = findings else { return Ok(None) };
        if let Some(Unreadable { error, hint }) = &findings.unreadable {
            return Err(Problem::UnreadableData(format!("{error}\n  hint: {hint}")).into());
        }
        self.require_consent(&findings.comparison.objections)?;
        Ok(Some(findings))
    }

    fn require_consent(&self, objections: &[Objection]) -> Result<(), StartError> {
        let open = objections.iter().filter(|objection| !objection.is_accepted(&self.accepted));
        let lines: String = open.map(lines_of).collect();
        if lines.is_empty() { Ok(()) } else { Err(StartError::LosesData(lines)) }
    }
}

/// Describes an objection, with its remedy and the ways to accept it.
fn lines_of(objection: &Objection) -> String {
    let Objection { name, remedy, .. } = objection;
    format!(
        "\n  {objection}\n    {remedy}. To go on anyway, use `sim.accept_change({name:?})` in Rust, the option \
         `accept: [{name:?}]` in TypeScript, or `--accept '{name}'` in the CLI"
    )
}
