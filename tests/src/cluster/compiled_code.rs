//! Machine code of the built-in modules, shared by all clusters.
//!
//! A debug build compiles a module for seconds, which would be most of the time of a test. So the
//! first cluster leaves the cache of one node to the others.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use tempfile::NamedTempFile;

use super::Settings;
use crate::Profile;

/// Directory of the cache in a data directory.
const CACHE: &str = "code";

#[derive(Debug)]
pub(super) struct CompiledCode {
    directory: PathBuf,
    binary: PathBuf,
}

impl CompiledCode {
    /// Returns `None` for a cluster whose nodes must compile their first module themselves.
    pub(super) fn of(settings: &Settings, binary: &Path) -> Option<Self> {
        let is_shared = ["kv", "counter", "work-queue"].contains(&settings.module.as_str())
            && settings.profile == Profile::Dev
            && settings.binary.is_none()
            && settings.data.is_none();
        let directory = binary.with_file_name("clusters").join(CACHE).join(&settings.module);
        is_shared.then(|| Self { directory, binary: binary.to_owned() })
    }

    /// Fills the cache of a node before its first start. Leaves out code of an earlier build.
    pub(super) fn copy_to(&self, data_dir: &Path) -> Result<()> {
        let built = fs::metadata(&self.binary)?.modified()?;
        let cache = data_dir.join(CACHE);
        DirBuilder::new().recursive(true).mode(0o700).create(&cache)?;
        fs::create_dir_all(&self.directory)?;
        for file in code_files(&self.directory)? {
            if file.metadata()?.modified()? > built {
                fs::copy(file.path(), cache.join(file.file_name()))?;
            }
        }
        Ok(())
    }

    /// Keeps the cache of a node. Other processes never see half a file.
    pub(super) fn copy_from(&self, data_dir: &Path) -> Result<()> {
        for file in code_files(&data_dir.join(CACHE))? {
            let copy = NamedTempFile::new_in(&self.directory)?;
            fs::copy(file.path(), &copy)?;
            copy.persist(self.directory.join(file.file_name()))?;
        }
        Ok(())
    }
}

fn code_files(directory: &Path) -> Result<Vec<fs::DirEntry>> {
    let mut files = fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.path().extension().is_some_and(|extension| extension == "code"));
    Ok(files)
}
