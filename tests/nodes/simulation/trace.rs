//! The *trace* of a simulation: its events as text, its violations, and the counts for [`crate::simulation::coverage`].
//! Two runs of the same seed have the same text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

pub use crate::memory::Party;

/// An append-only log of events. Clones share it.
#[derive(Debug, Clone)]
pub struct Trace(Arc<Mutex<Events>>);

#[derive(Debug)]
struct Events {
    start: Instant,
    /// Time of the newest event, in microseconds since the start.
    newest_us: u128,
    /// The last result of [`Trace::tick`].
    ticks: u64,
    text: String,
    violations: Vec<String>,
    counts: BTreeMap<String, u64>,
    /// Time of the last answer to a keep-alive, for each client.
    last_keep_alives: BTreeMap<u64, Instant>,
    /// The messages that [`Trace::count_repeated`] has seen in the current session of each client, as client, event and
    /// request id.
    sent: BTreeSet<(u64, &'static str, u64)>,
}

impl Trace {
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(Events {
            start: Instant::now(),
            newest_us: 0,
            ticks: 0,
            text: String::new(),
            violations: Vec::new(),
            counts: BTreeMap::new(),
            last_keep_alives: BTreeMap::new(),
            sent: BTreeSet::new(),
        })))
    }

    /// Adds a line with the simulated time. `party` says who acts.
    pub fn event(&self, party: impl fmt::Display, event: impl fmt::Display) {
        let mut events = self.events();
        let at = events.start.elapsed().as_micros();
        events.newest_us = at;
        writeln!(events.text, "{at:>10} {party} {event}").expect("writing to a string");
    }

    /// Adds a violation of an invariant. The run continues, because the next events may explain it.
    pub fn violation(&self, message: impl fmt::Display) {
        self.event("VIOLATION", &message);
        self.events().violations.push(message.to_string());
    }

    /// Counts an event for [`crate::simulation::coverage`].
    pub fn count(&self, event: impl fmt::Display) {
        *self.events().counts.entry(event.to_string()).or_insert(0) += 1;
    }

    /// Records a message with this request id. Counts `event`, such as "command sent again", only if the client's
    /// session has had the same message before.
    pub fn count_repeated(&self, client: u64, event: &'static str, request: u64) {
        if !self.events().sent.insert((client, event, request)) {
            self.count(event);
        }
    }

    /// Forgets the messages of the previous session of a client.
    pub fn new_session(&self, client: u64) {
        self.events().sent.retain(|(of, ..)| *of != client);
    }

    pub fn keep_alive_answered(&self, client: u64) {
        self.events().last_keep_alives.insert(client, Instant::now());
    }

    pub fn last_keep_alive(&self, client: u64) -> Option<Instant> {
        self.events().last_keep_alives.get(&client).copied()
    }

    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.events().counts.clone()
    }

    /// Returns a higher number in each call. The numbers order events that happen at the same time.
    pub fn tick(&self) -> u64 {
        let mut events = self.events();
        events.ticks += 1;
        events.ticks
    }

    pub fn text(&self) -> String {
        self.events().text.clone()
    }

    /// Returns the last lines of the text.
    pub fn tail(&self, lines: usize) -> String {
        let events = self.events();
        let mut tail: Vec<&str> = events.text.lines().rev().take(lines).collect();
        tail.reverse();
        tail.join("\n")
    }

    pub fn violations(&self) -> Vec<String> {
        self.events().violations.clone()
    }

    /// Returns the time of the newest event, in simulated microseconds since the start.
    pub fn newest_us(&self) -> u128 {
        self.events().newest_us
    }

    fn events(&self) -> MutexGuard<'_, Events> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
