//! Notices saved files, for `quorate dev --watch`. It polls, which works on every file system, and whichever way an
//! editor saves.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::sleep;
use walkdir::{DirEntry, WalkDir};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time without a change after which an editor has finished saving.
const QUIET_TIME: Duration = Duration::from_millis(40);
/// The timestamps of a file system can be behind the system clock by up to this time.
const CLOCK_TICK: Duration = Duration::from_millis(20);

/// The files of a project.
#[derive(Debug, Clone)]
pub(super) struct Sources {
    /// Files and directories. They need not exist.
    pub(super) paths: Vec<PathBuf>,
    /// Within directories, only files with these extensions count. Others belong to editors, or are
    /// generated.
    pub(super) extensions: &'static [&'static str],
}

/// The state of the files at one moment.
#[derive(Debug)]
pub(super) struct SourceState {
    files: BTreeMap<PathBuf, Stamp>,
    time: SystemTime,
}

/// The metadata that shows whether a file was saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    modified: SystemTime,
    /// Unlike `modified`, this also changes with a rename.
    changed: SystemTime,
}

impl Stamp {
    fn of(file: &Metadata) -> Self {
        let changed = Duration::new(file.ctime().max(0) as u64, file.ctime_nsec() as u32);
        let modified = file.modified().unwrap_or(UNIX_EPOCH);
        Self { inode: file.ino(), bytes: file.len(), modified, changed: UNIX_EPOCH + changed }
    }
}

impl Sources {
    pub(super) fn state(&self) -> SourceState {
        let mut state = SourceState { files: BTreeMap::new(), time: SystemTime::now() };
        for path in &self.paths {
            self.add(path, &mut state.files);
        }
        state
    }

    /// Adds the stamp of a file to `files`, or the stamps of all source files below a directory.
    fn add(&self, path: &Path, files: &mut BTreeMap<PathBuf, Stamp>) {
        let is_watched = |entry: &DirEntry| {
            let name = entry.file_name();
            let is_skipped = name.as_encoded_bytes().starts_with(b".")
                || ["target", "node_modules"].iter().any(|skipped| name == *skipped);
            let extension = entry.path().extension().unwrap_or_default();
            let is_source = self.extensions.iter().any(|wanted| extension == *wanted);
            entry.depth() == 0 || (!is_skipped && (is_source || entry.file_type().is_dir()))
        };
        for entry in WalkDir::new(path).into_iter().filter_entry(is_watched).flatten() {
            // The stamp of a symbolic link is that of its target.
            if let Ok(metadata) = fs::metadata(entry.path())
                && !metadata.is_dir()
            {
                files.insert(entry.into_path(), Stamp::of(&metadata));
            }
        }
    }

    /// Returns true if a file was saved or deleted since `before`. The list of paths may have changed since then.
    pub(super) fn have_changed(&self, before: &SourceState) -> bool {
        let now = self.state();
        // A file that still exists, but is no longer watched, is not a change.
        let is_gone = |path: &PathBuf| !now.files.contains_key(path) && !path.exists();
        before.files.keys().any(is_gone) || now.saved_since(before).next().is_some()
    }

    /// Waits until a file was saved since `before`. Cancel-safe.
    pub(super) async fn wait_for_change(&self, before: &SourceState) {
        while !self.have_changed(before) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the state for the next build, once the files have stopped changing. `before` is the state of the
    /// last build.
    pub(super) async fn settle(&self, before: &SourceState) -> SourceState {
        let mut state = self.state();
        loop {
            sleep(QUIET_TIME).await;
            if !self.have_changed(&state) {
                break;
            }
            state = self.state();
        }
        state.touch_renamed_files(before);
        // Touching a file changes its stamp, which must not count as another save. So read the state again.
        self.state()
    }
}

impl SourceState {
    /// An editor may save by renaming an older file. That file keeps its modification time, so the compiler would treat
    /// it as unchanged. This sets the time of such files to now.
    fn touch_renamed_files(&self, before: &Self) {
        for (path, stamp) in self.saved_since(before) {
            if stamp.modified < before.time {
                let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
            }
        }
    }

    fn saved_since(&self, before: &Self) -> impl Iterator<Item = (&PathBuf, &Stamp)> {
        self.files.iter().filter(move |(path, stamp)| match before.files.get(*path) {
            Some(known) => known != *stamp,
            // Either the file is new, or it was not watched before. Its time tells these cases apart.
            None => stamp.changed + CLOCK_TICK >= before.time,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_way_of_saving_is_noticed_and_files_of_editors_are_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        let write = |name: &str, text: &str| fs::write(path(name), text).expect("a write");
        let sources = Sources { paths: vec![directory.path().to_owned()], extensions: &["rs"] };
        write("lib.rs", "1");
        // This file gets an old modification time. It is later renamed to `lib.rs`, which must then be touched.
        write("lib.rs.new", "3");
        let old = File::open(path("lib.rs.new")).and_then(|file| file.set_modified(UNIX_EPOCH));
        old.expect("a time");

        let mut state = sources.state();
        // Temporary files of Vim (also 4913) and Emacs, and a generated client.
        for name in [".lib.rs.swp", "lib.rs~", ".#lib.rs", "4913", "client.ts"] {
            write(name, "");
        }
        assert!(!sources.have_changed(&state));

        let rename = || fs::rename(path("lib.rs.new"), path("lib.rs")).expect("a rename");
        let remove = || fs::remove_file(path("more.rs")).expect("a removal");
        let saves: [&dyn Fn(); 4] =
            [&|| write("lib.rs", "22"), &rename, &|| write("more.rs", ""), &remove];
        for save in saves {
            save();
            assert!(sources.have_changed(&state));
            state = sources.settle(&state).await;
            assert!(!sources.have_changed(&state));
        }
        assert_ne!(state.files[&path("lib.rs")].modified, UNIX_EPOCH, "cargo would not build it");
    }
}
