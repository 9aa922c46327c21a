//! A temporary file for the writes of a dry run that do not fit into memory, such as those of a large migration.
//!
//! A dry run tries a new module without changing the cluster. Reads see its writes on top of a view of the real state.

use std::ops::Bound;
use std::sync::Arc;

use quorate_core::overlay::{Overlay, scan_through};
use quorate_core::state::{Fault, Order, StateView, Value, Visit, key_after};
use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

use crate::disk::Disk;
use crate::redb_file::{self, Guarded, catch_panic};

/// The start of a node removes this file, if an earlier process has left it.
pub const FILE: &str = "trial.tmp";

/// `None` is a deletion.
const WRITES: TableDefinition<'_, &[u8], Option<&[u8]>> = TableDefinition::new("writes");
const CACHE_BYTES: usize = 32 << 20;
/// A scan reads this many writes at first, and then twice as many each time.
const FIRST_CHUNK: usize = 16;
const LARGEST_CHUNK: usize = 1024;

/// Writes on top of a state that does not change. Dropping this removes the file. All calls block.
#[derive(Debug)]
pub struct ScratchFile {
    base: Arc<dyn StateView>,
    database: Guarded<redb::Database>,
    /// Must be the last field, so that it is dropped after the file is closed.
    _removal: Removal,
}

#[derive(Debug)]
struct Removal(Arc<dyn Disk>);

impl Drop for Removal {
    fn drop(&mut self) {
        if let Err(error) = self.0.remove(FILE) {
            tracing::warn!(%error, "cannot remove {FILE}");
        }
    }
}

impl ScratchFile {
    /// A data directory has only one such file at a time.
    pub fn create(disk: Arc<dyn Disk>, base: Arc<dyn StateView>) -> Result<Self, Fault> {
        let removal = Removal(disk);
        let database = guarded(|| {
            removal.0.remove(FILE)?;
            let check_integrity = false;
            Ok(redb_file::open(FILE, removal.0.open_database(FILE)?, CACHE_BYTES, check_integrity)?)
        })?;
        let file = Self { base, database, _removal: removal };
        // Creates the table.
        file.write(&Overlay::new())?;
        Ok(file)
    }

    pub fn write(&self, writes: &Overlay) -> Result<(), Fault> {
        guarded(|| {
            let transaction = self.database.begin_write()?;
            let mut table = transaction.open_table(WRITES)?;
            for (key, value) in writes.iter() {
                table.insert(key, value.map(|value| &value[..]))?;
            }
            drop(table);
            Ok(transaction.commit()?)
        })
    }

    /// Returns `None` if the file does not write `key`, and `Some(None)` if it deletes `key`.
    pub fn written(&self, key: &[u8]) -> Result<Option<Option<Value>>, Fault> {
        guarded(|| {
            let table = self.database.begin_read()?.open_table(WRITES)?;
            Ok(table.get(key)?.map(|write| write.value().map(Value::from)))
        })
    }

    /// Returns the first `limit` writes that a scan of `[start, end)` meets in this `order`.
    fn read_chunk(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        limit: usize,
    ) -> Result<Overlay, Fault> {
        guarded(|| {
            let table = self.database.begin_read()?.open_table(WRITES)?;
            let end = end.map_or(Bound::Unbounded, Bound::Excluded);
            let mut range = table.range((Bound::Included(start), end))?;
            let mut chunk = Overlay::new();
            while chunk.len() < limit {
                let next = match order {
                    Order::Ascending => range.next(),
                    Order::Descending => range.next_back(),
                };
                let Some((key, write)) = next.transpose()? else { break };
                match write.value() {
                    Some(value) => chunk.put(key.value().to_vec(), value),
                    None => chunk.delete(key.value().to_vec()),
                }
            }
            Ok(chunk)
        })
    }
}

