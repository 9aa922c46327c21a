//! Scales the caches, buffers and compiler of a node to the memory of its server.

use std::fs;
use std::path::Path;

use quorate_storage::{log, state};

use super::raft_group::Tuning;
use crate::config::Size;

/// With this memory or more, the sizes have their defaults.
const MEMORY_MAX: u64 = 1 << 30;
/// With less memory, the sizes do not become smaller.
const MEMORY_MIN: u64 = 256 << 20;

/// Scales the sizes in `tuning` to the configured memory, or else to the available memory.
pub(super) fn scale(tuning: Tuning, configured: Option<Size>) -> Tuning {
    let memory = configured.map_or_else(available, Size::get).clamp(MEMORY_MIN, MEMORY_MAX);
    let scaled = |bytes: usize| (bytes as u64 * memory / MEMORY_MAX) as usize;
    let Tuning { log, state, .. } = tuning;
    Tuning {
        log: log::Config {
            tail_bytes: scaled(log.tail_bytes),
            unsynced_bytes_max: scaled(log.unsynced_bytes_max),
            cache_bytes: scaled(log.cache_bytes),
        },
        state: state::Options {
            flush_bytes: scaled(state.flush_bytes),
            unflushed_bytes_max: scaled(state.unflushed_bytes_max),
            cache_bytes: scaled(state.cache_bytes),
            ..state
        },
        ..tuning
    }
}

/// Returns the bytes that the compiler may use. The other half of the memory is for the node.
pub(super) fn for_compiler(configured: Option<Size>) -> u64 {
    configured.map_or_else(available, Size::get).max(MEMORY_MIN) / 2
}

/// Returns the memory of this server, or the lowest limit of the control groups (version 2) of this
/// process.
fn available() -> u64 {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let own = read(Path::new("/proc/self/cgroup"));
    let own = own.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let groups = Path::new(own).ancestors();
    let limits = groups.filter_map(|group| {
        let limit = Path::new("/sys/fs/cgroup").join(group).join("memory.max");
        read(&limit).trim().parse().ok()
    });
    limits.chain(total(&read(Path::new("/proc/meminfo")))).min().unwrap_or(MEMORY_MAX)
}

fn total(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_memory_means_small_caches() {
        let cache = |memory| scale(Tuning::default(), Some(memory)).state.cache_bytes;
        assert_eq!(cache(Size::gib(64)), 256 << 20);
        assert_eq!(cache(Size::mib(512)), 128 << 20);
        assert_eq!(cache(Size::mib(1)), 64 << 20);
        assert_eq!(total("MemTotal:       24576 kB\nMemFree: 1 kB\n"), Some(24 << 20));
    }

    #[test]
    fn compiler_gets_half_of_the_memory() {
        assert_eq!(for_compiler(Some(Size::mib(512))), 256 << 20);
        assert_eq!(for_compiler(Some(Size::mib(1))), 128 << 20);
    }
}
