//! Exactly-once check of commands and timers.
//!
//! An acknowledged command took effect once, a failed command never, and a command without an
//! answer at most once. Each timer fired once, and not early.
//!
//! `Events` has what the clients of a simulation have sent and received. `FinalState` has what the module has recorded
//! about each command and timer. Both identify a command by its number.

use super::{Events, FinalState, Outcome};
use crate::simulation::model::Action;

pub(super) fn check(events: &Events, final_state: &FinalState) -> Result<(), String> {
    if let Some(number) =
        final_state.executed.keys().find(|number| !events.commands.contains_key(number))
    {
        return Err(format!("exactly once: no client sent command {number}"));
    }
    for (number, command) in &events.commands {
        let execution = final_state.executed.get(number);
        let times = execution.map_or(0, |execution| execution.times);
        let action = command.action;
        let is_right = match command.outcome {
            Outcome::Applied { index, .. } => {
                times == 1 && execution.is_some_and(|execution| execution.index == index)
            }
            Outcome::Rejected { .. } => times == 0 && action.always_fails(),
            Outcome::NotApplied => times == 0,
            Outcome::Unknown if action.always_fails() => times == 0,
            Outcome::Unknown => times <= 1,
        };
        // `said_applied` has the commands that the HTTP API has called applied, without giving their response.
        if !is_right || (times == 0 && events.said_applied.contains(number)) {
            return Err(format!(
                "exactly once: command {number}, {action:?}, with outcome {:?} took effect {times} \
                 times, {execution:?}",
                command.outcome
            ));
        }
        if let Action::Timer(_) = action {
            check_timer(*number, command.outcome, times, final_state)?;
        }
    }
    Ok(())
}

/// Checks the timer of the command `number`. `set` is the number of times that the command took effect.
fn check_timer(
    number: u64,
    outcome: Outcome,
    set: u64,
    final_state: &FinalState,
) -> Result<(), String> {
    let fired = final_state.fired.get(&number);
    let times = fired.map_or(0, |(.., times)| *times);
    if times != set {
        return Err(format!("timers: {number} was set {set} times and fired {times} times"));
    }
    let Some((due, at, _)) = fired else {
        return Ok(());
    };
    if at < due {
        return Err(format!("timers: {number} was due at {due} but fired at {at}"));
    }
    // The response to the command is the due time of its timer.
    match outcome {
        Outcome::Applied { response, .. } if response != *due => Err(format!(
            "timers: the answer said {number} is due at {response}, but it was due at {due}"
        )),
        _ => Ok(()),
    }
}
