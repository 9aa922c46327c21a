//! A state store over a disk in memory, for unit tests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::{Options, StateStore};
use quorate_storage::{Identity, LogDurability, LogPosition};

pub(crate) type Writes = BTreeMap<Vec<u8>, Option<Arc<[u8]>>>;

const IDENTITY: Identity = Identity { cluster: [7; 16], node: 1, incarnation: [9; 16] };

/// A log whose writes are durable at once.
#[derive(Debug)]
struct DurableLog;

impl LogDurability for DurableLog {
    fn newest_sequence(&self) -> u64 {
        0
    }

    fn wait_durable(&self, _sequence: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// Opens a store that flushes only on request.
pub(crate) fn open(disk: &MemoryDisk) -> StateStore {
    let options = Options {
        flush_interval: Duration::from_secs(1_000_000),
        flush_bytes: usize::MAX,
        ..Options::default()
    };
    let (disk, driver) = (Arc::new(disk.clone()), Driver::simulation(1, 0));
    StateStore::open(disk, driver, Arc::new(DurableLog), IDENTITY, options).unwrap()
}

pub(crate) fn at(index: u64) -> LogPosition {
    LogPosition { term: 3, index }
}

/// Runs a test with a paused clock.
pub(crate) fn simulate<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test)
}
