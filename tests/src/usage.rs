//! Reads the state of a process from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

/// Memory and CPU time of a process.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Resident memory now.
    pub resident_bytes: u64,
    /// Largest resident memory since the start.
    pub peak_bytes: u64,
    /// CPU time of all threads since the start.
    pub cpu: Duration,
    pub threads: u64,
}

/// Returns the fields of a `stat` file after the name, which may contain spaces.
fn after_name(stat: &str) -> Result<&str> {
    let (_, fields) = stat.rsplit_once(')').context("stat without a name")?;
    Ok(fields)
}

impl Usage {
    /// Reads the usage of a process.
    ///
    /// # Errors
    /// Returns an error if `/proc` cannot be read.
    pub fn of(process: u32) -> Result<Self> {
        let folder = format!("/proc/{process}");
        let stat = fs::read_to_string(format!("{folder}/stat"))?;
        // utime and stime are fields 14 and 15.
        let ticks = after_name(&stat)?
            .split_whitespace()
            .skip(11)
            .take(2)
            .map(str::parse::<u64>)
            .sum::<Result<u64, _>>()?;
        let per_second = rustix::param::clock_ticks_per_second();
        let pages = fs::read_to_string(format!("{folder}/statm"))?;
        let resident = pages.split(' ').nth(1).context("statm without resident pages")?;
        let status = fs::read_to_string(format!("{folder}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|rest| rest.trim().strip_suffix(" kB"));
        let peak = peak.context("status without VmHWM")?;
        let threads = status.lines().find_map(|line| line.strip_prefix("Threads:"));
        Ok(Self {
            threads: threads.context("status without threads")?.trim().parse()?,
            peak_bytes: peak.parse::<u64>()? << 10,
            resident_bytes: resident.parse::<u64>()? * rustix::param::page_size() as u64,
            cpu: Duration::from_secs(ticks) / u32::try_from(per_second)?,
        })
    }
}

/// Returns true if all threads of a process are paused. A thread in a system call, such as fsync, pauses
/// only after the call.
pub(crate) fn is_paused(process: u32) -> Result<bool> {
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let stat = fs::read_to_string(thread?.path().join("stat"))?;
        // The state follows the name.
        if !after_name(&stat)?.trim_start().starts_with('T') {
            return Ok(false);
        }
    }
    Ok(true)
}
