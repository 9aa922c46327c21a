//! Ends a query or a conversion at its deadline.
//!
//! The host looks at the deadline whenever the module calls it, also for the next [slice of fuel](crate::fuel). With
//! wasmtime's own deadlines, the machine code would check a clock in each function and loop. That makes commands a
//! tenth slower, although they have no deadline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The clock for deadlines. It counts ticks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Epoch(Arc<AtomicU64>);

impl Epoch {
    pub(crate) fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn deadline_in(&self, ticks: u64) -> Deadline {
        Deadline { epoch: self.clone(), tick: self.now().saturating_add(ticks) }
    }

    fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(crate) struct Deadline {
    epoch: Epoch,
    tick: u64,
}

impl Deadline {
    pub(crate) fn has_passed(&self) -> bool {
        self.epoch.now() >= self.tick
    }
}
