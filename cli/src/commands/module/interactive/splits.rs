//! Lets a test in TypeScript split the partitions of a simulated service.
//!
//! The test sends requests as JSON, which are called *steps*. Each partition is a simulation of its own, so each step
//! lists them all. The simulator's [`SplitDriver`] does the work in *moves*, each of which advances the split a little.

use quorate_sim::{Faults, SplitDriver, SplitError, SplitPace, SplitProgress};
use serde::Deserialize;
use serde_json::Value;

use super::{Outcome, Simulations, StepResult, machines_of};

#[derive(Debug, Deserialize)]
pub(super) struct SplitStep {
    /// The numbers of the simulations, in the order of the partitions after the split.
    sims: Vec<u64>,
    action: SplitRequest,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "name", rename_all = "kebab-case")]
enum SplitRequest {
    Begin {
        service: String,
        /// The seed of the driver's random choices.
        seed: u64,
    },
    /// Makes one move, and answers with the progress. Unless it is `quick`, the move copies only a few keys, and its
    /// operation may be lost, repeated or delayed.
    Move {
        quick: bool,
    },
    Undo,
}

impl From<SplitError> for Outcome {
    fn from(error: SplitError) -> Self {
        Self::Problem(error.to_string())
    }
}

impl Simulations<'_> {
    /// Runs one step of a split. `first` is the number of the simulation of partition 1. It identifies the split
    /// between its steps.
    pub(super) fn split(&mut self, first: u64, step: SplitStep) -> StepResult {
        let mut machines = machines_of(&mut self.running, &step.sims)?;
        // Each existing partition needs a second, empty simulation, which receives half of its data.
        if machines.is_empty() || !machines.len().is_multiple_of(2) {
            return Err(Outcome::Problem(
                "a split needs two simulations for each partition".to_owned(),
            ));
        }
        let not_begun = || Outcome::Problem("no split of the service is running".to_owned());
        match step.action {
            SplitRequest::Begin { service, seed } => {
                self.splits.insert(first, SplitDriver::begin(&service, seed, &mut machines)?);
                Ok(Value::Null)
            }
            SplitRequest::Move { quick } => {
                let driver = self.splits.get_mut(&first).ok_or_else(not_begun)?;
                let pace =
                    if quick { SplitPace::Quick } else { SplitPace::Slow(Faults::default()) };
                Ok(name_of(driver.make_move(&mut machines, pace)?).into())
            }
            SplitRequest::Undo => {
                self.splits.get(&first).ok_or_else(not_begun)?.undo(&mut machines)?;
                Ok(Value::Null)
            }
        }
    }
}

fn name_of(progress: SplitProgress) -> &'static str {
    match progress {
        SplitProgress::Running => "running",
        SplitProgress::WaitsForMessages => "waits-for-messages",
        SplitProgress::Settling => "settling",
        SplitProgress::Done => "done",
    }
}
