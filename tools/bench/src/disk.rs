//! Measures the time of an fdatasync on the disk of the nodes. No durable command can be faster.

use std::env;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::closed_loop::{Latencies, Record};

const WRITES: usize = 500;
const PAGE_BYTES: usize = 4096;

/// Creates a directory beside this program. The system's directory for temporary files may be in memory.
pub(crate) fn temporary_folder() -> Result<TempDir> {
    let program = env::current_exe()?;
    Ok(TempDir::new_in(program.parent().context("the program is in a folder")?)?)
}

/// Appends pages to a file in `folder`, with an fdatasync after each. Returns the times of the
/// fdatasyncs.
pub(crate) fn fdatasync(folder: &Path) -> Result<Latencies> {
    let path = folder.join("fdatasync");
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("open {}", path.display()))?;
    let page = [0x5a; PAGE_BYTES];
    let mut times = Latencies::default();
    for _ in 0..WRITES {
        file.write_all(&page)?;
        let started = Instant::now();
        file.sync_data()?;
        times.add(started.elapsed());
    }
    std::fs::remove_file(path)?;
    Ok(times)
}
