//! Limits the memory for the payloads, read sets and unsent answers of live queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const BYTES_MAX: usize = 64 << 20;
/// A query gets this much even beyond [`BYTES_MAX`]. So the large subscriptions end, and not the small ones.
const SMALL_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub(super) struct MemoryBudget(Arc<AtomicUsize>);

/// Bytes that count as used until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    used: Arc<AtomicUsize>,
    bytes: usize,
}

impl MemoryBudget {
    pub(super) fn reserve(&self, bytes: usize, queries: usize) -> Option<Reservation> {
        let used = self.0.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = Reservation { used: Arc::clone(&self.0), bytes };
        (used <= BYTES_MAX || bytes <= queries * SMALL_BYTES).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
