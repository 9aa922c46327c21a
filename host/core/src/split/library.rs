//! The data of the module's library that a split reads or writes.

use quorate_layout::names::QUEUE;
use quorate_layout::place::{HALVED_KEY, PARTITIONS_MAX, PLACE_KEY, Place};

use super::{Role, SplitPlan};
use crate::keys;
use crate::state::{Fault, StateView, is_range_empty};

/// A key of the module, and its value.
pub(crate) struct LibraryEntry {
    pub(crate) key: &'static [u8],
    pub(crate) value: Vec<u8>,
}

impl SplitPlan {
    /// Returns true if the plan names a valid place that can be doubled.
    pub(crate) fn has_valid_place(&self) -> bool {
        self.place().is_valid() && self.count <= PARTITIONS_MAX / 2
    }

    /// Returns true if `state` has the place that the plan splits. A cluster without a place counts as `1 of 1`.
    pub(crate) fn has_place_of(&self, state: &dyn StateView) -> Result<bool, Fault> {
        Ok(match state.get(&keys::module_entry(PLACE_KEY))? {
            Some(stored) => *stored == *self.place().to_json(),
            None => self.count == 1,
        })
    }

    /// Returns the entries that a half gets before any row: its new place, and the flag [`HALVED_KEY`].
    pub(crate) fn first_entries(&self, role: Role) -> [LibraryEntry; 2] {
        let partition = match role {
            Role::Source => self.partition,
            Role::Target => self.partition + self.count,
        };
        let half = Place { partition, count: 2 * self.count, ..self.place() };
        [
            LibraryEntry { key: PLACE_KEY, value: half.to_json() },
            LibraryEntry { key: HALVED_KEY, value: b"true".to_vec() },
        ]
    }

    fn place(&self) -> Place {
        Place { service: self.service.clone(), partition: self.partition, count: self.count }
    }
}

/// Returns true if a message waits for its delivery. Blocks while it reads the disk.
pub fn has_waiting_messages(state: &dyn StateView) -> Result<bool, Fault> {
    Ok(!is_range_empty(state, keys::module_collection(QUEUE))?)
}
