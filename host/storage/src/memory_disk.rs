//! A disk in memory for tests. It can lose power and fail.
//!
//! Readers see a write at once, but it is durable only after a sync of the file. When power is
//! lost, each write that was not synced is kept, dropped or torn, in any combination, as on a real
//! disk. Changes of the directory are durable at once, because
//! [`FileDisk`](super::file_disk::FileDisk) syncs them too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};

use super::disk::{Disk, DiskFile};

/// A torn write keeps or loses whole sectors.
const SECTOR_BYTES: u64 = 512;
/// A hole in a file consists of whole blocks.
const BLOCK_BYTES: u64 = 4096;

/// Returns a number below its argument. A simulation draws the number from its seed.
pub type Choose<'a> = &'a mut dyn FnMut(usize) -> usize;

/// Cheap to clone. All clones are the same disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<MemoryDiskState>>);

#[derive(Debug, Default)]
struct MemoryDiskState {
    files: BTreeMap<String, Arc<Mutex<FileContent>>>,
    /// Counts power losses. Files that were opened before the last one no longer work.
    power_cycle: u64,
    bytes_max: Option<u64>,
    fault: Option<Fault>,
    /// An armed fault has struck. All changes fail until power is lost or the disk is repaired.
    broken: bool,
}

/// A failure of the disk. All later changes fail too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The sync after this many successful ones fails.
    Sync(u64),
    /// The change after this many successful ones fails, without an effect. Writes, changes of the
    /// length and syncs count as changes.
    Change(u64),
}

#[derive(Debug, Default)]
struct FileContent {
    durable: Vec<u8>,
    current: Vec<u8>,
    unsynced: Vec<FileChange>,
    /// Numbers of the blocks that a change of the length has added, and that were never written.
    holes: BTreeSet<u64>,
    opened_as_database: bool,
}

#[derive(Debug)]
enum FileChange {
    Write { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

impl MemoryDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the allocated bytes of all files together. Further writes fail with `StorageFull`.
    pub fn limit_bytes(&self, bytes_max: Option<u64>) {
        self.state().bytes_max = bytes_max;
    }

    /// Arms a fault. `None` repairs the disk.
    pub fn arm(&self, fault: Option<Fault>) {
        let mut state = self.state();
        state.fault = fault;
        state.broken = false;
    }

    /// Loses power and restores it. `choose` decides about each write that was not synced. Open
    /// files no longer work, and an armed fault is gone.
    pub fn lose_power(&self, choose: Choose<'_>) {
        let mut state = self.state();
        state.power_cycle += 1;
        state.fault = None;
        state.broken = false;
        for content in state.files.values() {
            content.lock().lose_power(choose);
        }
    }

    /// Returns the current content of a file, synced or not.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        let content = state.files.get(name)?.lock();
        Some(content.current.clone())
    }

    /// Writes a durable file. Replaces an existing one.
    pub fn place(&self, name: &str, bytes: Vec<u8>) {
        let content =
            FileContent { durable: bytes.clone(), current: bytes, ..FileContent::default() };
        let content = Arc::new(Mutex::new(content));
        self.state().files.insert(name.to_owned(), content);
    }

    /// Copies all files, as `cp` does.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copied = Self::new();
        for (name, content) in &self.state().files {
            copied.place(name, content.lock().current.clone());
        }
        copied
    }

    /// Changes a file while it may be open, like a defect of the disk.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let state = self.state();
        if let Some(content) = state.files.get(name) {
            let mut content = content.lock();
            change(&mut content.current);
            content.durable = content.current.clone();
            content.unsynced.clear();
        }
    }

    fn state(&self) -> MutexGuard<'_, MemoryDiskState> {
        self.0.lock()
    }

    fn handle(&self, state: &MemoryDiskState, content: &Arc<Mutex<FileContent>>) -> MemoryFile {
        MemoryFile { disk: self.clone(), content: content.clone(), power_cycle: state.power_cycle }
    }
}

