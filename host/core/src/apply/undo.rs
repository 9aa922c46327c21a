//! Keeps what is needed to undo the steps of a migration (`migration.rs`).
//!
//! The first change of a key saves its old value as an [`UndoValue`]. A collection that was empty, such as a new index,
//! is only listed among the [`FilledCollections`], which saves two reads, a write and a deletion for each of its keys.

use super::migration::trapped;
use super::{EarlyExit, EntryExecutor};
use crate::module::Trap;
use crate::overlay::Overlay;
use crate::records::{self, FilledCollections, UndoValue};
use crate::state::{Fault, Order, Visit, is_range_empty};
use crate::{keys, levels};

/// Maximum bytes of undo values that a step can add. The last step has no such limit.
pub(super) const STEP_BYTES_MAX: usize = 32 << 20;
/// Maximum number of keys in a [`Batch`].
const BATCH_KEYS_MAX: usize = 4096;
/// Maximum bytes of keys and values in a [`Batch`]. The last value may exceed the limit.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The undo values that one entry restores or deletes, each with its key in the module's data.
#[derive(Default)]
struct Batch {
    values: Vec<(Vec<u8>, UndoValue)>,
    bytes: usize,
    has_more: bool,
}

impl Batch {
    fn add(&mut self, data_key: Vec<u8>, value: UndoValue, stored_bytes: usize) -> Visit {
        if self.values.len() == BATCH_KEYS_MAX || self.bytes >= BATCH_BYTES_MAX {
            self.has_more = true;
            return Visit::Stop;
        }
        self.bytes += data_key.len() + stored_bytes;
        self.values.push((data_key, value));
        Visit::More
    }
}

impl EntryExecutor<'_> {
    /// Saves the old value of each key that a step writes for the first time. Saves none if they exceed `bytes_max`.
    pub(super) fn save_undo_values(
        &mut self,
        writes: &Overlay,
        bytes_max: usize,
    ) -> Result<(), EarlyExit> {
        let filled_before = FilledCollections::read(self.base)?;
        let filled = self.with_empty_collections(filled_before.clone(), writes)?;
        let mut undo_values = Vec::new();
        let mut undo_bytes = 0;
        for (key, _) in writes.iter().filter(|(key, _)| !filled.contains(key)) {
            let undo_key = keys::undo(key);
            // An earlier step may have saved the value.
            if self.base.get(&undo_key)?.is_some() {
                continue;
            }
            let old = self.base.get(key)?;
            undo_bytes += key.len() + old.as_ref().map_or(0, |value| value.len());
            if undo_bytes > bytes_max {
                return Err(trapped(Trap::WriteLimit));
            }
            undo_values.push((undo_key, UndoValue(old)));
        }
        undo_values.into_iter().for_each(|(key, value)| self.records.put(key, &value));
        if filled != filled_before {
            self.records.put(keys::FILLED_COLLECTIONS.to_vec(), &filled);
        }
        Ok(())
    }

    /// Adds the collections of `writes` that were empty before the migration.
    fn with_empty_collections(
        &self,
        mut filled: FilledCollections,
        writes: &Overlay,
    ) -> Result<FilledCollections, Fault> {
        if self.level < levels::FILLED_COLLECTIONS {
            return Ok(filled);
        }
        let mut prefixes: Vec<_> =
            writes.iter().filter_map(|(key, _)| keys::collection_prefix_of(key)).collect();
        prefixes.dedup();
        for prefix in prefixes {
            // An earlier step may have emptied the collection.
            if !filled.is_full()
                && is_range_empty(self.base, keys::range_of_collection(prefix))?
                && !self.has_earlier_step_written(prefix)?
            {
                filled.add(prefix);
            }
        }
        Ok(filled)
    }

    /// Returns true if an earlier step has written a key with this prefix.
    pub(super) fn has_earlier_step_written(&self, prefix: &[u8]) -> Result<bool, Fault> {
        let mut is_written = FilledCollections::read(self.base)?.overlaps(prefix);
        let undo_prefix = keys::undo(prefix);
        self.base.scan(&undo_prefix, None, Order::Ascending, &mut |key, _| {
            is_written |= key.starts_with(&undo_prefix);
            Visit::Stop
        })?;
        Ok(is_written)
    }

    /// Undoes as many writes as one entry may. Returns true if none is left.
    pub(super) fn undo_batch(&mut self) -> Result<bool, Fault> {
        let mut batch = self.next_undo_values()?;
        for (data_key, _) in &batch.values {
            self.records.delete(keys::undo(data_key));
        }
        for (start, end) in FilledCollections::read(self.base)?.ranges() {
            self.base.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
                batch.add(key.to_vec(), UndoValue(None), value.len())
            })?;
        }
        for (data_key, UndoValue(value)) in batch.values {
            self.module.writes.write(data_key, value);
        }
        Ok(!batch.has_more)
    }

    /// Deletes as many undo values as one entry may. Returns true if none is left.
    pub(super) fn delete_undo_batch(&mut self) -> Result<bool, Fault> {
        let batch = self.next_undo_values()?;
        for (data_key, _) in batch.values {
            self.records.delete(keys::undo(&data_key));
        }
        Ok(!batch.has_more)
    }

    fn next_undo_values(&self) -> Result<Batch, Fault> {
        let mut batch = Batch::default();
        let data_key_of = |key: &[u8]| Some(keys::data_key_of_undo(key));
        records::scan(self.base, keys::undos(), data_key_of, |data_key, value, stored_bytes| {
            batch.add(data_key, value, stored_bytes)
        })?;
        Ok(batch)
    }
}
