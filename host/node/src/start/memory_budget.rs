//! Scales the caches, buffers and compiler of a node to the memory of its server.

use std::fs;
use std::path::Path;

use quorate_storage::{log, state};

use crate::config::Size;
use crate::settings::Tuning;

/// With this memory, the sizes have their defaults.
const MEMORY_MAX: u64 = 1 << 30;
/// The cache of the data goes on growing up to this memory, because each miss delays the apply thread.
const CACHE_MEMORY_MAX: u64 = 8 << 30;
/// The memtable goes on growing up to this memory, because a larger flush changes more keys in each page that it writes.
/// Above it, the interval of the flushes ends a memtable first. That interval also bounds the replay after a crash.
const MEMTABLE_MEMORY_MAX: u64 = 4 << 30;
/// The budgets for answers and for live queries go on growing up to this memory.
const ANSWERS_MEMORY_MAX: u64 = 4 << 30;
/// The memory for a quick rollback goes on growing up to this memory.
const ROLLBACK_MEMORY_MAX: u64 = 4 << 30;
/// The queues that clients fill go on growing up to this memory.
const QUEUES_MEMORY_MAX: u64 = 2 << 30;
/// With less memory, the sizes do not become smaller.
const MEMORY_MIN: u64 = 256 << 20;

/// Scales the sizes in `tuning` to the configured memory, or else to the available memory.
pub(crate) fn scale(tuning: Tuning, configured: Option<Size>) -> Tuning {
    let memory = configured.map_or_else(available, Size::get);
    let scaled_up_to = |memory_max: u64, bytes: usize| {
        (bytes as u64 * memory.clamp(MEMORY_MIN, memory_max) / MEMORY_MAX) as usize
    };
    let scaled = |bytes: usize| scaled_up_to(MEMORY_MAX, bytes);
    let Tuning { log, state, .. } = tuning;
    Tuning {
        rollback_bytes: scaled_up_to(ROLLBACK_MEMORY_MAX, tuning.rollback_bytes),
        live_query_bytes: scaled_up_to(ANSWERS_MEMORY_MAX, tuning.live_query_bytes),
        log: log::Config {
            tail_bytes: scaled(log.tail_bytes),
            unsynced_bytes_max: scaled(log.unsynced_bytes_max),
            cache_bytes: scaled(log.cache_bytes),
        },
        state: state::Options {
            flush_bytes: scaled_up_to(MEMTABLE_MEMORY_MAX, state.flush_bytes),
            unflushed_bytes_max: scaled_up_to(MEMTABLE_MEMORY_MAX, state.unflushed_bytes_max),
            cache_bytes: scaled_up_to(CACHE_MEMORY_MAX, state.cache_bytes),
            ..state
        },
        ..tuning
    }
}

/// Returns the bytes that the compiler may use. The other half of the memory is for the node.
pub(crate) fn for_compiler(configured: Option<Size>) -> u64 {
    configured.map_or_else(available, Size::get).max(MEMORY_MIN) / 2
}

/// Returns the size of the [budget for answers](quorate_gateway::answer_budget).
pub(crate) fn for_answers(configured: Option<Size>) -> usize {
    (configured.map_or_else(available, Size::get).clamp(MEMORY_MIN, ANSWERS_MEMORY_MAX) / 4)
        as usize
}

/// Returns the bytes for each queue that clients fill: request bodies, long frames, pending commands, and short answers.
/// The share is small, because a request is copied several times on its way into the log.
pub(crate) fn for_each_queue(configured: Option<Size>) -> usize {
    (configured.map_or_else(available, Size::get).clamp(MEMORY_MIN, QUEUES_MEMORY_MAX) / 16)
        as usize
}

fn available() -> u64 {
    // Other systems are assumed to have enough for the defaults, and for the compiler.
    if cfg!(target_os = "linux") { available_in(Path::new("/")) } else { 2 * MEMORY_MAX }
}