impl StateView for ScratchFile {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        match self.written(key)? {
            Some(written) => Ok(written),
            None => self.base.get(key),
        }
    }

    /// The file's writes may not fit into memory, so this works in rounds. Each round reads a chunk of writes, and
    /// scans the keys that the chunk spans, with the chunk on top of the base. `start..end` is the range that is left.
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut start = start.to_vec();
        let mut end = end.map(<[u8]>::to_vec);
        let mut limit = FIRST_CHUNK;
        let mut last_visit = Visit::More;
        while last_visit == Visit::More && end.as_ref().is_none_or(|end| start < *end) {
            let chunk = self.read_chunk(&start, end.as_deref(), order, limit)?;
            let mut scan_with_chunk = |start: &[u8], end: Option<&[u8]>| {
                scan_through(&[&chunk], &*self.base, start, end, order, &mut |key, value| {
                    last_visit = visit(key, value);
                    last_visit
                })
            };
            let Some(boundary) = boundary_of(&chunk, limit, order) else {
                // The file has no further writes, so this chunk covers all that is left of the range.
                return scan_with_chunk(&start, end.as_deref()).map(drop);
            };
            match order {
                Order::Ascending => {
                    scan_with_chunk(&start, Some(&boundary))?;
                    start = boundary;
                }
                Order::Descending => {
                    scan_with_chunk(&boundary, end.as_deref())?;
                    end = Some(boundary);
                }
            }
            limit = (2 * limit).min(LARGEST_CHUNK);
        }
        Ok(())
    }
}

/// Returns the key that divides the range which a full chunk spans from the range that is left to scan. The key itself
/// belongs to the upper one of the two. Returns `None` if the chunk has fewer than `limit` writes.
fn boundary_of(chunk: &Overlay, limit: usize, order: Order) -> Option<Vec<u8>> {
    if chunk.len() < limit {
        return None;
    }
    let mut ascending_keys = chunk.iter().map(|(key, _)| key);
    match order {
        Order::Ascending => Some(key_after(ascending_keys.next_back()?)),
        Order::Descending => Some(ascending_keys.next()?.to_vec()),
    }
}

/// Turns an error or a panic of redb into a fault.
fn guarded<T>(work: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, Fault> {
    let fault = |cause: &dyn std::fmt::Display| Fault::new(format!("{FILE}: {cause}"));
    catch_panic(work).map_err(|panic| fault(&panic))?.map_err(|error| fault(&error))
}

#[cfg(test)]
mod tests {
    use quorate_core::memory::InMemoryState;

    use super::*;
    use crate::memory_disk::MemoryDisk;

    fn scanned(
        state: &dyn StateView,
        bounds: [u16; 2],
        order: Order,
        limit: usize,
    ) -> Vec<(Vec<u8>, Value)> {
        let [start, end] = bounds.map(u16::to_be_bytes);
        let mut entries = Vec::new();
        let mut visit = |key: &[u8], value: &Value| {
            entries.push((key.to_vec(), value.clone()));
            if entries.len() < limit { Visit::More } else { Visit::Stop }
        };
        state.scan(&start, Some(&end), order, &mut visit).unwrap();
        entries
    }

    #[test]
    fn file_reads_like_a_map_with_the_same_writes() {
        let key = |number: u16| number.to_be_bytes().to_vec();
        let mut model =
            InMemoryState((0..900).step_by(2).map(|n| (key(n), b"base"[..].into())).collect());
        let disk = MemoryDisk::new();
        let file = ScratchFile::create(Arc::new(disk.clone()), Arc::new(model.clone())).unwrap();
        // Overwrite every third key, delete every fifth, and give every seventh an empty value.
        for (step, value) in [(3, Some(&b"first"[..])), (5, None), (7, Some(b""))] {
            let mut writes = Overlay::new();
            for number in (100..1000).step_by(step) {
                match value {
                    Some(value) => writes.put(key(number), value),
                    None => writes.delete(key(number)),
                }
            }
            file.write(&writes).unwrap();
            model.write(writes.into_writes());
        }
        for number in 0..1000 {
            assert_eq!(file.get(&key(number)).unwrap(), model.get(&key(number)).unwrap());
        }
        for bounds in [[0, 2000], [150, 700], [0, 50], [500, 500]] {
            for order in [Order::Ascending, Order::Descending] {
                for limit in [1, 40, usize::MAX] {
                    assert_eq!(
                        scanned(&file, bounds, order, limit),
                        scanned(&model, bounds, order, limit)
                    );
                }
            }
        }
        drop(file);
        assert!(!disk.exists(FILE).unwrap());
    }
}
