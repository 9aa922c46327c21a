//! Protects a node from a full disk, on which a write would fail and stop the node.
//!
//! The node calls [`Reserve::look`] at its start, and then regularly. Suppose that its disk slowly fills up:
//!
//! 1. A flush copies a page of `state.redb` for each changed key, so a few commands can need a lot of space. `look`
//!    therefore returns a *budget* for the unflushed changes. As the budget shrinks, the node flushes earlier.
//! 2. When a copy of all data would no longer fit, the disk is *tight*. A leader then runs one command at a time.
//! 3. When little space is left, the node removes the *reserve*, a file whose only purpose is to occupy space. The
//!    [`Level`] is now `Low`: the data must not grow. The freed space is for the entries that the node has already
//!    accepted, and for commands that delete data.
//! 4. When that space is nearly used up too, the level is `Full`, and commands are refused.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use super::disk::Disk;

pub const FILE: &str = "reserve";
/// The disk is never [tight](Reserve::is_tight) if its free space is at least this many times the size of the reserve.
const AMPLE_RESERVES: u64 = 16;

/// The reserve file of a data directory, and the state of the disk. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reserve {
    inner: Arc<ReserveInner>,
}

#[derive(Debug)]
struct ReserveInner {
    disk: Arc<dyn Disk>,
    /// Size of the reserve file.
    bytes: u64,
    /// A [`Level`] as a number.
    level: AtomicU8,
    is_tight: AtomicBool,
}

/// The amount of free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    Enough = 0,
    /// The data must not grow.
    Low = 1,
    /// All writes that the node is able to refuse must be refused.
    Full = 2,
}

/// The sizes, in bytes, that [`Reserve::look`] must know to judge whether the free space is enough.
#[derive(Debug, Clone, Copy, Default)]
pub struct Needs {
    /// Maximum number of bytes that the node must still flush for the entries that it has accepted.
    pub unwritten: u64,
    /// Bytes of the free pages inside `state.redb`, which new data can overwrite. They do not count as free disk space,
    /// because the log cannot use them, and redb reuses a page only after all its readers have ended.
    pub reusable: u64,
    /// Maximum size of the live data in `state.redb`. A flush that changes every page copies this many bytes.
    pub copyable: u64,
}

impl Reserve {
    /// Sets the size of the reserve to `bytes`. Only [`Reserve::look`] creates the file. With 0 there is no reserve,
    /// and the level is always [`Level::Enough`].
    pub fn new(disk: Arc<dyn Disk>, bytes: u64) -> Self {
        let level = AtomicU8::new(Level::Enough as u8);
        let is_tight = AtomicBool::new(false);
        Self { inner: Arc::new(ReserveInner { disk, bytes, level, is_tight }) }
    }

    /// Returns the level that the last [`Reserve::look`] found.
    pub fn level(&self) -> Level {
        match self.inner.level.load(Ordering::Relaxed) {
            0 => Level::Enough,
            1 => Level::Low,
            _ => Level::Full,
        }
    }

    /// Returns true if the data must not grow.
    pub fn is_low(&self) -> bool {
        self.level() >= Level::Low
    }

    /// Returns true if all writes that the node is able to refuse must be refused.
    pub fn is_full(&self) -> bool {
        self.level() == Level::Full
    }

    /// Returns true if the flush of an entry with many commands might not fit on the disk. Commands must
    /// then run one at a time, because the number of keys that a command changes is unknown in advance.
    pub fn is_tight(&self) -> bool {
        self.inner.is_tight.load(Ordering::Relaxed)
    }

    /// Returns the size beyond which old entries of the log should be purged. On a nearly full disk, the log must stay
    /// small, so that the space of the removed reserve remains for commands that delete data.
    pub fn log_bytes_max(&self) -> u64 {
        if self.is_low() { self.inner.bytes / 2 } else { u64::MAX }
    }