impl MemoryDiskState {
    fn named(&self, name: &str) -> io::Result<&Arc<Mutex<FileContent>>> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"));
        self.files.get(name).ok_or_else(missing)
    }

    fn used_bytes(&self) -> u64 {
        self.files.values().map(|content| content.lock().allocated_bytes()).sum()
    }

    /// Counts a change. Fails if this is the change that an armed fault strikes.
    fn strike(&mut self, is_sync: bool) -> io::Result<()> {
        if self.broken {
            return Err(io::Error::other("the disk failed before"));
        }
        let left = match &mut self.fault {
            Some(Fault::Sync(left)) if is_sync => left,
            Some(Fault::Change(left)) => left,
            _ => return Ok(()),
        };
        if *left > 0 {
            *left -= 1;
            return Ok(());
        }
        self.fault = None;
        self.broken = true;
        Err(io::Error::other("the disk failed"))
    }

    fn check_space(&self, growth: u64) -> io::Result<()> {
        match self.bytes_max {
            Some(bytes_max) if self.used_bytes().saturating_add(growth) > bytes_max => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }
}

/// Returns the numbers of the blocks that a write touches.
fn blocks(offset: u64, bytes: &[u8]) -> Range<u64> {
    offset / BLOCK_BYTES..(offset + bytes.len() as u64).div_ceil(BLOCK_BYTES)
}

impl FileContent {
    fn allocated_bytes(&self) -> u64 {
        (self.current.len() as u64).saturating_sub(self.holes.len() as u64 * BLOCK_BYTES)
    }

    /// Returns the disk space that a change needs. A longer length needs none.
    fn growth(&self, change: &FileChange) -> u64 {
        let FileChange::Write { offset, bytes } = change else { return 0 };
        let filled = self.holes.range(blocks(*offset, bytes)).count() as u64 * BLOCK_BYTES;
        filled + (offset + bytes.len() as u64).saturating_sub(self.current.len() as u64)
    }

    fn change(&mut self, change: FileChange) {
        match &change {
            FileChange::Length(length) => {
                let end = length / BLOCK_BYTES;
                self.holes.split_off(&end);
                self.holes.extend((self.current.len() as u64).div_ceil(BLOCK_BYTES)..end);
            }
            FileChange::Write { offset, bytes } => {
                for block in blocks(*offset, bytes) {
                    self.holes.remove(&block);
                }
            }
        }
        change.apply(&mut self.current);
        self.unsynced.push(change);
    }

    fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    fn lose_power(&mut self, choose: Choose<'_>) {
        for change in std::mem::take(&mut self.unsynced) {
            match choose(3) {
                0 => {}
                1 => change.apply(&mut self.durable),
                _ => change.apply_torn(&mut self.durable, choose),
            }
        }
        self.current.clone_from(&self.durable);
        self.holes.split_off(&(self.current.len() as u64 / BLOCK_BYTES));
        self.opened_as_database = false;
    }
}

impl FileChange {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Length(length) => set_length(file, *length as usize),
            Self::Write { offset, bytes } => write_at(file, *offset, bytes),
        }
    }

    /// Writes some of the sectors. A change of the length happens or not.
    fn apply_torn(&self, file: &mut Vec<u8>, choose: Choose<'_>) {
        let Self::Write { offset, bytes } = self else {
            if choose(2) == 0 {
                self.apply(file);
            }
            return;
        };
        let mut start = 0;
        while start < bytes.len() {
            let to_boundary = SECTOR_BYTES - (offset + start as u64) % SECTOR_BYTES;
            let end = bytes.len().min(start + to_boundary as usize);
            if choose(2) == 0 {
                write_at(file, offset + start as u64, &bytes[start..end]);
            }
            start = end;
        }
    }
}

fn write_at(file: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = offset as usize;
    let end = start + bytes.len();
    if file.len() < end {
        set_length(file, end);
    }
    file[start..end].copy_from_slice(bytes);
}

