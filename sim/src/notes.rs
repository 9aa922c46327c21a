//! Texts for operators: log lines of modules, and details of traps. They are never part of a
//! result.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_guest::Level;

/// A text for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Note {
    /// A log line of the module.
    Logged(Level, String),
    /// The message and the source location of a panic.
    Panicked(String),
    /// Details of a trap: the limit that it has reached, and the functions that were running.
    #[cfg_attr(not(feature = "wasm"), expect(dead_code, reason = "only the engine knows them"))]
    Trapped(String),
}

/// Collects notes from all threads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Vec<Note>>>);

impl Notes {
    pub(crate) fn add(&self, note: Note) {
        self.all().push(note);
    }

    pub(crate) fn take(&self) -> Vec<Note> {
        std::mem::take(&mut *self.all())
    }

    fn all(&self) -> MutexGuard<'_, Vec<Note>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
