//! Finds the invariants that an activation breaks. The check asks both modules for an invariant of the same name:
//!
//! | the old module, before the trial | the new module, after the trial | result |
//! |---|---|---|
//! | anything | holds | passes |
//! | holds | fails | refused |
//! | fails | fails | a warning, because the activation may be a part of the cure |
//! | lacks it | fails | refused if the data is converted to a later state version, and otherwise a warning |
//!
//! A cluster runs the invariants that hold again on the real data (host/deployment/src/verification.rs).

use std::sync::Arc;
use std::time::Duration;

use quorate_core::query::{self, QueryTarget};
use quorate_core::state::{Fault, StateView};

use crate::check::{Check, Findings, Scope, state_version};
use crate::invariants::Invariants;
use crate::objection::{Objection, ObjectionKind};
use crate::supervisor::Stage;
use crate::trial::TRIAL_INDEX;

/// Returns the name under which an operator accepts that an invariant fails.
pub fn invariant_place(name: &str) -> String {
    format!("invariant {name}")
}

fn objection(name: &str, text: String, remedy: &str) -> Objection {
    Objection::new(ObjectionKind::BrokenInvariant, invariant_place(name), text, remedy)
}

/// An invariant that holds after the trial.
#[derive(Debug, Clone)]
pub struct ValidInvariant {
    pub name: String,
    pub took: Duration,
}

impl ValidInvariant {
    /// Returns true if the names of `accepted` objections allow this invariant to fail.
    pub fn may_fail(&self, accepted: &[String]) -> bool {
        objection(&self.name, String::new(), "").is_accepted(accepted)
    }
}

/// Adds the results of the new module's invariants to `findings`, if the check needs them.
pub(crate) fn find(check: &Check<'_>, findings: &mut Findings) -> Result<(), Fault> {
    let is_needed = match check.scope {
        Scope::Everything => true,
        Scope::Deployment | Scope::Rollback { .. } => check.changes_state_version()?,
        Scope::LaterWrites(_) | Scope::BeforeMigration(_) => false,
    };
    if !is_needed {
        return Ok(());
    }
    let Some(after) = invariants_in(check, check.after)? else { return Ok(()) };
    let names = after.names()?;
    if !names.is_empty() {
        check.supervisor.begin(Stage::Invariants, names.len() as u64);
    }
    for name in names {
        let mut failure = Ok(None);
        let took = check.supervisor.time(&mut || failure = after.failure(&name));
        let outcome = match failure? {
            None => Outcome::Holds,
            Some(message) => judge_failure(check, &name, &message)?,
        };
        // An invariant that was stopped has failed, but that says nothing about the data.
        if !check.supervisor.goes_on(1) {
            findings.is_complete = false;
            break;
        }
        match outcome {
            Outcome::Holds => findings.valid_invariants.push(ValidInvariant { name, took }),
            Outcome::Refused(objection) => findings.comparison.objections.push(objection),
            Outcome::Tolerated(warning) => findings.comparison.warnings.push(warning),
        }
    }
    Ok(())
}

enum Outcome {
    Holds,
    Refused(Objection),
    Tolerated(String),
}

fn judge_failure(check: &Check<'_>, name: &str, message: &str) -> Result<Outcome, Fault> {
    let refused = |when: &str, remedy: &str| {
        Outcome::Refused(objection(name, format!("it fails{when}: {message}"), remedy))
    };
    let tolerated =
        |text: &str| Outcome::Tolerated(format!("the invariant {name} {text}: {message}"));
    let is_active = query::active_module(&**check.before)?.is_none_or(|old| old.hash == check.new);
    let (Some(before), false) = (invariants_in(check, check.before)?, is_active) else {
        return Ok(refused("", "correct the data, or the invariant"));
    };
    if before.names()?.iter().any(|old| old == name) {
        return Ok(match before.failure(name)? {
            None => {
                refused(" only with the new module", "correct the conversion, or the invariant")
            }
            Some(_) => tolerated("fails already"),
        });
    }
    if state_version(check.after)? > state_version(check.before)? {
        let remedy = "correct the conversion; the active module lacks this invariant, so the data may have broken it before";
        return Ok(refused(" on the converted data", remedy));
    }
    Ok(tolerated("fails, and the active module lacks it"))
}

/// Returns `None` if no module is active in `state`.
fn invariants_in<'a>(
    check: &Check<'a>,
    state: &Arc<dyn StateView>,
) -> Result<Option<Invariants<'a>>, Fault> {
    let time_us = query::meta(&**check.before)?.time_us;
    let Some(target) = QueryTarget::of(&**state, TRIAL_INDEX, time_us)? else { return Ok(None) };
    Invariants::new(check.modules, Arc::clone(state), target, Arc::clone(check.supervisor))
        .map(Some)
}
