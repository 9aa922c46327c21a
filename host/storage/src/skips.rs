//! Operations that this node skips because its code panics at them. An operator chooses them.
//!
//! The log cannot contain this list: a node that panics at an entry never applies a later one. So
//! an operator adds to the list of each node while the node is stopped (`quorate repair skip`). The
//! node reads the file at each start, because it may apply the entry again, and must then skip the
//! same operation. Each skip has the hash of its entry, so that it is never used for another entry at that index.
//! Nodes that skip different operations have different state hashes.
//!
//! ```text
//! file       magic [8] | count u32 | skips | XXH3-64 of everything before
//! skip       index u64 | position u32 | scope u8 | BLAKE3 of the entry [32]
//! ```
//!
//! `index` names the log entry, and `position` the operation in it. `scope` says whether the node skips the whole
//! operation, or only its calls of the module.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use quorate_core::apply::{Skip, SkipScope};
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use quorate_core::state::Fault;
use xxhash_rust::xxh3::xxh3_64;

use super::disk::Disk;

pub const FILE: &str = "skips";

/// A new list is written under this name and then renamed, so that a crash leaves the old list or the new one.
const NEW_FILE: &str = "skips.new";
const MAGIC: &[u8; 8] = b"qrtskip1";
const CHECKSUM_BYTES: usize = 8;
/// A node normally skips nothing, so this is far above any real need. A further skip is refused.
pub const SKIPS_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// Index of the log entry.
    pub index: u64,
    /// BLAKE3 hash of the entry.
    pub entry: [u8; 32],
    /// The operation within the entry.
    pub skip: Skip,
}

/// The operations that a node skips, by entry and position. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Skips(Arc<BTreeMap<(u64, u32), Skipped>>);

impl Skips {
    /// Reads the file. If there is none, the list is empty. Blocks.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read. The message names the file.
    pub fn open(disk: &dyn Disk) -> io::Result<Self> {
        let skipped = read(disk).map_err(|error| {
            let text = format!("{FILE}: {error}");
            io::Error::new(error.kind(), text)
        })?;
        Ok(Self(Arc::new(skipped)))
    }

    /// Returns the operations to skip in the entry `bytes` at `index`.
    ///
    /// # Errors
    /// If the skips at `index` belong to another entry.
    pub fn of_entry(&self, index: u64, bytes: &[u8]) -> Result<Vec<Skip>, Fault> {
        let at_index = self.0.range((index, 0)..=(index, u32::MAX));
        let at_index: Vec<&Skipped> = at_index.map(|(_, skipped)| skipped).collect();
        if !at_index.is_empty() {
            let entry = *blake3::hash(bytes).as_bytes();
            if at_index.iter().any(|skipped| skipped.entry != entry) {
                return Err(Fault::new(format!(
                    "{FILE} is for another entry {index} than the one in the log"
                )));
            }
        }
        Ok(at_index.into_iter().map(|skipped| skipped.skip).collect())
    }

    /// Adds a skip, and returns when it is durable. Replaces the skip of the same operation, and
    /// skips of another entry at the same index. Forgets skips before `first`, the first entry of
    /// the log, because those entries are never applied again. Blocks.
    ///
    /// # Errors
    /// If there are already [`SKIPS_MAX`] skips, or the file cannot be written. Nothing is changed
    /// then.
    pub fn add(&mut self, disk: &dyn Disk, added: Skipped, first: u64) -> io::Result<()> {
        let mut skipped = (*self.0).clone();
        skipped.retain(|(index, _), other| {
            let is_replaced = *index == added.index && other.entry != added.entry;
            *index >= first && !is_replaced
        });
        skipped.insert((added.index, added.skip.position), added);
        if skipped.len() > SKIPS_MAX {
            let text = format!("this node already skips {SKIPS_MAX} operations");
            return Err(io::Error::other(text));
        }
        write(disk, &skipped)?;
        self.0 = Arc::new(skipped);
        Ok(())
    }

    /// Returns the index of the last entry up to `applied` in which an operation is skipped.
    pub fn newest(&self, applied: u64) -> Option<u64> {
        let mut before = self.0.range(..=(applied, u32::MAX));
        before.next_back().map(|((index, _), _)| *index)
    }
}

fn write(disk: &dyn Disk, skipped: &BTreeMap<(u64, u32), Skipped>) -> io::Result<()> {
    let mut out = RecordWriter::new();
    out.raw(MAGIC);
    out.u32(u32::try_from(skipped.len()).expect("their number is limited"));
    for skipped in skipped.values() {
        out.u64(skipped.index)
            .u32(skipped.skip.position)
            .u8(skipped.skip.scope as u8)
            .raw(&skipped.entry);
    }
    let mut bytes = out.finish();
    bytes.extend_from_slice(&xxh3_64(&bytes).to_be_bytes());
    let mut file = disk.create(NEW_FILE)?;
    file.append(&bytes)?;
    file.sync()?;
    drop(file);
    disk.rename(NEW_FILE, FILE)
}

