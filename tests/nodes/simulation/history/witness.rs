//! Checks that the answers of a simulation are strictly serializable. The order of the log is the *witness*: the one
//! serial order that must explain them.
//!
//! A [`Model`] executes the commands in the order of the log, and must give the same answers. A command that ended
//! before another one started must come first in the log. A query must see everything that was answered before the
//! query started.
//!
//! `Events` has the calls of the clients, and `FinalState` has the log position of each command, as the module has
//! recorded it. `invoked` and `returned` are the start and the end of a call, on a counter that orders all events.

use std::collections::BTreeMap;

use super::{Command, Events, FinalState, Outcome, Read};
use crate::simulation::model::{Model, Query};

/// A command that took effect. The order of the fields sorts such commands as in the log.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LoggedCommand {
    index: u64,
    /// Position of the command in its log entry.
    position: u64,
    number: u64,
}

pub(super) fn check(events: &Events, final_state: &FinalState) -> Result<(), String> {
    let mut order: Vec<_> = final_state
        .executed
        .iter()
        .map(|(number, execution)| LoggedCommand {
            index: execution.index,
            position: execution.position,
            number: *number,
        })
        .collect();
    order.sort_unstable();
    let log_position = |command: &LoggedCommand| (command.index, command.position);
    if order.windows(2).any(|pair| log_position(&pair[0]) == log_position(&pair[1])) {
        return Err("witness: two commands have the same position in the log".to_owned());
    }
    let states = replay(events, &order)?;
    for read in &events.reads {
        check_value(&states, read.query, read.value, read.index)?;
        check_sees_commands(events, read)?;
        check_sees_reads(events, read)?;
    }
    // The answer of a live query need not be the newest one, so only its value is checked.
    for (query, value, index) in &events.live_answers {
        check_value(&states, *query, *value, *index).map_err(|error| format!("live: {error}"))?;
    }
    Ok(())
}

/// Executes the commands in the model, and checks their responses and their order in time. Returns the state of the
/// model after each log entry with commands, by index.
fn replay(events: &Events, order: &[LoggedCommand]) -> Result<BTreeMap<u64, Model>, String> {
    let mut model = Model::default();
    let mut states = BTreeMap::from([(0, model.clone())]);
    // The latest start of a command so far.
    let mut invoked_last = 0;
    for LoggedCommand { index, number, .. } in order {
        let Command { action, invoked, returned, outcome } = events.commands[number];
        if returned < invoked_last {
            return Err(format!(
                "witness: command {number}, {action:?}, ended before an earlier command in the log \
                 started"
            ));
        }
        invoked_last = invoked_last.max(invoked);
        // The model predicts no response for a command that fails, or that sets a timer.
        let expected = model.execute(*number, action);
        if let (Outcome::Applied { response, .. }, Some(expected)) = (outcome, expected)
            && response != expected
        {
            return Err(format!(
                "witness: command {number}, {action:?}, at {index} returned {response} instead of \
                 {expected}"
            ));
        }
        states.insert(*index, model.clone());
    }
    Ok(states)
}

/// Checks the answer to a query against the model at this log index.
fn check_value(
    states: &BTreeMap<u64, Model>,
    query: Query,
    value: u64,
    index: u64,
) -> Result<(), String> {
    let state = states.range(..=index).next_back();
    let expected = state.map_or(0, |(_, model)| model.read(query));
    if value != expected {
        return Err(format!(
            "witness: {query:?} at {index} returned {value} instead of {expected}"
        ));
    }
    Ok(())
}

/// Checks that a query saw every command that ended before it started.
fn check_sees_commands(events: &Events, read: &Read) -> Result<(), String> {
    let answered = events.commands.iter().filter_map(|(number, command)| {
        let has_ended = command.returned < read.invoked;
        match command.outcome {
            Outcome::Applied { index, .. } if has_ended => Some((index, *number, command.action)),
            _ => None,
        }
    });
    if let Some((index, number, action)) = answered.max_by_key(|(index, ..)| *index)
        && index > read.index
    {
        return Err(stale(read, index, format_args!("command {number}, {action:?}")));
    }
    Ok(())
}

/// Checks that a query saw a state at least as new as that of every query that ended before it started.
fn check_sees_reads(events: &Events, read: &Read) -> Result<(), String> {
    let earlier = events.reads.iter().filter(|other| other.returned < read.invoked);
    match earlier.max_by_key(|other| other.index) {
        Some(other) if other.index > read.index => {
            Err(stale(read, other.index, format_args!("{:?}", other.query)))
        }
        _ => Ok(()),
    }
}

/// Describes a query that has missed the command or query `missing` at the log index `at`.
fn stale(read: &Read, at: u64, missing: std::fmt::Arguments<'_>) -> String {
    format!(
        "stale read: {:?} read the state at {}, but {missing} at {at} ended before it started",
        read.query, read.index
    )
}