/// Works like `resize`, which a debug build runs byte by byte.
fn set_length(file: &mut Vec<u8>, length: usize) {
    file.truncate(length);
    file.extend_from_slice(&vec![0; length - file.len()]);
}

#[derive(Debug)]
struct MemoryFile {
    disk: MemoryDisk,
    content: Arc<Mutex<FileContent>>,
    power_cycle: u64,
}

impl MemoryFile {
    fn powered(&self) -> io::Result<MutexGuard<'_, MemoryDiskState>> {
        let state = self.disk.state();
        if state.power_cycle != self.power_cycle {
            return Err(io::Error::other("power was lost since the file was opened"));
        }
        Ok(state)
    }

    fn change(&self, change: FileChange) -> io::Result<()> {
        let mut state = self.powered()?;
        state.strike(false)?;
        let growth = self.content.lock().growth(&change);
        state.check_space(growth)?;
        self.content.lock().change(change);
        Ok(())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let _state = self.powered()?;
        let content = self.content.lock();
        let bytes = usize::try_from(offset)
            .ok()
            .and_then(|start| content.current.get(start..start.checked_add(out.len())?))
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        let _state = self.powered()?;
        Ok(self.content.lock().current.len() as u64)
    }

    fn make_durable(&self) -> io::Result<()> {
        let mut state = self.powered()?;
        state.strike(true)?;
        self.content.lock().sync();
        Ok(())
    }
}

/// A file that is open as a database. Closing or dropping it releases the file.
#[derive(Debug)]
struct MemoryDatabaseFile(MemoryFile);

impl MemoryDatabaseFile {
    fn release(&self) {
        // After a power loss, another handle may have opened the file.
        if let Ok(_state) = self.0.powered() {
            self.0.content.lock().opened_as_database = false;
        }
    }
}

impl Drop for MemoryDatabaseFile {
    fn drop(&mut self) {
        self.release();
    }
}

impl StorageBackend for MemoryDatabaseFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.bytes()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_at(offset, out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.0.change(FileChange::Length(length))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.make_durable()?)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        let bytes = bytes.to_vec();
        Ok(self.0.change(FileChange::Write { offset, bytes })?)
    }
}

impl DiskFile for MemoryFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let offset = self.bytes()?;
        let bytes = bytes.to_vec();
        self.change(FileChange::Write { offset, bytes })
    }

    fn read_exact_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, out)
    }

    fn length(&self) -> io::Result<u64> {
        self.bytes()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        let _state = self.powered()?;
        Ok(self.content.lock().allocated_bytes())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.make_durable()
    }
}

impl Disk for MemoryDisk {
    fn open_database(&self, name: &str) -> io::Result<Box<dyn StorageBackend>> {
        let mut state = self.state();
        let content = state.files.entry(name.to_owned()).or_default().clone();
        let was_open = std::mem::replace(&mut content.lock().opened_as_database, true);
        if was_open {
            let text = format!("{name} is open already");
            return Err(io::Error::new(io::ErrorKind::WouldBlock, text));
        }
        Ok(Box::new(MemoryDatabaseFile(self.handle(&state, &content))))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state();
        state.strike(false)?;
        let content = Arc::default();
        state.files.insert(name.to_owned(), Arc::clone(&content));
        Ok(Box::new(self.handle(&state, &content)))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let state = self.state();
        let content = state.named(name)?.clone();
        Ok(Box::new(self.handle(&state, &content)))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(self.state().files.contains_key(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().files.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        let content = state.named(from)?.clone();
        state.strike(false)?;
        state.files.remove(from);
        state.files.insert(to.to_owned(), content);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        if state.files.contains_key(name) {
            state.strike(false)?;
            state.files.remove(name);
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.state();
        let free = |bytes_max: u64| bytes_max.saturating_sub(state.used_bytes());
        Ok(state.bytes_max.map_or(u64::MAX, free))
    }
}

#[cfg(test)]
mod memory_disk_test;
