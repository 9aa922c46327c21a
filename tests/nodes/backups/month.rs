//! The number of objects after a month. The entries are made up, because no node could write them in time.

use std::cell::RefCell;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_backup::{ClusterId, Contact, Result, Source, SourceSnapshot};
use quorate_core::entry::Entry;
use quorate_core::keys;
use quorate_core::records::{Record as _, StateMeta};
use quorate_core::snapshot::{CHUNK_BYTES_MAX, SnapshotEncoder, SnapshotHeader};
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::log::{EntryKind, LogEntry};
use quorate_storage::segment::{CommittedEntry, LogPart, Segment};

use super::fixture::Backup;

const CLUSTER: [u8; 16] = [1; 16];
const DAY_US: u64 = 24 * 3_600_000_000;

/// A cluster that has a new entry at each request.
struct Busy {
    clock: Driver,
    /// The clock jumps by this much at each request.
    jump_us: i64,
    /// The time of each entry.
    times: RefCell<Vec<u64>>,
}

#[async_trait(?Send)]
impl Source for Busy {
    async fn connect(&self) -> Result<Contact> {
        Ok(Contact { cluster: ClusterId(CLUSTER), last_index: None })
    }

    async fn log(&self, _: ClusterId, from: u64) -> Result<LogPart> {
        self.clock.shift_wall_clock(self.jump_us);
        let mut times = self.times.borrow_mut();
        times.push(self.clock.wall_us());
        let entries = (from..).zip(&times[from as usize..]).map(|(index, &time_us)| {
            let content = Entry { time_us, seed: Default::default(), operations: Vec::new() };
            let (position, content) = (LogPosition { term: 1, index }, content.encode().into());
            let entry = LogEntry { position, kind: EntryKind::Normal, content };
            CommittedEntry { entry, skips: Vec::new() }
        });
        Ok(LogPart::Entries(Segment { cluster: CLUSTER, hash: None, entries: entries.collect() }))
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let times = self.times.borrow();
        let (index, time_us) = (times.len() as u64 - 1, times[times.len() - 1]);
        let header =
            SnapshotHeader { cluster: CLUSTER, term: 1, index, membership: vec![], keys: 1 };
        let mut encoder = SnapshotEncoder::new(Vec::new(), &header, CHUNK_BYTES_MAX).unwrap();
        let meta = StateMeta { time_us, hash: [0; 32], sessions: 0, hook_failures: 0 };
        encoder.record(keys::META, &meta.to_bytes()).unwrap();
        Ok(Box::new(OneChunk(index, encoder.finish().unwrap().0.into())))
    }
}

struct OneChunk(u64, Bytes);

#[async_trait(?Send)]
impl SourceSnapshot for OneChunk {
    fn index(&self) -> u64 {
        self.0
    }

    async fn chunks(&self) -> Result<u64> {
        Ok(1)
    }

    async fn chunk(&self, _: u64) -> Result<Bytes> {
        Ok(self.1.clone())
    }

    async fn end(&self) {}
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn month_of_a_busy_cluster_is_listed_in_under_ten_requests() {
    let mut backup = Backup::at(20_000 * DAY_US);
    backup.policy.interval = Duration::from_secs(5);
    backup.policy.review_interval = Duration::from_secs(600);
    backup.policy.keep = None;
    // 32 days pass with a segment every four minutes, and then two hours with one every five seconds.
    let (clock, times) = (backup.driver.clone(), RefCell::new(vec![backup.driver.wall_us(); 2]));
    let mut busy = Busy { clock, jump_us: 235_000_000, times };
    backup.copy(&busy, 32 * 24 * 15 * 5).await;
    busy.jump_us = 0;
    backup.copy(&busy, 2 * 3600).await;

    backup.store.requests.set(0);
    let span = backup.newest().await;
    let (requests, objects) = (backup.store.requests.get(), backup.store.objects.borrow().len());
    println!("{} segments became {objects} objects, listed in {requests} requests", span.last);
    assert!(
        (30 * DAY_US..=31 * DAY_US + DAY_US / 2).contains(&(span.to_us - span.from_us)),
        "{span:?}"
    );
    assert!(span.last - span.first > 11_000 && requests < 10);
    assert_eq!(backup.status.borrow().losses, []);
}
