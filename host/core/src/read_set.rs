//! Records the keys that a query reads. Its answer can only change if one of them changes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_layout::names::TIME_KEY;

use crate::keys;
use crate::state::{Fault, KeyRange, Order, StateView, Value, Visit, key_after};

/// Neighbouring ranges are joined beyond this number. The set then also has keys that were not read.
pub const RANGES_MAX: usize = 256;
/// Larger than every key of the state.
const END: &[u8] = &[0xff];

/// Returns the key that stands for the time in a [`ReadSet`]. It has no value.
pub fn time_key() -> Vec<u8> {
    keys::module_entry(TIME_KEY)
}

/// Ranges of keys, sorted and disjoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadSet(Vec<KeyRange>);

impl ReadSet {
    fn new(mut ranges: Vec<KeyRange>) -> Self {
        ranges.retain(|(start, end)| start < end);
        ranges.sort_unstable();
        ranges.dedup_by(|(start, end), (_, earlier_end)| {
            let overlaps = start <= earlier_end;
            if overlaps && end > earlier_end {
                std::mem::swap(end, earlier_end);
            }
            overlaps
        });
        if ranges.len() > RANGES_MAX {
            let groups = ranges.chunks(ranges.len().div_ceil(RANGES_MAX));
            ranges = groups.map(|all| (all[0].0.clone(), all[all.len() - 1].1.clone())).collect();
        }
        ranges.shrink_to_fit();
        Self(ranges)
    }

    pub fn ranges(&self) -> &[KeyRange] {
        &self.0
    }

    /// Returns true if one of the sorted `keys` is in a range.
    pub fn contains_any(&self, keys: &[Vec<u8>]) -> bool {
        self.0.iter().any(|(start, end)| {
            keys.get(keys.partition_point(|key| key < start)).is_some_and(|key| key < end)
        })
    }
}

/// A view that notes what is read through it.
#[derive(Debug)]
pub struct RecordingView {
    view: Arc<dyn StateView>,
    ranges: Mutex<Vec<KeyRange>>,
}

impl RecordingView {
    pub fn new(view: Arc<dyn StateView>) -> Self {
        Self { view, ranges: Mutex::default() }
    }

    /// Returns the reads since the last call.
    pub fn take(&self) -> ReadSet {
        ReadSet::new(std::mem::take(&mut *self.ranges()))
    }

    /// Counts `key` as read.
    pub fn note_key(&self, key: &[u8]) {
        self.note((key.to_vec(), key_after(key)));
    }

    fn ranges(&self) -> MutexGuard<'_, Vec<KeyRange>> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, range: KeyRange) {
        let mut ranges = self.ranges();
        if ranges.len() >= 8 * RANGES_MAX {
            *ranges = ReadSet::new(std::mem::take(&mut *ranges)).0;
        }
        ranges.push(range);
    }
}

impl StateView for RecordingView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        // The absence of a key is a result too.
        self.note_key(key);
        self.view.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut range = (start.to_vec(), end.unwrap_or(END).to_vec());
        let scanned = self.view.scan(start, end, order, &mut |key, value| {
            let answer = visit(key, value);
            match (answer, order) {
                (Visit::More, _) => {}
                (Visit::Stop, Order::Ascending) => range.1 = key_after(key),
                (Visit::Stop, Order::Descending) => range.0 = key.to_vec(),
            }
            answer
        });
        self.note(range);
        scanned
    }
}
