//! The *history* of a simulation: the commands and queries of all clients, with their answers.
//!
//! Clients record each call here. At the end of the run, [`History::check`] compares the answers with each other, and
//! with the final state of the module. Times are *ticks*, a counter that orders all events of the run.
//!
//! The module stores a record of each command that it executes ([`Execution`]), and of each timer that fires. `index`
//! is always a log index. The *state version* is the version of the data's format. A migration raises or lowers it,
//! and writes the new version into the record of each command.

mod exactly_once;
mod for_judge;
mod witness;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_tests::judge::Call;

use crate::simulation::model::{Action, Query};
use crate::simulation::trace::Trace;

/// The history of a run. Clones share it.
#[derive(Clone)]
pub struct History {
    /// The log of the whole run. It counts the ticks, and a *violation* that is reported to it fails the run.
    trace: Trace,
    events: Arc<Mutex<Events>>,
}

#[derive(Default)]
struct Events {
    /// Commands by number. [`History::invoke`] assigns it, and the module gets it with the command.
    commands: BTreeMap<u64, Command>,
    reads: Vec<Read>,
    /// The query, the value and the log index of each answer to a live query.
    live_answers: Vec<(Query, u64, u64)>,
    /// The numbers of the commands that the HTTP API has reported as applied, without giving their response. They must
    /// have taken effect, although their outcome stays `Unknown`.
    said_applied: Vec<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Command {
    action: Action,
    /// Start of the call, in ticks of the trace.
    invoked: u64,
    /// End of the call, or `u64::MAX` while the outcome is unknown.
    returned: u64,
    outcome: Outcome,
}

/// Outcome of a command for its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The client does not know the outcome yet, or never learns it.
    Unknown,
    /// The command took effect.
    Applied { response: u64, index: u64 },
    /// The module returned an error or trapped. `index` is `None` if the client has not learned it, as over HTTP.
    Rejected { index: Option<u64> },
    /// The command never takes effect.
    NotApplied,
}

/// An answered query.
#[derive(Debug, Clone, Copy)]
struct Read {
    query: Query,
    invoked: u64,
    returned: u64,
    value: u64,
    index: u64,
}

/// Record of the module about a command that took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Execution {
    /// Number of executions. More than 1 is a violation.
    pub times: u64,
    pub index: u64,
    /// Position of the command in its log entry.
    pub position: u64,
    /// The state version that is stored in this record. 0 before the first migration.
    pub data_version: u64,
}

/// State of the module at the end of a run.
#[derive(Debug, Default)]
pub struct FinalState {
    /// Commands that took effect, by number.
    pub executed: BTreeMap<u64, Execution>,
    /// Due time, time of firing and number of firings of each timer, by the number of its command.
    pub fired: BTreeMap<u64, (u64, u64, u64)>,
    /// The state version that the last migration has stored. 0 if no migration has run.
    pub data_version: u64,
}

/// A history that has ended.
#[derive(Debug)]
pub struct Summary {
    acked: usize,
    unknown: usize,
    reads: usize,
    /// The history in the form that the checker of linearizability takes.
    pub calls: Vec<Call>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acked, unknown, reads, .. } = self;
        write!(f, "{acked} commands answered, {unknown} unknown, {reads} reads")
    }
}

/// Minimum number of answered commands and queries in a run. Fewer would test nothing.
const ANSWERED_MIN: usize = 50;
const READS_MIN: usize = 50;

impl History {
    pub fn new(trace: Trace) -> Self {
        Self { trace, events: Arc::default() }
    }

    fn events(&self) -> MutexGuard<'_, Events> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a command before it is sent. Returns its number.
    pub fn invoke(&self, action: Action) -> u64 {
        let invoked = self.trace.tick();
        let mut events = self.events();
        let number = events.commands.len() as u64 + 1;
        events.commands.insert(
            number,
            Command { action, invoked, returned: u64::MAX, outcome: Outcome::Unknown },
        );
        number
    }

    /// Sets the outcome of a command.
    pub fn outcome(&self, number: u64, outcome: Outcome) {
        let returned = self.trace.tick();
        let mut events = self.events();
        let command = events.commands.get_mut(&number).expect("the command was invoked");
        command.outcome = outcome;
        if outcome != Outcome::Unknown {
            command.returned = returned;
            self.trace.count(format_args!("answered: {}", command.action.name()));
        }
    }

    /// Records that the HTTP API said `applied: "yes"` about a command, without its response.
    pub fn said_applied(&self, number: u64) {
        self.events().said_applied.push(number);
    }

    /// Returns the number of commands with a known outcome.
    pub fn answered(&self) -> usize {
        let events = self.events();
        let answered = events.commands.values();
        answered.filter(|command| command.outcome != Outcome::Unknown).count()
    }

    /// Returns true if there are enough answers for the checks to mean something.
    pub fn has_enough_answers(&self) -> bool {
        self.answered() >= ANSWERED_MIN && self.events().reads.len() >= READS_MIN
    }

    /// Adds an answered query. `invoked` is the tick at its start.
    pub fn read(&self, query: Query, invoked: u64, value: u64, index: u64) {
        let returned = self.trace.tick();
        self.events().reads.push(Read { query, invoked, returned, value, index });
    }

    /// Adds the answer that a live query has at `index`.
    pub fn live_answer(&self, query: Query, value: u64, index: u64) {
        self.events().live_answers.push((query, value, index));
    }

    /// Compares all answers with the final state of the module.
    pub fn check(&self, final_state: &FinalState) -> Summary {
        let events = self.events();
        let is_known = |command: &&Command| command.outcome != Outcome::Unknown;
        let acked = events.commands.values().filter(is_known).count();
        let summary = Summary {
            acked,
            unknown: events.commands.len() - acked,
            reads: events.reads.len(),
            calls: for_judge::calls(&events, final_state),
        };
        // The checks ask whether each command took effect once, and whether the order of the log explains all answers.
        let results = [
            exactly_once::check(&events, final_state),
            witness::check(&events, final_state),
            check_migrations(final_state),
        ];
        for violation in results.into_iter().filter_map(Result::err) {
            self.trace.violation(violation);
        }
        summary
    }
}

/// Checks that each migration has rewritten all records.
fn check_migrations(final_state: &FinalState) -> Result<(), String> {
    let data_version = final_state.data_version;
    let mut executed = final_state.executed.iter();
    match executed.find(|(_, execution)| execution.data_version != data_version) {
        None => Ok(()),
        Some((number, execution)) => Err(format!(
            "migrations: the data has version {data_version}, but command {number} has {}",
            execution.data_version
        )),
    }
}
