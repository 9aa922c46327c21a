//! Encodes snapshots in memory, and reads them back through [`SnapshotFile`].

use std::collections::BTreeMap;

use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::{ActiveModule, Migration, MigrationDirection, MigrationPhase};
use quorate_core::snapshot::SnapshotEncoder;

use super::*;
use crate::command_line::Cli;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// Encodes a snapshot with these records. The values in its header are arbitrary.
fn snapshot(records: &Records) -> Vec<u8> {
    let keys = records.len() as u64;
    let header = SnapshotHeader { cluster: [1; 16], term: 1, index: 9, membership: vec![], keys };
    let mut encoder = SnapshotEncoder::new(Vec::new(), &header, CHUNK_BYTES_MAX).unwrap();
    records.iter().for_each(|(key, value)| encoder.record(key, value).unwrap());
    encoder.finish().unwrap().0
}

/// Returns the module's data as `KEY=VALUE`, with the first three bytes of each value, or the message of the error.
fn read(snapshot: &[u8]) -> Result<Vec<String>, String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(snapshot).unwrap();
    // Any command will do. JSON output hides the progress bar.
    let options = Cli::parse_line(["quorate", "version", "-o", "json"]).unwrap().options;
    let mut found = Vec::new();
    let read = SnapshotFile::new(&file, "x".to_owned(), &options).and_then(|mut file| {
        file.scan(b"", &mut |key, value| {
            found.push(format!("{}={}", key.escape_ascii(), value[..3].escape_ascii()));
            Visit::More
        })?;
        file.check_rest()
    });
    read.map(|()| found).map_err(|error| error.message())
}

#[test]
fn error_names_what_is_wrong_with_a_file() {
    // A valid snapshot of three chunks, with the one key `a`. The byte 0x40 is the prefix of the module's data.
    let sound = snapshot(&[(b"\x40a".to_vec(), vec![b'v'; 5 * CHUNK_BYTES_MAX / 2])].into());
    assert_eq!(read(&sound).unwrap(), ["a=vvv"]);
    // Returns the snapshot with one bit changed in the byte `at`.
    let flipped = |at: usize| {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        bytes
    };
    for (bytes, cause) in [
        (Vec::new(), "it is empty"),
        (b"hello".to_vec(), "is not a snapshot"),
        (b"\x1f\x8b\x08".to_vec(), "compressed with gzip"),
        (sound[..100].to_vec(), "cut off"),
        (sound[..sound.len() - 1].to_vec(), "cut off"),
        (sound[..2 * CHUNK_BYTES_MAX].to_vec(), "chunk 2 is missing"),
        (flipped(100), "its start is damaged"),
        (flipped(CHUNK_BYTES_MAX + 100), "the hash of chunk 1 is wrong"),
    ] {
        let error = read(&bytes).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn snapshot_of_a_migration_shows_the_data_from_before() {
    let manifest = Manifest {
        name: "a".to_owned(),
        version: "2.0.0".to_owned(),
        state_version: 2,
        migrates_from: vec![1],
        migrates_down_to: Vec::new(),
        codec: "raw".to_owned(),
    };
    let migration = Migration {
        number: 2,
        phase: MigrationPhase::Forward,
        direction: MigrationDirection::Up,
        next: ActiveModule { hash: ModuleHash([0; 32]), index: 7, manifest },
        from: 1,
        cursor: Vec::new(),
    };
    // The migration has added `added`, changed `changed`, and deleted `deleted` and `z`. An undo record has the value
    // of its key from before the migration.
    let mut records = Records::from([(keys::MIGRATION.to_vec(), migration.to_bytes())]);
    for key in ["added", "changed", "index\0a", "same"] {
        records.insert([&[MODULE_DATA], key.as_bytes()].concat(), b"new".to_vec());
    }
    for (key, existed) in [("added", false), ("changed", true), ("deleted", true), ("z", true)] {
        let undo = UndoValue(existed.then(|| b"old"[..].into()));
        records.insert(keys::undo(&[&[MODULE_DATA], key.as_bytes()].concat()), undo.to_bytes());
    }
    // It has also filled the collection `index`.
    let filled = vec![keys::module_entry(b"index\0")];
    records.insert(keys::FILLED_COLLECTIONS.to_vec(), filled.to_bytes());
    let found = read(&snapshot(&records)).unwrap();
    assert_eq!(found, ["changed=old", "deleted=old", "same=new", "z=old"]);
}
