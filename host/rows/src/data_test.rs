//! Tests how stored keys and values are shown as text, and how they are listed.
//!
//! In a stored key, a zero byte ends the name of the collection, and `\0\x01` ends a string. Keys that belong to no
//! collection are listed under the name `-`.
//!
//! As text, a key has its fields separated by commas. A number without a suffix such as `u32` is a `u64`. A string is
//! quoted if it could be mistaken for something else, such as a number.

use std::sync::Arc;

use proptest::prelude::*;
use quorate_admin_api::{CollectionSize, EntrySelection};
use quorate_core::context::MODULE_DATA;
use quorate_core::memory::InMemoryState;
use quorate_core::state::StateView;
use quorate_upgrade::declared::Declared;

use super::*;

/// Returns the stored key that this text means literally: `42` is a `u64`, although a search also tries other types.
fn stored(collection: &str, key: &str) -> Vec<u8> {
    stored_keys(collection, key).unwrap().remove(0)
}

/// Returns a state with these pairs of collection and key. Two keys of the host, whose first bytes sort before and
/// after `MODULE_DATA`, must never be listed.
fn state(keys: &[(&str, &str)]) -> Arc<dyn StateView> {
    let keys = keys.iter().map(|(name, key)| [vec![MODULE_DATA], stored(name, key)].concat());
    let keys = keys.chain([b"\x32host\0".to_vec(), b"\x50host\0".to_vec()]);
    Arc::new(InMemoryState(keys.map(|key| (key, Arc::from(*b"1"))).collect()))
}

fn selection(collection: &str) -> EntrySelection {
    EntrySelection { collection: collection.to_owned(), ..EntrySelection::default() }
}

/// Reads all pages, one entry at a time.
fn keys(mut state: Arc<dyn StateView>, selection: EntrySelection) -> Vec<String> {
    let (mut selection, mut keys) = (EntrySelection { limit: 1, ..selection }, Vec::new());
    loop {
        let page = entries(&mut state, &DeclaredKeys::default(), &selection, |_, _| {
            Ok(RowReading::default())
        })
        .unwrap();
        keys.extend(page.entries.into_iter().map(|entry| entry.key));
        let Some(next) = page.next else { return keys };
        selection.after = Some(next);
    }
}

