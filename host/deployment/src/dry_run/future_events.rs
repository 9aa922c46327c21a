//! Chooses timers and ends of sessions that have not happened yet, for a dry run to try with both modules.

use std::collections::BTreeMap;

use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::query::{self, DueTimer};
use quorate_core::state::{Fault, StateView};
use quorate_rows::show_value;

/// The sample comes from this many of the earliest timers.
const SEARCHED_TIMERS_MAX: usize = 10_000;
/// Keeps the many timers of one collection from crowding out the others.
const TIMERS_PER_COLLECTION_MAX: usize = 8;
const TIMERS_MAX: usize = 64;
const SESSIONS_MAX: usize = 32;

#[derive(PartialEq, Eq)]
pub(super) struct FutureEvent {
    pub(super) description: String,
    pub(super) operation: Operation,
}

/// Returns the timers first, so that their requests still reach the sessions.
pub(super) fn sample(state: &dyn StateView) -> Result<Vec<FutureEvent>, Fault> {
    let mut events = timers(state)?;
    for (session, _, progress) in query::sessions(state, None, SESSIONS_MAX, usize::MAX)?.sessions {
        let operation = Operation::ExpireSession { session, generation: progress.generation };
        events.push(FutureEvent { description: format!("end of session {session}"), operation });
    }
    Ok(events)
}

pub(super) fn timers(state: &dyn StateView) -> Result<Vec<FutureEvent>, Fault> {
    let mut events = Vec::new();
    let mut counts = BTreeMap::<Vec<u8>, usize>::new();
    for DueTimer { name, due_us } in query::due_timers(state, u64::MAX - 1, SEARCHED_TIMERS_MAX)? {
        // The check of the data covers the work of background timers.
        let (collection, description) = match TimerEvent::from_name(&name)
            .filter(|event| !event.is_background())
        {
            Some(TimerEvent::Module(key)) => {
                let collection =
                    key.split(|byte| *byte == 0).find(|part| !part.is_empty()).unwrap_or_default();
                let (_format, text) = show_value(collection);
                (collection.to_vec(), format!("timer {text}"))
            }
            Some(TimerEvent::SessionEnd(session)) => {
                (Vec::new(), format!("end of session {session}"))
            }
            Some(TimerEvent::Acknowledgement(session)) => {
                (Vec::new(), format!("acknowledgement of session {session}"))
            }
            None => continue,
        };
        let count = counts.entry(collection).or_default();
        *count += 1;
        if *count <= TIMERS_PER_COLLECTION_MAX && events.len() < TIMERS_MAX {
            events.push(FutureEvent {
                description,
                operation: Operation::FireTimer { name, due_us },
            });
        }
    }
    Ok(events)
}