fn read(disk: &dyn Disk) -> io::Result<BTreeMap<(u64, u32), Skipped>> {
    disk.remove(NEW_FILE)?;
    if !disk.exists(FILE)? {
        return Ok(BTreeMap::new());
    }
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it is damaged");
    let file = disk.open(FILE)?;
    let length = usize::try_from(file.length()?).map_err(|_| damaged())?;
    // A skip has 45 bytes, so no valid file is this long.
    if length > SKIPS_MAX * 64 {
        return Err(damaged());
    }
    let mut bytes = vec![0; length];
    file.read_exact_at(0, &mut bytes)?;
    let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(damaged)?;
    if xxh3_64(body).to_be_bytes() != *checksum {
        return Err(damaged());
    }
    decode(body).map_err(|_| damaged())
}

fn decode(body: &[u8]) -> Result<BTreeMap<(u64, u32), Skipped>, DecodeError> {
    let mut input = RecordReader::new(body);
    let magic: [u8; 8] = input.array()?;
    if magic != *MAGIC {
        return Err(DecodeError::Unknown { what: "format", value: u64::from_be_bytes(magic) });
    }
    let count = input.u32()?;
    let mut skipped = BTreeMap::new();
    for _ in 0..count {
        let (index, position, scope) = (input.u64()?, input.u32()?, input.u8()?);
        let scope = SkipScope::from_code(scope)
            .ok_or_else(|| DecodeError::Unknown { what: "scope", value: scope.into() })?;
        let one = Skipped { index, entry: input.array()?, skip: Skip { position, scope } };
        skipped.insert((index, position), one);
    }
    input.finish()?;
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_disk::MemoryDisk;

    const ENTRY: &[u8] = b"the entry";

    fn skipped(index: u64, position: u32, scope: SkipScope) -> Skipped {
        Skipped { index, entry: *blake3::hash(ENTRY).as_bytes(), skip: Skip { position, scope } }
    }

    #[test]
    fn skips_survive_a_restart() {
        let disk = MemoryDisk::new();
        let mut skips = Skips::open(&disk).unwrap();
        assert_eq!(skips.of_entry(7, ENTRY).unwrap(), []);
        let second = skipped(7, 2, SkipScope::Module);
        skips.add(&disk, second, 1).unwrap();
        skips.add(&disk, skipped(7, 0, SkipScope::Module), 1).unwrap();
        // The scope can change.
        skips.add(&disk, skipped(7, 0, SkipScope::Operation), 1).unwrap();
        for skips in [skips, Skips::open(&disk).unwrap()] {
            let expected = [skipped(7, 0, SkipScope::Operation).skip, second.skip];
            assert_eq!(skips.of_entry(7, ENTRY).unwrap(), expected);
            assert_eq!(skips.of_entry(8, ENTRY).unwrap(), []);
            assert_eq!((skips.newest(6), skips.newest(8)), (None, Some(7)));
        }
    }

    #[test]
    fn skip_over_the_limit_is_refused_until_the_log_is_purged() {
        let disk = MemoryDisk::new();
        let mut skips = Skips::default();
        let most = SKIPS_MAX as u64;
        for index in 1..=most {
            skips.add(&disk, skipped(index, 0, SkipScope::Module), 1).unwrap();
        }
        let next = skipped(most + 1, 0, SkipScope::Module);
        let refused = skips.add(&disk, next, 1).unwrap_err();
        assert!(refused.to_string().contains("already"), "{refused}");
        // Now the log begins at entry 2, so the skip of entry 1 is forgotten.
        skips.add(&disk, next, 2).unwrap();
        assert_eq!(Skips::open(&disk).unwrap().newest(most + 1), Some(most + 1));
    }

    #[test]
    fn skip_of_another_entry_is_a_fault_until_it_is_replaced() {
        let disk = MemoryDisk::new();
        let mut skips = Skips::default();
        let other = Skipped { entry: [0; 32], ..skipped(6, 1, SkipScope::Module) };
        skips.add(&disk, other, 1).unwrap();
        assert!(skips.of_entry(6, ENTRY).is_err());
        let right = skipped(6, 0, SkipScope::Module);
        skips.add(&disk, right, 1).unwrap();
        assert_eq!(skips.of_entry(6, ENTRY).unwrap(), [right.skip]);
    }

    #[test]
    fn failed_write_adds_no_skip_and_damaged_file_is_refused() {
        let disk = MemoryDisk::new();
        let mut skips = Skips::default();
        disk.limit_bytes(Some(10));
        skips.add(&disk, skipped(6, 0, SkipScope::Module), 1).unwrap_err();
        assert_eq!(skips.of_entry(6, ENTRY).unwrap(), []);
        disk.limit_bytes(None);
        skips.add(&disk, skipped(6, 0, SkipScope::Module), 1).unwrap();

        let file = disk.open(FILE).unwrap();
        let mut bytes = vec![0; file.length().unwrap() as usize];
        file.read_exact_at(0, &mut bytes).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            let mut file = disk.create(FILE).unwrap();
            file.append(&flipped).unwrap();
            let refused = Skips::open(&disk).unwrap_err();
            assert!(refused.to_string().starts_with("skips: "), "{refused}");
        }
    }
}
