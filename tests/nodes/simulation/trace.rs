//! The events of a run as text, and the number of events for [`crate::simulation::coverage`]. Two runs of the
//! same seed have the same text.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// A node or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    Node(u64),
    Client(u64),
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Client(id) => write!(f, "client-{id}"),
        }
    }
}

/// An append-only log of events. Clones share it.
#[derive(Debug, Clone)]
pub struct Trace(Arc<Mutex<Events>>);

#[derive(Debug)]
struct Events {
    start: Instant,
    /// Time of the newest event, in microseconds since the start.
    newest_us: u128,
    ticks: u64,
    text: String,
    violations: Vec<String>,
    counts: BTreeMap<String, u64>,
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
        })))
    }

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
