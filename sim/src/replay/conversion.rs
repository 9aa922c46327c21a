//! Converts the rows of a call for a different module, with the calls that a deployment makes: the migration, and then
//! the preparation, which fills the indexes.
//!
//! A row upgrade needs neither call, because the module applies it whenever it reads the row. A replay has no timers,
//! so the effects of both calls are dropped.

use std::sync::Arc;

use quorate_core::apply::MIGRATION_STEPS_MAX;
use quorate_core::context::{Access, CallContext};
use quorate_core::module::{Export, ModuleReturn, Trap};
use quorate_core::module_input::{CallHeader, migration_body, tag};
use quorate_core::overlay::Overlay;
use quorate_core::state::{Fault, StateView};
use quorate_core::step::StepKind;
use quorate_upgrade::TRIAL_INDEX;

use super::ReplayError;
use super::data::ChangedState;
use super::outcome::CallResult;
use super::runner::Runner;
use crate::recorder::RecordedCall;

/// The rows of a call, with the changes of the conversion so far.
pub(super) struct Conversion {
    state: Arc<ChangedState>,
    time_us: u64,
}

impl Conversion {
    pub(super) fn new(rows: Arc<dyn StateView>, time_us: u64) -> Self {
        Self { state: Arc::new(ChangedState::new(rows)), time_us }
    }

    pub(super) fn changes(&self) -> &Overlay {
        self.state.changes()
    }

    #[cfg(feature = "wasm")]
    pub(super) fn into_state(self) -> Arc<dyn StateView> {
        self.state
    }

    /// Replaces the module `active` with `next`.
    #[cfg(feature = "wasm")]
    pub(super) fn deploy(
        &mut self,
        active: &Runner,
        next: &Runner,
        argument: &[u8],
    ) -> Result<(), ReplayError> {
        let from = active.manifest.state_version;
        let to = next.manifest.state_version;
        if active.manifest.migrates_down_to.contains(&to) {
            self.run_migration(active, Export::MigrateDown, [from, to], argument)?;
        } else {
            self.migrate(next, from, argument)?;
        }
        self.prepare(next)
    }

    /// Converts the rows from the state version `from` to that of `module`, if these differ.
    pub(super) fn migrate(
        &mut self,
        module: &Runner,
        from: u32,
        argument: &[u8],
    ) -> Result<(), ReplayError> {
        let to = module.manifest.state_version;
        if from == to {
            return Ok(());
        }
        if !module.manifest.migrates_from.contains(&from) {
            return Err(ReplayError::Module(format!(
                "no row upgrade or migration leads from the state version {from} to {to}"
            )));
        }
        self.run_migration(module, Export::Migrate, [from, to], argument)
    }

    fn run_migration(
        &mut self,
        module: &Runner,
        export: Export,
        [from, to]: [u32; 2],
        argument: &[u8],
    ) -> Result<(), ReplayError> {
        let work = format!("the migration from the state version {from} to {to}");
        self.run_steps(module, export, &work, |header, number, cursor| {
            let (tag, body) = migration_body(from, to, number, cursor);
            header.input(tag, |input| input.extend(body.iter().chain(argument)))
        })
    }

    /// Rebuilds all indexes.
    pub(super) fn prepare(&mut self, module: &Runner) -> Result<(), ReplayError> {
        // An empty description of the previous indexes calls none of them valid.
        let description_length = 0_u32.to_le_bytes();
        self.run_steps(module, Export::Prepare, "filling the indexes", |header, _, cursor| {
            header
                .input(tag::PREPARE, |input| input.extend(description_length.iter().chain(cursor)))
        })
    }

    /// `input_of` gets the number of a step, and the cursor of the previous step. `work` names the steps in an error.
    fn run_steps(
        &mut self,
        module: &Runner,
        export: Export,
        work: &str,
        input_of: impl Fn(CallHeader, u32, &[u8]) -> Vec<u8>,
    ) -> Result<(), ReplayError> {
        let header = CallHeader {
            time_us: self.time_us,
            index: TRIAL_INDEX,
            shows_sessions: true,
            ..CallHeader::default()
        };
        let mut cursor = Vec::new();
        for number in 0..MIGRATION_STEPS_MAX {
            let ran = self.step(module, export, input_of(header, number, &cursor))?;
            match ran.outcome {
                Ok(ModuleReturn::NextStep(next)) => cursor = next,
                Ok(ModuleReturn::Success(_)) => return Ok(()),
                Err(Trap::NoSuchExport) if export == Export::Prepare => return Ok(()),
                _ => {
                    let result = CallResult::of(&ran);
                    return Err(ReplayError::Module(format!("{work} fails with {result}")));
                }
            }
        }
        Err(ReplayError::Module(format!("{work} does not end")))
    }

    fn step(
        &mut self,
        module: &Runner,
        export: Export,
        mut input: Vec<u8>,
    ) -> Result<RecordedCall, Fault> {
        let state = Arc::clone(&self.state) as Arc<dyn StateView>;
        let mut context = CallContext::new(state, Access::Writes, module.limits.clone());
        context.set_limits(&module.limits, StepKind::mark(&mut input));
        let ran = module.call_in(export, &input, &mut context)?;
        // The context shares the state, which would otherwise be copied.
        drop(context);
        Arc::make_mut(&mut self.state).write(&ran.writes);
        Ok(ran)
    }
}
