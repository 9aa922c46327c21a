//! Checks that Quorate's own records fit together, such as the counters of sessions and the indexes of timers.

use quorate_core::validation::{InvalidState, PacedValidation};

use super::SimMachine;
use crate::failure::Problem;

impl SimMachine {
    /// Checks the records after the last entry, if that is due. `step` describes the entry for the error.
    pub(super) fn validate_records(&mut self, step: &str) -> Result<(), Problem> {
        let Some(validation) = self.validation.as_mut().filter(|_| self.checks.snapshots) else {
            return Ok(());
        };
        validation.after_entry(&*self.state, self.index).map_err(|error| match error {
            InvalidState::Unreadable(fault) => Problem::Fault(fault),
            broken @ InvalidState::BrokenRule { .. } => {
                Problem::Inconsistent(format!("Quorate's records are wrong after {step}: {broken}"))
            }
        })
    }

    /// Begins anew with the data of a snapshot. Records that its cluster has left wrong do not fail the test of a module.
    pub(super) fn restart_validation(&mut self) {
        let mut validation = PacedValidation::default();
        self.validation =
            validation.after_entry(&*self.state, self.index).ok().map(|()| validation);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::entry::Operation;
    use quorate_core::records::{Record as _, StateMeta};
    use quorate_core::{keys, query};
    use quorate_guest::prelude::*;

    use crate::{Problem, Sim, SimMachine};

    struct Idle;

    impl Module for Idle {
        const STATE_VERSION: u32 = 1;
        type Codec = Json;
        type Command = ();
        type Response = ();
        type Query = ();
        type Answer = ();
        type Request = ();

        fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
            Ok(())
        }

        fn query(_: &ReadContext, (): ()) -> Result<()> {
            Ok(())
        }
    }

    export_module!(Idle, name: "idle");

    fn with_wrong_counter() -> SimMachine {
        let mut machine = Sim::builder().native::<Idle>().unwrap().into_machine();
        let meta = StateMeta { sessions: 7, ..query::meta(&*machine.state).unwrap() };
        Arc::make_mut(&mut machine.state).0.insert(keys::META.to_vec(), meta.to_bytes().into());
        machine
    }

    #[test]
    fn wrong_counter_fails_the_next_step() {
        let problem = with_wrong_counter().apply(Operation::RefuseGrowth).err();
        let Some(Problem::Inconsistent(text)) = problem else { panic!("{problem:?}") };
        assert!(text.contains("the metadata counts the sessions"), "{text}");
    }

    #[test]
    fn wrong_counter_of_a_snapshot_fails_no_step() {
        let mut machine = with_wrong_counter();
        machine.go_back(&machine.snapshot().unwrap()).unwrap();
        assert_eq!(machine.apply(Operation::RefuseGrowth).err(), None);
    }
}
