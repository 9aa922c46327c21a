//! Tests that the archive of a busy cluster stays cheap to list after a month, because the copier merges small segments.
//!
//! The *copier* is the process of `quorate backup run`. It stores each batch of new log entries as a *segment*.
//!
//! No node could write a month of entries in the time of a test. So the copier reads from a fake cluster that makes them up.

use std::cell::RefCell;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_backup::{ClusterId, Contact, Owner, Result, Source, SourceSnapshot};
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

/// A fake cluster that has one new, empty entry each time the copier asks for the log.
struct BusyCluster {
    clock: Driver,
    /// The wall clock jumps ahead by this much at each request.
    jump_us: i64,
    /// The time of each entry, by its index.
    times: RefCell<Vec<u64>>,
}

#[async_trait(?Send)]
impl Source for BusyCluster {
    async fn connect(&self) -> Result<Contact> {
        Ok(Contact {
            cluster: ClusterId(CLUSTER),
            owner: Owner::default(),
            wall_us: None,
            last_index: None,
        })
    }

    async fn log(&self, _: ClusterId, from: u64) -> Result<LogPart> {
        self.clock.shift_wall_clock(self.jump_us);
        let mut times = self.times.borrow_mut();
        times.push(self.clock.wall_us());
        let entries = (from..).zip(&times[from as usize..]).map(|(index, &time_us)| {
            let content = Entry { time_us, seed: Default::default(), operations: Vec::new() };
            let position = LogPosition { term: 1, index };
            let content = content.encode().into();
            let entry = LogEntry { position, kind: EntryKind::Normal, content };
            CommittedEntry { entry, skips: Vec::new() }
        });
        Ok(LogPart::Entries(Segment { cluster: CLUSTER, hash: None, entries: entries.collect() }))
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let times = self.times.borrow();
        let index = times.len() as u64 - 1;
        let time_us = times[times.len() - 1];
        let header =
            SnapshotHeader { cluster: CLUSTER, term: 1, index, membership: vec![], keys: 1 };
        let mut encoder = SnapshotEncoder::new(Vec::new(), &header, CHUNK_BYTES_MAX).unwrap();
        let meta = StateMeta { time_us, hash: [0; 32], sessions: 0, hook_failures: 0 };
        encoder.record(keys::META, &meta.to_bytes()).unwrap();
        let bytes = encoder.finish().unwrap().0.into();
        Ok(Box::new(OneChunk { index, bytes }))
    }
}

/// A snapshot that consists of one chunk.
struct OneChunk {
    index: u64,
    bytes: Bytes,
}

#[async_trait(?Send)]
impl SourceSnapshot for OneChunk {
    fn index(&self) -> u64 {
        self.index
    }

    async fn chunks(&self) -> Result<u64> {
        Ok(1)
    }

    async fn chunk(&self, _: u64) -> Result<Bytes> {
        Ok(self.bytes.clone())
    }

    async fn end(&self) {}
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn month_of_a_busy_cluster_is_listed_in_under_ten_requests() {
    // The clock starts in the year 2024.
    let mut backup = Backup::at(20_000 * DAY_US);
    backup.policy.interval = Duration::from_secs(5);
    // In a review, the copier lists the archive and tidies it.
    backup.policy.review_interval = Duration::from_secs(600);
    // The test names no retention, so the default of 30 days applies.
    backup.policy.keep = None;

    // First 32 days with a segment every four minutes, which is 15 in an hour. The copier asks every 5 s, and each
    // request moves the wall clock ahead by another 235 s.
    let clock = backup.driver.clone();
    // The log begins with the entries 0 and 1.
    let times = RefCell::new(vec![backup.driver.wall_us(); 2]);
    let mut busy = BusyCluster { clock, jump_us: 235_000_000, times };
    let segments = 32 * 24 * 15;
    let run_seconds = segments * 5;
    backup.copy(&busy, run_seconds).await;

    // Then two hours with a segment every five seconds.
    busy.jump_us = 0;
    backup.copy(&busy, 2 * 3600).await;

    // Count the requests that a reader needs to find the `span` of entries and times that the archive covers. The
    // default retention has kept 30 days.
    backup.store.requests.set(0);
    let span = backup.newest().await;
    let requests = backup.store.requests.get();
    let objects = backup.store.objects.borrow().len();
    println!("{} segments became {objects} objects, listed in {requests} requests", span.last);
    assert!(
        (30 * DAY_US..=31 * DAY_US + DAY_US / 2).contains(&(span.to_us - span.from_us)),
        "{span:?}"
    );
    // Each segment had one entry: 360 on each of the 30 days, and 1,440 in the last two hours.
    assert!(span.last - span.first > 11_000 && requests < 10);
    assert_eq!(backup.status.borrow().losses, []);
}