#[test]
fn keys_of_the_sdk_are_readable() {
    let id = "0b1c2d3e-4f50-4162-8374-8596a7b8c9da";
    let id_bytes = hex::decode(id.replace('-', "")).unwrap();
    let (seven, time) = (7_u64.to_be_bytes(), 1_798_000_000_000_000_u64);
    // Each case has the encoded fields of a key, and its text. A signed integer is stored with its sign bit flipped.
    let cases: [(&[&[u8]], &str); 18] = [
        (&[], ""),
        (&["größe 5\0\x01".as_bytes()], "größe 5"),
        (&[b"abcdef\0\x01"], "abcdef"),
        (&[b"42\0\x01"], r#""42""#),
        (&[b"a,b\0\x01"], r#""a,b""#),
        (&[b"\x1b[2J\n\0\x01"], r#""\u001b[2J\n""#),
        (&[&1_u64.to_be_bytes()], "1"),
        (&[&time.to_be_bytes()], "1798000000000000"),
        (&[&(-5 ^ i64::MIN).to_be_bytes()], "-5i64"),
        (&[&7_u32.to_be_bytes()], "7u32"),
        (&[b"ann\0\x01", &seven], "ann,7"),
        (&[&seven, b"ann\0\x01"], "7,ann"),
        (&[&seven, &seven], "7,7"),
        (&[b"\0", &seven], "0u8,7"),
        (&[b"\x01", &id_bytes, b"news\0\x01"], &format!("1u8,{id},news")),
        (
            &[b"\x04mail\0\x01\0\0\0\x02", &time.to_be_bytes(), &id_bytes],
            &format!("4u8,mail,2u32,{time},{id}"),
        ),
        (&[&[0xab; 32]], &format!("0x{}", "ab".repeat(32))),
        (&[b"\xde\xad\xbe"], "0xdeadbe"),
    ];
    for (fields, text) in cases {
        let key = [b"loans\0", &fields.concat()[..]].concat();
        assert_eq!(show_key(&key), ("loans".to_owned(), text.to_owned()));
        assert_eq!(stored("loans", text), key);
    }
    assert_eq!(show_key(b"count"), ("-".to_owned(), "count".to_owned()));
    assert_eq!(show_key(b"\0count"), ("-".to_owned(), "0x00636f756e74".to_owned()));
}

proptest! {
    #[test]
    fn text_of_any_key_stands_for_its_bytes(
        in_collection: bool,
        // The pieces invite a wrong guess: ends of strings, zeros, and text that looks like a number or a separator.
        parts in prop::collection::vec(
            prop_oneof![
                Just(vec![0, 1]),
                Just(vec![0; 3]),
                any::<[u8; 1]>().prop_map(Vec::from),
                "[-0-9]{1,2}|u8|i64|0x|[ ,\"\\\\a]|.".prop_map(String::into_bytes),
            ],
            0..12,
        ),
    ) {
        let key = [if in_collection { b"a\0".to_vec() } else { Vec::new() }, parts.concat()].concat();
        let (collection, text) = show_key(&key);
        prop_assert_eq!(stored(&collection, &text), key, "{}", text);
    }
}

#[test]
fn value_is_json_text_or_hexadecimal() {
    assert_eq!(show_value(br#"{"a": 1}"#), (ValueFormat::Json, r#"{"a": 1}"#.to_owned()));
    assert_eq!(show_value(b"two\nlines"), (ValueFormat::Text, "two\nlines".to_owned()));
    assert_eq!(show_value(b"\x01a"), (ValueFormat::Hex, "0161".to_owned()));
    let long = show_entry(b"a\0", "ä".repeat(201).as_bytes()).shortened();
    assert_eq!(long.value_text(), "ä".repeat(200) + "... (402 bytes)");
}

#[test]
fn key_is_found_without_its_quotes_and_type() {
    let state = state(&[("a", r#""42""#), ("a", r#""x,y""#), ("b", "42u32"), ("c", "42")]);
    let get = |collection, key: &str| {
        keys(Arc::clone(&state), EntrySelection { key: Some(key.into()), ..selection(collection) })
    };
    assert_eq!(get("a", "42"), [r#""42""#]);
    assert_eq!(get("a", "x,y"), [r#""x,y""#]);
    assert_eq!(get("b", "42"), ["42u32"]);
    assert!(get("c", "4").is_empty() && get("c", r#""42""#).is_empty());
}

#[test]
fn pages_have_each_key_with_the_prefix_once() {
    let all = ["4", "4,x", r#""42""#, "ann", "ann,1", "anna", "bob"];
    let others = [("-", "0x00"), ("-", "z"), ("a", "ann"), ("bb", "ann")];
    let state = state(&[&all.map(|key| ("b", key))[..], &others].concat());
    let with = |prefix: &str| {
        keys(Arc::clone(&state), EntrySelection { prefix: Some(prefix.into()), ..selection("b") })
    };
    assert_eq!(with(""), all);
    // The prefix `4` matches both the number 4 and the start of the string `"42"`.
    assert_eq!(with("4"), all[..3]);
    assert_eq!(with("ann"), all[3..6]);
    // A comma ends the string, so `anna` no longer matches.
    assert_eq!(with("ann,"), all[3..5]);
    assert_eq!(keys(state, selection("-")), ["0x00", "z"]);
}

#[test]
fn list_of_collections_says_where_it_stopped_counting() {
    let list = |keys| {
        // Counting stops after two keys in each collection.
        let list = collections(&mut state(keys), 2).unwrap();
        let counts = list.collections.into_iter().map(|info| (info.name, info.keys, info.more));
        (counts.collect::<Vec<_>>(), list.complete)
    };
    let keys = [("a", "1"), ("a", "2"), ("a", "3"), ("ab", ""), ("-", "b")];
    // Each count has the name, the number of keys, and whether there are more. The flag beside `counts` says that the
    // list is complete.
    let counts = vec![("-".into(), 1, false), ("a".into(), 2, true), ("ab".into(), 1, false)];
    assert_eq!(list(&keys), (counts, true));
    // The scan cannot skip keys without a collection. So it ends at their limit, and never finds `d`.
    let keys = [("-", "a"), ("-", "b"), ("-", "c"), ("d", "")];
    assert_eq!(list(&keys), (vec![("-".into(), 2, true)], false));
}

#[test]
fn pages_of_sizes_count_each_key_once() {
    let mut state = state(&[("a", "1"), ("a", "2"), ("-", "b"), ("c", ""), ("-", "d")]);
    let mut counted = Vec::new();
    let mut next = Some(String::new());
    while let Some(from) = next {
        // The time is always up, so each page has one key.
        let page = sizes(&mut state, &hex::decode(from).unwrap(), &[], || true).unwrap();
        counted.extend(page.sizes.iter().map(|(name, size)| format!("{name} {}", size.bytes)));
        next = page.next;
    }
    assert_eq!(counted, ["a 11", "a 11", "- 2", "c 3", "- 2"]);

    let whole = sizes(&mut state, b"", &[], || false).unwrap();
    assert_eq!(whole.next, None);
    for info in collections(&mut state, u64::MAX).unwrap().collections {
        let listed = CollectionSize { keys: info.keys, bytes: info.bytes.unwrap() };
        assert_eq!(whole.sizes[&info.name], listed);
    }
}

#[test]
fn bookkeeping_counts_as_bytes_but_not_as_rows() {
    let mut state = state(&[("a", "0u8,7"), ("a", "1u8,7")]);
    let declared = [Declared { name: "a".into(), row_marker: vec![0], ..Declared::default() }];
    let page = sizes(&mut state, b"", &declared, || false).unwrap();
    assert_eq!(page.sizes["a"], CollectionSize { keys: 1, bytes: 24 });
}
