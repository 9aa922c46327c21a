//! Runs the invariants of the module after each step, and reports the step at which one begins to fail.

use std::collections::BTreeMap;

use quorate_core::entry::Operation;
use quorate_core::module::ModuleHash;
use quorate_core::query::{self, QueryTarget};
use quorate_core::{split, stored_modules};
use quorate_upgrade::{Invariants, invariant_place};

use super::SimMachine;
use crate::failure::Problem;

/// The state of the check of invariants.
#[derive(Debug, Clone, Default)]
pub(super) struct InvariantWatch {
    /// Also turns the rules off.
    pub(super) is_off: bool,
    /// True if the invariants do not run after a command or timer that has changed nothing.
    pub(super) skips_idle_steps: bool,
    /// The invariants of each module that has been active.
    names: BTreeMap<ModuleHash, Vec<String>>,
    /// The invariants that failed at the last check. They are not reported again.
    failing: Vec<String>,
}

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct BrokenInvariant {
    /// The name of the function, in kebab-case.
    pub name: String,
    /// The message of its panic, exception or error.
    pub message: String,
}

impl SimMachine {
    /// Runs all invariants of the module now, and returns those that fail.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn broken_invariants(&mut self) -> Result<Vec<BrokenInvariant>, Problem> {
        let names = self.invariant_names()?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let invariants = self.invariants_of_module()?;
        let mut broken = Vec::new();
        for name in names {
            if let Some(message) = invariants.failure(&name)? {
                broken.push(BrokenInvariant { name, message });
            }
        }
        // The log lines of an invariant belong to no step of the test.
        self.library.take_notes();
        Ok(broken)
    }

    pub(crate) fn invariant_names(&mut self) -> Result<Vec<String>, Problem> {
        let module = self.active()?.hash;
        if !self.invariants.names.contains_key(&module) {
            let names = self.invariants_of_module()?.names()?;
            // A module without invariants may log or trap at this query.
            self.library.take_notes();
            self.invariants.names.insert(module, names);
        }
        Ok(self.invariants.names[&module].clone())
    }

    fn invariants_of_module(&self) -> Result<Invariants<'_>, Problem> {
        let target = QueryTarget::of(&*self.state, self.index, self.now_us)?;
        let target =
            target.ok_or_else(|| Problem::Inconsistent("no module is active".to_owned()))?;
        Ok(Invariants::new(&*self.library, self.state_of_module()?, target, self.supervisor())?)
    }

    pub(crate) fn set_checks_invariants(&mut self, is_on: bool) {
        self.invariants.is_off = !is_on;
    }

    /// Only an invariant that reads the time can miss something then, and only until the next check.
    pub(crate) fn check_invariants_only_after_changes(&mut self) {
        self.invariants.skips_idle_steps = true;
    }

    /// Keeps the invariants that fail now from being reported at the next step, which has not broken them.
    pub(crate) fn tolerate_broken_invariants(&mut self) -> Result<Vec<BrokenInvariant>, Problem> {
        let broken = if self.invariants.is_off { Vec::new() } else { self.broken_invariants()? };
        self.invariants.failing = broken.iter().map(|broken| broken.name.clone()).collect();
        Ok(broken)
    }

    /// Fails if `step` has broken an invariant. `step` describes it for the error.
    pub(super) fn check_invariants(&mut self, step: &str) -> Result<(), Problem> {
        match self.newly_broken_invariant()? {
            Some(BrokenInvariant { name, message }) => {
                Err(Problem::Invariant { name, step: step.to_owned(), message })
            }
            None => Ok(()),
        }
    }

    /// Returns the first invariant that has begun to fail since the last check.
    pub(super) fn newly_broken_invariant(&mut self) -> Result<Option<BrokenInvariant>, Problem> {
        // During a split, a cluster may have only a part of its data.
        if self.invariants.is_off || split::current(&*self.state)?.is_some() {
            return Ok(None);
        }
        let mut tolerated = std::mem::take(&mut self.invariants.failing);
        let broken = self.tolerate_broken_invariants()?;
        tolerated.extend(self.accepted_invariants(&broken));
        Ok(broken.into_iter().find(|broken| !tolerated.contains(&broken.name)))
    }

    fn accepted_invariants(&self, broken: &[BrokenInvariant]) -> Vec<String> {
        let names = broken.iter().map(|broken| broken.name.clone());
        names.filter(|name| self.accepted.contains(&invariant_place(name))).collect()
    }

    /// Returns true if the invariants must hold after `operation`, which was just applied. A deployment takes several
    /// entries, so it checks them itself at its end.
    pub(super) fn ends_a_step(&self, operation: &Operation) -> Result<bool, Problem> {
        Ok(match operation {
            Operation::CreateSession(_)
            | Operation::CloseSession { .. }
            | Operation::ExpireSession { .. }
            | Operation::Command { .. }
            | Operation::KeyedCommand { .. }
            | Operation::UserCommand { .. }
            | Operation::OperatorCommand { .. }
            | Operation::Acknowledge { .. }
            | Operation::FireTimer { .. } => query::migration(&*self.state)?.is_none(),
            // An undone split leaves its target without any data, even that of `init`.
            Operation::Split(_) => !stored_modules::is_data_empty(&*self.state)?,
            _ => false,
        })
    }
}
