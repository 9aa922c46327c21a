//! Lets a test in TypeScript carry messages between its simulated services, with the simulator's [`Relays`].

use quorate_guest::Place;
use quorate_sim::{Network, RelayError, Relays};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Outcome, Simulations, StepResult, machines_of};

#[derive(Debug, Deserialize)]
pub(super) struct RelayStep {
    /// The numbers of the simulations of all partitions.
    sims: Vec<u64>,
    /// The place of each of these simulations.
    places: Vec<Place>,
    /// Decides the faults. Only the first step uses it.
    seed: u64,
    action: RelayRequest,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "name", rename_all = "kebab-case")]
enum RelayRequest {
    /// Sends this many requests, with faults.
    Run { requests: u32 },
    /// Carries all messages that can move, without faults.
    Finish,
    /// Answers with the pairs of all senders.
    Pairs,
}

impl From<RelayError> for Outcome {
    fn from(error: RelayError) -> Self {
        match error {
            RelayError::Problem(problem) => problem.into(),
            other => Self::Problem(other.to_string()),
        }
    }
}

impl Simulations<'_> {
    /// Runs one step of the relays. `first` is the number of the first partition's simulation. It identifies the relays
    /// between their steps.
    pub(super) fn relay(&mut self, first: u64, step: RelayStep) -> StepResult {
        let machines = machines_of(&mut self.running, &step.sims)?;
        let mut network = Network(step.places.into_iter().zip(machines).collect());
        let relays = self.relays.entry(first).or_insert_with(|| Relays::new(step.seed));
        match step.action {
            RelayRequest::Run { requests } => relays.run(&mut network, requests)?,
            RelayRequest::Finish => relays.finish(&mut network)?,
            RelayRequest::Pairs => {
                let mut pairs = Vec::new();
                for (from, status) in network.outboxes()? {
                    pairs.extend(
                        status.pairs.iter().map(|pair| json!({ "from": from, "pair": pair })),
                    );
                }
                return Ok(pairs.into());
            }
        }
        Ok(Value::Null)
    }
}
