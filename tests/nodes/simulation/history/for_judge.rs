//! Converts a history for the checker of linearizability, which gets no log index.
//!
//! The module of the simulation stores a few numbered registers, and a total to which commands add. Each of them is an
//! *object* that is checked alone.

use quorate_tests::judge::{Call, Effect};

use super::{Command, Events, FinalState, Outcome, Read};
use crate::simulation::model::{Action, Query};

/// Leaves out the unanswered commands of which the module has no record. The search would otherwise try each subset of
/// them. This cannot hide a violation: if one of them has taken effect after all, the later answers have no explanation.
pub(super) fn calls(events: &Events, final_state: &FinalState) -> Vec<Call> {
    let commands = events.commands.iter().filter(|(number, command)| {
        command.outcome != Outcome::Unknown || final_state.executed.contains_key(number)
    });
    let commands = commands.filter_map(|(_, command)| call_of_command(command));
    commands.chain(events.reads.iter().map(call_of_read)).collect()
}

/// Returns `None` for a command that changes no object.
fn call_of_command(command: &Command) -> Option<Call> {
    let (object, effect) = match command.action {
        Action::Add(amount) => (Query::Total, Effect::Add(amount)),
        Action::Put(register, value) => (Query::Register(register), Effect::Put(value)),
        Action::Swap(register, expected, new) => {
            (Query::Register(register), Effect::Swap { expected, new })
        }
        _ => return None,
    };
    let answer = match command.outcome {
        Outcome::Applied { response, .. } => Some(response),
        Outcome::Unknown => None,
        Outcome::Rejected { .. } | Outcome::NotApplied => return None,
    };
    Some(Call {
        object: format!("{object:?}"),
        effect,
        invoked: command.invoked as i64,
        returned: answer.map(|_| command.returned as i64),
        answer,
    })
}

fn call_of_read(read: &Read) -> Call {
    Call {
        object: format!("{:?}", read.query),
        effect: Effect::Read,
        invoked: read.invoked as i64,
        returned: Some(read.returned as i64),
        answer: Some(read.value),
    }
}
