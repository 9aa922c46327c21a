//! Keys of a collection `c`, by their declared types.

use std::sync::Arc;

use proptest::prelude::*;
use quorate_admin_api::{Entry, EntrySelection};
use quorate_core::keys::module_entry;
use quorate_core::memory::InMemoryState;
use quorate_core::state::StateView;
use quorate_layout::key::stored_key;
use quorate_upgrade::declared::Declared;

use crate::{DeclaredKeys, RowReading, entries, may_be_typed_text, show_key};

fn declared(types: &str) -> DeclaredKeys {
    let key = Some(types.split(',').map(str::to_owned).collect());
    DeclaredKeys::new(&[Declared { name: "c".to_owned(), key, ..Declared::default() }])
}

fn state(stored: impl IntoIterator<Item = Vec<u8>>) -> Arc<dyn StateView> {
    let entries = stored.into_iter().map(|key| (module_entry(&key), Arc::from(*b"1")));
    Arc::new(InMemoryState(entries.collect()))
}

/// Reads all pages, one entry at a time.
fn read(
    keys: &DeclaredKeys,
    mut state: Arc<dyn StateView>,
    selection: EntrySelection,
) -> Vec<Entry> {
    let mut selection = EntrySelection { collection: "c".to_owned(), limit: 1, ..selection };
    let mut found = Vec::new();
    while found.len() < 100 {
        let page = entries(&mut state, keys, &selection, |_, _| Ok(RowReading::default())).unwrap();
        found.extend(page.entries);
        selection.after = page.next;
        if selection.after.is_none() {
            break;
        }
    }
    found
}

/// Stores the keys with these texts, and returns the texts of the selected ones.
fn select(types: &str, texts: &[&str], selection: EntrySelection) -> Vec<String> {
    let keys = declared(types);
    let state = state(texts.iter().map(|text| keys.stored_keys("c", text).remove(0)));
    read(&keys, state, selection).iter().map(|entry| entry.key_text().to_owned()).collect()
}

fn prefix(text: &str) -> EntrySelection {
    EntrySelection { prefix: Some(text.to_owned()), ..EntrySelection::default() }
}

#[test]
fn typed_and_guessed_text_lead_to_the_same_key() {
    for (types, typed, guessed) in [
        ("date", "2026-03-01", "739676i32"),
        ("timestamp", "2026-03-01T09:30:00Z", "1772357400000000"),
        ("u32,string", r#"7,"42""#, r#"7u32,"42""#),
        ("i64", "-5", "-5i64"),
        ("bool,u8", "true,3", "1u8,3u8"),
        ("bytes", "0xdeadbeef", "0xdeadbeef0001"),
        ("string,date", "Иван,2026-03-01", "Иван,739676i32"),
    ] {
        let keys = declared(types);
        let stored = keys.stored_keys("c", typed).remove(0);
        assert_eq!(keys.stored_keys("c", guessed).remove(0), stored, "{guessed}");
        assert_eq!(keys.show(&stored).as_deref(), Some(typed));
        assert!(may_be_typed_text("c", typed, &stored), "{typed}");
        assert!(!may_be_typed_text("c", "2026-03-02", &stored), "{typed}");
    }
}

#[test]
fn prefix_of_a_time_selects_its_period() {
    let days = ["2025-12-31", "2026-02-28", "2026-03-01", "2026-03-31", "2026-10-01", "2027-01-01"];
    assert_eq!(select("date", &days, prefix("2026-03")), days[2..4]);
    assert_eq!(select("date", &days, prefix("2026-1")), days[4..5]);
    assert_eq!(select("date", &days, prefix("2026")), days[1..5]);
    assert_eq!(select("date", &days, prefix("2026-03-01")), days[2..3]);

    let times = ["7,2026-03-01T09:59:59.999Z", "7,2026-03-01T10:00:00Z", "8,2026-03-01T09:00:00Z"];
    for types in ["u32,timestamp", "u32,date-time"] {
        assert_eq!(select(types, &times, prefix("7,2026-03-01T09")), times[..1]);
        assert_eq!(select(types, &times, prefix("7,2026-03-01")), times[..2]);
        assert_eq!(select(types, &times, prefix("7,2026")), times[..2]);
        assert_eq!(select(types, &times, prefix("8,")), times[2..]);
        assert_eq!(select(types, &times, prefix("8u32")), times[2..]);
    }
}

#[test]
fn list_continues_after_a_typed_key() {
    let after = EntrySelection { after: Some("0".to_owned()), ..EntrySelection::default() };
    assert_eq!(select("i64", &["-1", "0", "1"], after), ["1"]);
}

proptest! {
    /// Small bytes make many keys that have the declared types, and many whose guessed text looks like a typed one.
    #[test]
    fn pages_have_each_key_once_and_its_text_finds_it(
        types in prop::sample::select(vec!["i64", "u32,u32", "bytes", "string", "date,bool", "timestamp"]),
        encoded in prop::collection::btree_set(
            prop::collection::vec(prop::sample::select(vec![0, 0, 0, 0, 1, b'7', 0x80]), 1..9),
            1..20,
        ),
    ) {
        let keys = declared(types);
        let stored: Vec<_> = encoded.iter().map(|key| stored_key("c", key)).collect();
        let listed = read(&keys, state(stored.clone()), EntrySelection::default());
        prop_assert_eq!(listed.len(), stored.len());
        for (entry, stored) in listed.iter().zip(&stored) {
            prop_assert_eq!(&entry.key, &show_key(stored).1);
            prop_assert!(keys.stored_keys("c", &entry.key).contains(stored));
            if let Some(typed) = &entry.typed_key {
                prop_assert_eq!(&keys.stored_keys("c", typed)[0], stored);
                prop_assert!(may_be_typed_text("c", typed, stored));
            }
        }
    }
}
