//! Tests of the module, in the simulator.
//!
//! `#[module]` generates the trait `StateMachineCalls`, with a method for each command and query.

use quorate_module_empty::{StateMachine, StateMachineCalls};
use quorate_sim::{Failure, Sim};

#[test]
fn nothing_changes_nothing() -> Result<(), Failure> {
    let mut sim = Sim::native::<StateMachine>();
    sim.nothing()?;
    assert!(sim.state().is_empty());
    assert_eq!(sim.now()?, sim.time());
    Ok(())
}
