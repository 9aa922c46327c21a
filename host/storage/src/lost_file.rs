//! Notices that another program has deleted, moved or replaced a file that this node has open.
//!
//! Writes to such a file still succeed, but the next start does not find them. So the log acknowledges a write only if
//! both files are still in their places afterwards.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::{log, state};

/// The files without which a node has lost data.
const NEEDED_FILES: [&str; 2] = [log::FILE, state::FILE];

/// An open file whose path leads to nothing, or to a different file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostFile {
    pub path: PathBuf,
}

impl std::error::Error for LostFile {}

impl fmt::Display for LostFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} was deleted, moved or replaced, so this node acknowledges nothing more. Do not stop it yet, because \
             it still has the data open. Unless the other nodes serve, save that data with \
             `quorate snapshot save FILE --stale`. See \"Deleted files\" in the manual",
            self.path.display()
        )
    }
}

/// The databases that this process has opened in its data directory. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct OpenDatabases {
    inodes: Arc<RwLock<BTreeMap<PathBuf, Inode>>>,
    /// The result of the last check.
    lost: watch::Sender<Option<LostFile>>,
}

/// Identifies a file. The system does not give these numbers to another file while this one is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    fn at(path: &Path) -> io::Result<Self> {
        // Do not ask for the file's times. Once they are read, Linux 6.13 and later give the next write an exact time,
        // which changes the inode. On ext4 without a journal, each sync of the log would then write that inode too.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
            // Old kernels and some sandboxes lack this call.
            if let Ok(found) = statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
                let device = makedev(found.stx_dev_major, found.stx_dev_minor);
                return Ok(Self { device, number: found.stx_ino });
            }
        }
        let metadata = fs::metadata(path)?;
        Ok(Self { device: metadata.dev(), number: metadata.ino() })
    }

    /// Returns false if the file system gives no answer, because only a failed write shows that a disk is broken.
    fn is_gone_from(self, path: &Path) -> bool {
        match Self::at(path) {
            Ok(found) => found != self,
            Err(error) => {
                matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
            }
        }
    }
}

impl OpenDatabases {
    /// Checks that the log and the state are still in their places. Blocks.
    pub fn check(&self) -> Result<(), LostFile> {
        let inodes = self.inodes.read();
        let is_needed = |path: &Path| NEEDED_FILES.iter().any(|name| path.ends_with(name));
        let gone = inodes.iter().find(|(path, inode)| is_needed(path) && inode.is_gone_from(path));
        let lost = gone.map(|(path, _)| LostFile { path: path.clone() });
        self.lost.send_if_modified(|known| std::mem::replace(known, lost.clone()) != lost);
        lost.map_or(Ok(()), Err)
    }

    /// Returns the result of the last check, without asking the disk.
    pub fn lost(&self) -> Option<LostFile> {
        self.lost.borrow().clone()
    }

    /// Waits until a check has found all files in their places. Cancel-safe.
    pub async fn wait_until_in_place(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.lost.subscribe().wait_for(Option::is_none).await;
    }

    /// Records the file that was just opened at `path`.
    pub(crate) fn add(&self, path: &Path) -> io::Result<()> {
        self.inodes.write().insert(path.to_owned(), Inode::at(path)?);
        Ok(())
    }

    /// Renames a file. No check runs between the change of the directory and that of this record.
    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inodes = self.inodes.write();
        fs::rename(from, to)?;
        match inodes.remove(from) {
            Some(inode) => inodes.insert(to.to_owned(), inode),
            None => inodes.remove(to),
        };
        Ok(())
    }

    /// Call this before the node itself removes a file.
    pub(crate) fn forget(&self, path: &Path) {
        self.inodes.write().remove(path);
    }
}

#[cfg(test)]
mod lost_file_test;