/// Returns the memory of the host, or the lowest limit of the control groups of this process. `root` has the
/// directories `proc` and `sys`.
fn available_in(root: &Path) -> u64 {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut limits: Vec<u64> = total(&read(Path::new("proc/meminfo"))).into_iter().collect();
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let [_, controllers, own] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        let (mount, files): (_, &[_]) = if controllers.is_empty() {
            ("sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|controller| controller == "memory") {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        // A container may see its own group as the root of the mount, which is the last ancestor.
        for group in Path::new(own.trim_start_matches('/')).ancestors() {
            let limit = |file| read(&Path::new(mount).join(group).join(file)).trim().parse::<u64>();
            limits.extend(files.iter().filter_map(|file| limit(file).ok()));
        }
    }
    limits.into_iter().min().unwrap_or(MEMORY_MAX)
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
        assert_eq!(cache(Size::gib(1)), 32 << 20);
        assert_eq!(cache(Size::mib(512)), 16 << 20);
        assert_eq!(cache(Size::mib(1)), 8 << 20);
        assert_eq!(total("MemTotal:       24576 kB\nMemFree: 1 kB\n"), Some(24 << 20));
    }

    #[test]
    fn memtables_take_at_most_an_eighth_of_the_memory() {
        let state = |memory| scale(Tuning::default(), Some(memory)).state;
        for memory in [Size::mib(256), Size::gib(1), Size::gib(4), Size::gib(64)] {
            assert!(state(memory).unflushed_bytes_max as u64 <= memory.get() / 8);
        }
        assert_eq!(state(Size::gib(1)).flush_bytes, 48 << 20);
        assert_eq!(state(Size::gib(64)).flush_bytes, 192 << 20);
    }

    #[test]
    fn lowest_limit_of_both_versions_of_control_groups_counts() {
        for (groups, file, limit, expected) in [
            ("0::/a/b", "a/memory.max", "1000\n", 1000),
            ("0::/a/b", "a/b/memory.high", "2000\n", 2000),
            ("0::/a/b", "a/b/memory.max", "max\n", 8192),
            ("4:cpu:/x\n3:memory:/a\n0::/", "memory/a/memory.limit_in_bytes", "3000\n", 3000),
            ("3:cpu,memory:/docker/id", "memory/memory.limit_in_bytes", "4000\n", 4000),
            ("3:memory:/", "memory/memory.limit_in_bytes", "9223372036854771712\n", 8192),
        ] {
            let root = tempfile::tempdir().expect("a directory can be created");
            let file = format!("sys/fs/cgroup/{file}");
            let files = [("proc/meminfo", "MemTotal: 8 kB"), ("proc/self/cgroup", groups)];
            for (file, text) in files.into_iter().chain([(file.as_str(), limit)]) {
                let file = root.path().join(file);
                fs::create_dir_all(file.parent().expect("a directory")).expect("it is created");
                fs::write(file, text).expect("it is written");
            }
            assert_eq!(available_in(root.path()), expected, "{groups} {file}");
        }
    }

    #[test]
    fn answers_and_queues_follow_the_memory() {
        let mib = |memory| [for_answers(Some(memory)) >> 20, for_each_queue(Some(memory)) >> 20];
        assert_eq!(mib(Size::mib(1)), [64, 16]);
        assert_eq!(mib(Size::mib(512)), [128, 32]);
        assert_eq!(mib(Size::gib(64)), [1024, 128]);
    }

    #[test]
    fn rollback_gets_a_sixteenth_of_the_memory() {
        let mib = |memory| scale(Tuning::default(), Some(memory)).rollback_bytes >> 20;
        assert_eq!([Size::mib(256), Size::gib(1), Size::gib(64)].map(mib), [16, 64, 256]);
    }

    #[test]
    fn live_queries_get_an_eighth_of_the_memory() {
        let mib = |memory| scale(Tuning::default(), Some(memory)).live_query_bytes >> 20;
        assert_eq!([Size::mib(512), Size::gib(2), Size::gib(64)].map(mib), [64, 256, 512]);
    }

    #[test]
    fn compiler_gets_half_of_the_memory() {
        assert_eq!(for_compiler(Some(Size::mib(512))), 256 << 20);
        assert_eq!(for_compiler(Some(Size::mib(1))), 128 << 20);
    }
}