    /// Returns a message for operators if the disk lacks space.
    pub fn problem(&self) -> Option<&'static str> {
        match self.level() {
            Level::Enough => None,
            Level::Low => Some("the disk is nearly full, and commands must not let the data grow"),
            Level::Full => Some("the disk is full, and commands are refused"),
        }
    }

    /// Checks the free disk space, and updates the reserve file, the level and [`Reserve::is_tight`]. Returns the
    /// budget for unflushed changes, in bytes on the disk. Blocks.
    ///
    /// The level depends on the space that will be left after the pending flushes. For a reserve of 100 MB:
    ///
    /// | space left | effect |
    /// |---|---|
    /// | 300 MB or more | the file is created if it is missing, and the level is `Enough` |
    /// | 100 to 300 MB, with the file | the file stays, and the level is `Enough` |
    /// | 100 to 300 MB, without the file | the file is not created yet, and a level `Low` stays |
    /// | less than 100 MB | the file is removed, and the level is `Low`, or `Full` below 25 MB |
    ///
    /// # Errors
    /// If the free space is unknown, or the file cannot be removed. A file that cannot be created
    /// is not an error: it means that there is too little space.
    pub fn look(&self, needs: Needs) -> io::Result<u64> {
        let reserve_bytes = self.inner.bytes;
        if reserve_bytes == 0 {
            return Ok(u64::MAX);
        }
        let free = self.inner.disk.free_bytes()?;
        self.update_level(free, needs)?;
        self.update_tightness(free, needs.copyable);
        // The budget is half of the space beyond the reserve, because another flush may begin before the next check.
        // The lower bound lets the node make progress on a nearly full disk.
        Ok((free.saturating_sub(reserve_bytes) / 2).max(reserve_bytes / 16))
    }

    /// Sets the level, and creates or removes the file, by the table of [`Reserve::look`].
    fn update_level(&self, free: u64, needs: Needs) -> io::Result<()> {
        let left = free.saturating_sub(needs.unwritten);
        let level = if self.inner.disk.exists(FILE)? {
            self.keep_or_remove_file(left)?
        } else {
            self.level_without_file(left, needs.reusable)?
        };
        self.set_level(level, free);
        Ok(())
    }

    /// Removes the reserve file if too little space is `left`. Returns the new level.
    fn keep_or_remove_file(&self, left: u64) -> io::Result<Level> {
        if left >= self.inner.bytes {
            return Ok(Level::Enough);
        }
        self.inner.disk.remove(FILE)?;
        // `left` does not include the freed space yet. So the next check decides whether the disk is full.
        Ok(Level::Low)
    }

    /// Returns the new level while the reserve file is missing. Creates the file if enough space is `left`.
    fn level_without_file(&self, left: u64, reusable: u64) -> io::Result<Level> {
        let reserve_bytes = self.inner.bytes;
        let enough_space = reserve_bytes.saturating_mul(3);
        if left < reserve_bytes / 4 {
            return Ok(Level::Full);
        }
        if left < reserve_bytes {
            return Ok(Level::Low);
        }
        if left >= enough_space {
            return self.create_file();
        }
        // The exception to the table: deleting data frees no disk space, but only pages inside `state.redb`. The level
        // must still return to `Enough` then. With 300 MB of such pages, new data can go there, and only the log needs
        // the disk. So 150 MB left are enough.
        let state_has_room = reusable >= enough_space;
        if state_has_room && left >= reserve_bytes + reserve_bytes / 2 {
            return Ok(Level::Enough);
        }
        // There is no room for the reserve file yet. `Full` becomes `Low`, and the other levels stay.
        Ok(self.level().min(Level::Low))
    }

    /// Tries to create the reserve file. Returns the new level, which is `Low` if the file cannot be created.
    fn create_file(&self) -> io::Result<Level> {
        if let Err(error) = self.inner.disk.allocate(FILE, self.inner.bytes) {
            if !self.is_low() {
                tracing::warn!(%error, "cannot create the reserve file");
            }
            self.inner.disk.remove(FILE)?;
            return Ok(Level::Low);
        }
        Ok(Level::Enough)
    }

    /// The disk is tight if a copy of all data would not fit, unless the free space is ample anyway.
    fn update_tightness(&self, free: u64, copyable: u64) {
        let ample_space = self.inner.bytes.saturating_mul(AMPLE_RESERVES);
        let is_tight = free < copyable.min(ample_space);
        let was_tight = self.inner.is_tight.swap(is_tight, Ordering::Relaxed);
        if is_tight && !was_tight {
            tracing::warn!(
                free,
                "the disk has less free space than data, so commands run one at a time"
            );
        }
    }

    /// `free` is only for the message that is logged if the level changes.
    fn set_level(&self, level: Level, free: u64) {
        let before = self.level();
        self.inner.level.store(level as u8, Ordering::Relaxed);
        if level != before {
            match self.problem() {
                Some(problem) => tracing::warn!(free, "{problem}"),
                None => tracing::info!(free, "the disk has enough free space again"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_disk::MemoryDisk;

    const NOTHING: Needs = Needs { unwritten: 0, reusable: 0, copyable: 0 };

    fn fill(disk: &MemoryDisk, name: &str, bytes: usize) {
        let mut file = disk.create(name).unwrap();
        file.append(&vec![1; bytes]).unwrap();
        file.sync().unwrap();
    }

    /// Limits the disk to `disk_bytes`, and returns a reserve of 100 bytes on it.
    fn reserve(disk: &MemoryDisk, disk_bytes: u64) -> Reserve {
        disk.limit_bytes(Some(disk_bytes));
        Reserve::new(Arc::new(disk.clone()), 100)
    }

    #[test]
    fn reserve_is_removed_before_the_disk_is_full_and_created_again() {
        let disk = MemoryDisk::new();
        let reserve = reserve(&disk, 1000);
        reserve.look(NOTHING).unwrap();
        assert!(disk.exists(FILE).unwrap() && !reserve.is_low());
        fill(&disk, "data", 850);
        reserve.look(NOTHING).unwrap();
        assert!(!disk.exists(FILE).unwrap() && reserve.is_low());
        assert_eq!(disk.free_bytes().unwrap(), 150);
        // The file would fit again, but it is created only with 300 bytes free.
        reserve.look(NOTHING).unwrap();
        assert_eq!(reserve.level(), Level::Low);
        // This leaves 20 bytes, less than a quarter of the reserve.
        fill(&disk, "more", 130);
        reserve.look(NOTHING).unwrap();
        assert_eq!(reserve.level(), Level::Full);
        disk.remove("data").unwrap();
        reserve.look(NOTHING).unwrap();
        assert!(disk.exists(FILE).unwrap() && !reserve.is_low());
    }

    #[test]
    fn reserve_is_removed_while_accepted_data_still_fits() {
        let disk = MemoryDisk::new();
        let reserve = reserve(&disk, 1000);
        reserve.look(NOTHING).unwrap();
        // Beside the reserve file, 900 bytes are free. The file stays as long as the flushes leave 100 of them.
        reserve.look(Needs { unwritten: 800, ..NOTHING }).unwrap();
        assert!(!reserve.is_low());
        reserve.look(Needs { unwritten: 801, ..NOTHING }).unwrap();
        assert!(reserve.is_low() && !disk.exists(FILE).unwrap());
    }

    /// The first check in the loop removes the file, so that 300 bytes are free. That would suffice to create it again,
    /// but the second check must subtract the 120 unwritten bytes, and still refuse new data.
    #[test]
    fn reserve_is_not_created_in_space_that_accepted_data_needs() {
        let disk = MemoryDisk::new();
        let reserve = reserve(&disk, 300);
        reserve.look(NOTHING).unwrap();
        for _ in 0..2 {
            reserve.look(Needs { unwritten: 120, ..NOTHING }).unwrap();
            assert!(reserve.is_low() && !disk.exists(FILE).unwrap());
        }
        reserve.look(NOTHING).unwrap();
        assert!(!reserve.is_low() && disk.exists(FILE).unwrap());
    }

    /// `state.redb` does not shrink when data is deleted, but new data can overwrite the deleted data. That space
    /// counts only if one and a half reserves, here 150 bytes, are also free for the log.
    #[test]
    fn reusable_space_counts_only_if_the_log_has_free_space() {
        let disk = MemoryDisk::new();
        let reserve = reserve(&disk, 50);
        let deleted = Needs { reusable: 1000, ..NOTHING };
        reserve.look(deleted).unwrap();
        assert!(reserve.is_low());
        disk.limit_bytes(Some(200));
        reserve.look(NOTHING).unwrap();
        assert!(reserve.is_low());
        reserve.look(deleted).unwrap();
        assert!(!reserve.is_low());
        reserve.look(Needs { unwritten: 101, ..deleted }).unwrap();
        assert!(reserve.is_low());
    }

    #[test]
    fn disk_is_tight_if_a_copy_of_the_data_would_not_fit() {
        let is_tight = |disk_bytes, copyable| {
            let reserve = reserve(&MemoryDisk::new(), disk_bytes);
            reserve.look(Needs { copyable, ..NOTHING }).unwrap();
            reserve.is_tight()
        };
        assert!(is_tight(1000, 1001));
        // 1,600 bytes are `AMPLE_RESERVES` times the reserve, so the size of the data does not matter then.
        assert!(!is_tight(1000, 1000) && !is_tight(1600, 1_000_000));
    }

    #[test]
    fn reserve_of_zero_bytes_never_refuses() {
        let disk = MemoryDisk::new();
        disk.limit_bytes(Some(0));
        let reserve = Reserve::new(Arc::new(disk), 0);
        reserve.look(NOTHING).unwrap();
        assert!(!reserve.is_low());
    }
}
