//! Tries an operator's correction on a copy of the state, to find the invariants that it would break.
//!
//! An invariant may read all data, so it cannot run within the correction's log entry. Commands go on during the trial.
//! The correction still fails if one of them changes its row.

use std::sync::Arc;

use quorate_core::entry::{Entry, Operation};
use quorate_core::query::{self, QueryTarget};
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, StateView};
use quorate_upgrade::{Invariants, Supervisor, TRIAL_INDEX, TrialState as _, invariant_place};

use crate::check::scratch_state::ScratchState;
use crate::log::ModuleLog;
use crate::manager::ModuleManager;

/// An invariant that holds before a correction, and fails after it.
#[derive(Debug)]
pub struct BrokenInvariant {
    /// The name under which an operator accepts this, such as `invariant total-is-the-sum`.
    pub place: String,
    pub message: String,
}

impl ModuleManager {
    /// Returns the first invariant that `correction` would break in `state`. Skips those in `accepted`. Blocks.
    ///
    /// An invariant that fails already does not count, because the correction may be a part of the cure.
    pub fn invariant_broken_by(
        &self,
        state: Arc<dyn StateView>,
        correction: Operation,
        accepted: &[String],
    ) -> Result<Option<BrokenInvariant>, Fault> {
        let Some(before) = self.invariants_in(Arc::clone(&state))? else { return Ok(None) };
        let mut names = before.names()?;
        names.retain(|name| !accepted.contains(&invariant_place(name)));
        if names.is_empty() {
            return Ok(None);
        }
        let copy = ScratchState::new(state);
        // An entry with the time 0 advances the replicated clock by only a microsecond.
        let entry = Entry { time_us: 0, seed: [0; 16], operations: vec![correction] };
        let applied = copy.apply(&*self.deps.engine, TRIAL_INDEX, &entry, &[])?;
        // The real entry reports a refusal. A repeat has the index of its first attempt, and changes nothing.
        let [OperationResult::Responded { index: TRIAL_INDEX, response: Response::Success(_) }] =
            applied.results[..]
        else {
            return Ok(None);
        };
        let Some(after) = self.invariants_in(copy.view())? else { return Ok(None) };
        for name in names {
            if let Some(message) = after.failure(&name)?
                && before.failure(&name)?.is_none()
            {
                return Ok(Some(BrokenInvariant { place: invariant_place(&name), message }));
            }
        }
        Ok(None)
    }

    fn invariants_in(&self, state: Arc<dyn StateView>) -> Result<Option<Invariants<'_>>, Fault> {
        let state = query::visible_state(state)?;
        let time_us = query::meta(&*state)?.time_us;
        let Some(target) = QueryTarget::of(&*state, TRIAL_INDEX, time_us)? else { return Ok(None) };
        let supervisor = Arc::new(PanicReader(self.module_log().clone()));
        Invariants::new(&*self.deps.engine, state, target, supervisor).map(Some)
    }
}

/// Lets each invariant run to its end, and supplies the message of its panic.
struct PanicReader(ModuleLog);

impl Supervisor for PanicReader {
    fn last_panic(&self) -> Option<String> {
        self.0.last_panic()
    }
}
