//! The records that a node writes are those of release 386b63d, so that this release can read them. A
//! change needs a new number of the format.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::log::{EntryKind, ExpectedIdentity, LogEntry, LogStore, Vote};
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::{Membership, StateStore};
use quorate_storage::{Identity, LogPosition};
use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

fn position(index: u64) -> LogPosition {
    LogPosition { term: 7, index }
}

/// Writes every kind of record to both files. Returns a snapshot of the state.
async fn write_files(disk: &MemoryDisk) -> Bytes {
    let (driver, disk) = (Driver::simulation(1, 0), Arc::new(disk.clone()) as Arc<dyn Disk>);
    let identity = Identity { cluster: [1; 16], node: 2, incarnation: [3; 16] };
    let expected = ExpectedIdentity::Identity(identity);
    let log = LogStore::open(&driver, &*disk, &expected, Default::default(), None).unwrap();
    let entry = |index| LogEntry {
        position: position(index),
        kind: EntryKind::Normal,
        content: Bytes::from_static(b"entry"),
    };
    log.append(vec![entry(0), entry(1)], drop).await.unwrap();
    log.set_purge_floor(0).await.unwrap();
    log.purge(position(0)).await.unwrap();
    log.append(vec![entry(2)], drop).await.unwrap();
    log.save_committed(position(2)).unwrap();
    log.save_vote(Vote { term: 7, node: 2, is_committed: true }).await.unwrap();

    let state = StateStore::open(disk, driver, Arc::new(log.clone()), identity, Default::default());
    let state = state.unwrap();
    let writes = BTreeMap::from([(b"key".to_vec(), Some(b"value".as_slice().into()))]);
    let membership = Membership { position: position(1), encoded: b"members".as_slice().into() };
    state.commit(position(2), writes, Some(membership));
    state.flush_memtable().await.unwrap();
    let snapshot = state.build_export_snapshot().await.unwrap().unwrap();
    let chunk = snapshot.open().await.unwrap().chunk(0).await.unwrap().unwrap();
    drop(snapshot);
    state.close().await;
    log.close().await.unwrap();
    chunk
}

/// Returns a line for each record of a table.
fn records<K: redb::Key + 'static>(directory: &Path, file: &str, table: &str) -> String {
    let database = redb::Database::open(directory.join(file)).unwrap();
    let transaction = database.begin_read().unwrap();
    let records = transaction.open_table(TableDefinition::<K, &[u8]>::new(table)).unwrap();
    let lines = records.iter().unwrap().map(|record| {
        let (key, value) = record.unwrap();
        let key = K::as_bytes(&key.value()).as_ref().escape_ascii().to_string();
        format!("{file} {table} {key} {:x}\n", Bytes::copy_from_slice(value.value()))
    });
    lines.collect()
}

#[tokio::test(start_paused = true)]
async fn files_have_the_records_of_386b63d() {
    let (disk, directory) = (MemoryDisk::new(), tempfile::tempdir().unwrap());
    let snapshot = write_files(&disk).await;
    for file in ["raft.redb", "state.redb"] {
        std::fs::write(directory.path().join(file), disk.contents(file).unwrap()).unwrap();
    }
    let found = [
        records::<&str>(directory.path(), "raft.redb", "meta"),
        records::<u64>(directory.path(), "raft.redb", "frames"),
        records::<&[u8]>(directory.path(), "state.redb", "meta"),
        records::<&[u8]>(directory.path(), "state.redb", "data"),
        format!("snapshot {snapshot:x}\n"),
    ];
    let (found, released) =
        (found.concat(), include_str!("../../../tests/releases/0.1.1/storage-records.txt"));
    assert!(found == released, "the files have other records:\n{found}");
}
