//! The entries of the power-loss test, and the snapshots that its leader sends.
//!
//! An entry's content and writes are computed from its term and index, so the test knows what any state must contain.
//! The factors in these formulas are arbitrary. They only spread the sizes and the keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::state::{Order, StateView, Visit};

use quorate_runtime::drive::Driver;
use quorate_storage::log::{EntryKind, LogEntry, LogStore};
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::{Membership, Options, StateStore};
use quorate_storage::{Identity, LogPosition, NoLog};

pub(super) type Data = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) fn id(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

pub(super) fn entry(term: u64, index: u64) -> LogEntry {
    let bytes = (term * 7 + index * 13) % 900;
    let content = vec![(term * 31 + index) as u8; bytes as usize];
    LogEntry { position: id(term, index), kind: EntryKind::Normal, content: content.into() }
}

/// Returns the writes of an entry: a few keys, which later entries change or delete.
fn effect(entry: LogPosition) -> BTreeMap<Vec<u8>, Option<Arc<[u8]>>> {
    let LogPosition { term, index } = entry;
    let value: Arc<[u8]> = [term.to_be_bytes(), index.to_be_bytes()].concat().into();
    let key = |n: u64| format!("key {:03}", n % 97).into_bytes();
    let mut writes: BTreeMap<_, _> =
        (0..4).map(|n| (key(index * 5 + n * 11), Some(Arc::clone(&value)))).collect();
    writes.insert(key(index * 3 + term), None);
    writes
}

/// Every tenth entry changes the membership. The store does not look into its bytes.
fn membership(at: LogPosition) -> Option<Membership> {
    let encoded = Arc::from(at.index.to_be_bytes());
    at.index.is_multiple_of(10).then_some(Membership { position: at, encoded })
}

/// Returns the state after these entries.
pub(super) fn replayed(entries: &[LogPosition]) -> Data {
    let mut data = Data::new();
    for entry in entries {
        for (key, write) in effect(*entry) {
            match write {
                Some(value) => data.insert(key, value.to_vec()),
                None => data.remove(&key),
            };
        }
    }
    data
}

/// Returns all keys and values of `view`.
pub(super) fn shown(view: &dyn StateView) -> Data {
    let mut data = Data::new();
    view.scan(b"", None, Order::Ascending, &mut |key, value| {
        data.insert(key.to_vec(), value.to_vec());
        Visit::More
    })
    .unwrap();
    data
}

/// Applies the entry at `position` to `state`.
pub(super) fn commit(state: &StateStore, position: LogPosition) {
    state.commit(position, effect(position), membership(position));
}

/// Returns the chunks of a snapshot after these entries. A second node in the cluster of `log` builds it.
pub(super) async fn snapshot(log: &LogStore, entries: &[LogPosition]) -> Vec<Bytes> {
    let identity = Identity { cluster: log.identity().cluster, node: 2, incarnation: [2; 16] };
    let (disk, driver) = (Arc::new(MemoryDisk::new()), Driver::simulation(2, 0));
    let options = Options::default();
    // That node needs no log. With `NoLog`, its flushes wait for nothing.
    let peer = StateStore::open(disk, driver, Arc::new(NoLog), identity, options).unwrap();
    for position in entries {
        commit(&peer, *position);
    }
    let snapshot = peer.build_snapshot().await.unwrap().unwrap();
    let reader = snapshot.open().await.unwrap();
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.chunk(chunks.len() as u64).await.unwrap() {
        chunks.push(chunk);
    }
    reader.finish();
    drop(snapshot);
    peer.close().await;
    chunks
}
