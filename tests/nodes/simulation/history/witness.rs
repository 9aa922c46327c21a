//! Strict serializability check with the order of the log.
//!
//! A [`Model`] executes the commands in the order of the log, and must give the same answers. A
//! command that ended before another one started must come first in the log. A query must see
//! everything that was answered before the query started.

use std::collections::BTreeMap;

use super::{Command, Events, FinalState, Outcome, Read};
use crate::simulation::model::{Model, Query};

pub(super) fn check(events: &Events, final_state: &FinalState) -> Result<(), String> {
    let mut order: Vec<_> = final_state
        .executed
        .iter()
        .map(|(number, execution)| ((execution.index, execution.position), *number))
        .collect();
    order.sort_unstable();
    if order.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err("witness: two commands have the same position in the log".to_owned());
    }
    let states = replay(events, &order)?;
    for read in &events.reads {
        check_read(events, &states, read)?;
    }
    for (query, value, index) in &events.live_answers {
        check_value(&states, *query, *value, *index).map_err(|error| format!("live: {error}"))?;
    }
    Ok(())
}

/// Returns the state of the model after each log entry with commands.
fn replay(events: &Events, order: &[((u64, u64), u64)]) -> Result<BTreeMap<u64, Model>, String> {
    let mut model = Model::default();
    let mut states = BTreeMap::from([(0, model.clone())]);
    let mut invoked_last = 0;
    for ((index, _), number) in order {
        let Command { action, invoked, returned, outcome } = events.commands[number];
        if returned < invoked_last {
            return Err(format!(
                "witness: command {number}, {action:?}, ended before an earlier command in the log \
                 started"
            ));
        }
        invoked_last = invoked_last.max(invoked);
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

fn check_read(events: &Events, states: &BTreeMap<u64, Model>, read: &Read) -> Result<(), String> {
    let Read { query, invoked, value, index, .. } = *read;
    check_value(states, query, value, index)?;
    let answered = events.commands.iter().filter_map(|(number, command)| {
        let before = command.returned < invoked;
        match command.outcome {
            Outcome::Applied { index, .. } if before => Some((index, *number, command.action)),
            _ => None,
        }
    });
    if let Some((at, number, action)) = answered.max_by_key(|(at, ..)| *at)
        && at > index
    {
        return Err(stale(read, at, format_args!("command {number}, {action:?}")));
    }
    let earlier = events.reads.iter().filter(|other| other.returned < invoked);
    match earlier.max_by_key(|other| other.index) {
        Some(other) if other.index > index => {
            Err(stale(read, other.index, format_args!("{:?}", other.query)))
        }
        _ => Ok(()),
    }
}

fn stale(read: &Read, at: u64, missing: std::fmt::Arguments<'_>) -> String {
    format!(
        "stale read: {:?} read the state at {}, but {missing} at {at} ended before it started",
        read.query, read.index
    )
}
