//! Notes on the fields that several rows share in a staged unique index.
//!
//! Such an index accepts duplicates, because it is not complete yet. Each write keeps the notes up to date. So the
//! deployment that begins to use the index finds all duplicates without a scan.

use crate::context::Context;
use crate::error::Result;
use crate::host::{Entry, KEY_BYTES_MAX, Order, SCAN_KEYS_MAX};
use crate::module::Module;
use crate::store::cursor::past;
use crate::store::{Name, Store};

/// In the key of a note, the start of the index entries follows this prefix: the name of the index, and the field.
pub(super) const NOTES: Name = Name("quorate.duplicates");
/// Number of notes that are read for a message.
const READ_MAX: u32 = 10;

/// Returns the key of the note for the entries that begin with `field`, unless the store would refuse that key.
pub(super) fn note_key(field: &[u8]) -> Option<Vec<u8>> {
    Some([&NOTES.prefix(), field].concat()).filter(|key| key.len() <= KEY_BYTES_MAX)
}

pub(super) fn prefix_of_notes(index: &str) -> Vec<u8> {
    [&NOTES.prefix(), index.as_bytes(), &[0]].concat()
}

/// Stores this note if its field has several entries, and deletes it otherwise.
pub(super) fn update_note<M: Module>(cx: &mut Context<'_, M>, note: &[u8]) -> Result<()> {
    if first_two_entries(cx.store(), note)?.is_some() {
        cx.store_mut().put(note, b"")
    } else if cx.store().get(note)?.is_some() {
        cx.store_mut().delete(note)
    } else {
        Ok(())
    }
}

pub(super) fn has_notes(store: Store<'_>, index: &str) -> Result<bool> {
    Ok(!first_notes(store, index)?.is_empty())
}

/// Deletes the notes that are left from the time in which an index was staged. Notes beyond the limit of a scan stay,
/// and are harmless, because their entries are always looked up.
pub(super) fn delete_notes<M: Module>(cx: &mut Context<'_, M>, index: &str) -> Result<()> {
    let prefix = prefix_of_notes(index);
    cx.store_mut().delete_range(&prefix, &past(prefix.clone()), SCAN_KEYS_MAX).map(drop)
}

/// Returns two entries for each of the first fields that have a note.
pub(super) fn first_duplicates(store: Store<'_>, index: &str) -> Result<Vec<[Vec<u8>; 2]>> {
    let notes = first_notes(store, index)?;
    notes.iter().filter_map(|(note, _)| first_two_entries(store, note).transpose()).collect()
}

fn first_notes(store: Store<'_>, index: &str) -> Result<Vec<Entry>> {
    let prefix = prefix_of_notes(index);
    store.scan(&prefix, &past(prefix.clone()), Order::Ascending, READ_MAX, 16 << 10)
}

fn first_two_entries(store: Store<'_>, note: &[u8]) -> Result<Option<[Vec<u8>; 2]>> {
    let field = NOTES.strip(note).unwrap_or_default();
    let entries = store.scan(field, &past(field.to_vec()), Order::Ascending, 2, 4 << 10)?;
    let keys: Vec<_> = entries.into_iter().map(|(key, _)| key).collect();
    Ok(keys.try_into().ok())
}
