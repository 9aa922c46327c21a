//! Collections, migration helpers and ids, used in a module that runs in the simulator. This file is also the root of
//! the crate's other tests: `collections/`, and `functions/` for `#[module]`.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod collections;
mod functions;

use std::collections::BTreeMap;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

/// Runs a block as `Module::init`. A failed assertion in the block fails the test.
macro_rules! run_in_module {
    (|$cx:ident| $body:block) => {{
        struct Tested;

        impl Module for Tested {
            const STATE_VERSION: u32 = 1;
            type Codec = Json;
            type Command = ();
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = ();

            fn init($cx: &mut Context<Self>, _: &[u8]) -> Result<()> $body

            fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
                Ok(())
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }
        }

        export_module!(Tested, name: "tested");
        Sim::native::<Tested>();
    }};
}

const NUMBERS: Map<i32, u64> = Map::new("numbers");
const PAIRS: Set<(String, u16)> = Set::new("pairs");

#[test]
fn long_range_is_read_in_order_from_both_ends() {
    run_in_module!(|cx| {
        let mut expected = BTreeMap::new();
        for number in 0..500_u64 {
            // A prime scatters the keys between -500 and 500.
            let key = (number * 7919 % 1000) as i32 - 500;
            NUMBERS.insert(cx, &key, &number)?;
            expected.insert(key, number);
        }
        let mut expected: Vec<(i32, u64)> =
            expected.range(-300..=300).map(|(key, value)| (*key, *value)).collect();
        let range = NUMBERS.range(cx, -300..=300);
        assert_eq!(range.collect::<Result<Vec<_>>>()?, expected);
        expected.reverse();
        let range = NUMBERS.range(cx, -300..=300).descending();
        assert_eq!(range.collect::<Result<Vec<_>>>()?, expected);
        // A range that runs backwards is empty.
        let (start, end) = (3, 2);
        assert_eq!(NUMBERS.range(cx, start..=end).count(), 0);
        Ok(())
    });
}

#[test]
fn range_is_removed_up_to_a_limit() {
    run_in_module!(|cx| {
        for key in -2..3 {
            NUMBERS.insert(cx, &key, &0)?;
        }
        // The last argument of `remove_range` is the limit. A range that runs backwards is empty.
        let (start, end) = (2, -2);
        assert_eq!(NUMBERS.remove_range(cx, start..end, 9)?, 0);
        assert_eq!(NUMBERS.remove_range(cx, -1..2, 0)?, 0);
        assert_eq!(NUMBERS.remove_range(cx, -1..2, 2)?, 2);
        let left: Vec<i32> = NUMBERS.keys::<i32>(cx, ..).collect::<Result<_>>()?;
        assert_eq!(left, [-2, 1, 2]);
        Ok(())
    });
}

#[test]
fn set_is_searched_by_the_first_field_of_its_keys() {
    fn second_fields(cx: &ReadContext, first: &str) -> Result<Vec<u16>> {
        PAIRS.prefix(cx, first).map(|pair| Ok(pair?.1)).collect()
    }

    run_in_module!(|cx| {
        for first in ["a", "a\0", "aa", "", "b"] {
            for second in [1, 0xff, 0x100] {
                let pair = (first.to_owned(), second);
                assert!(PAIRS.insert(cx, &pair)?);
                assert!(!PAIRS.insert(cx, &pair)?);
            }
        }
        assert_eq!(second_fields(cx, "a")?, [1, 0xff, 0x100]);
        assert!(second_fields(cx, "c")?.is_empty());
        let pair = ("a".to_owned(), 0xff);
        assert!(PAIRS.remove(cx, &pair)?);
        assert!(!PAIRS.remove(cx, &pair)?);
        assert_eq!(second_fields(cx, "a")?, [1, 0x100]);
        // The last argument is the limit.
        assert_eq!(PAIRS.remove_prefix(cx, "a", 1)?, 1);
        assert_eq!(second_fields(cx, "a")?, [0x100]);
        assert_eq!(PAIRS.remove_prefix(cx, "a", 100)?, 1);
        assert_eq!(PAIRS.remove_prefix(cx, "a", 100)?, 0);
        // The other four first fields still have three keys each.
        assert_eq!(PAIRS.range::<(String, u16)>(cx, ..).count(), 12);
        Ok(())
    });
}

#[test]
fn keys_and_values_over_their_limits_are_errors() {
    const NOTE: Item<String, Raw> = Item::new("note");

    run_in_module!(|cx| {
        // A stored key has at most 1024 bytes. Besides the text, it has "pairs" with a zero byte (6), the terminator of
        // the text (2), and the number (2).
        let longest = "k".repeat(1024 - 6 - 2 - 2);
        PAIRS.insert(cx, &(longest.clone(), 1))?;
        assert_eq!(PAIRS.prefix(cx, longest.as_str()).count(), 1);
        let too_long = PAIRS.insert(cx, &(longest + "k", 1));
        assert_eq!(too_long.unwrap_err().code(), Error::KEY_TOO_LONG);

        // A value has at most 1 MiB.
        NOTE.set(cx, &"x".repeat(1 << 20))?;
        let too_large = NOTE.set(cx, &"x".repeat((1 << 20) + 1));
        assert_eq!(too_large.unwrap_err().code(), Error::VALUE_TOO_LARGE);
        Ok(())
    });
}

#[test]
fn sequence_ends_at_the_largest_number() {
    const IDS: Sequence = Sequence::new("ids");

    run_in_module!(|cx| {
        assert_eq!(IDS.next(cx)?, 1);
        IDS.continue_after(cx, u64::MAX - 1)?;
        assert_eq!(IDS.next(cx)?, u64::MAX);
        assert_eq!(IDS.next(cx).unwrap_err().code(), Error::SEQUENCE_EXHAUSTED);
        Ok(())
    });
}

#[test]
fn values_are_converted_in_pieces_and_each_once() {
    const SCORES: Map<u32, u64> = Map::new("scores");
    const TEXTS: Map<u32, String, Postcard> = Map::new("scores");

    run_in_module!(|cx| {
        for key in 0..7_u32 {
            SCORES.insert(cx, &key, &u64::from(key))?;
        }
        let mut next = Some(Vec::new());
        let mut piece_sizes = Vec::new();
        while let Some(from) = next {
            let convert = |key: &u32, score: u64| Ok(format!("{key}:{}", score * 2));
            // Convert at most 3 of the 7 values, whose old codec is JSON.
            let piece = TEXTS.migrate_values::<_, _, Json>(cx, &from, 3, convert)?;
            piece_sizes.push(piece.entries);
            next = piece.next;
        }
        // Only an empty piece says that the map has no more entries.
        assert_eq!(piece_sizes, [3, 3, 1, 0]);
        let texts: Vec<(u32, String)> = TEXTS.range::<u32>(cx, ..).collect::<Result<_>>()?;
        let texts: Vec<String> = texts.into_iter().map(|(_, text)| text).collect();
        assert_eq!(texts, ["0:0", "1:2", "2:4", "3:6", "4:8", "5:10", "6:12"]);

        // The values are no longer JSON numbers.
        let convert = |_: &u32, score: u64| Ok(score.to_string());
        let again = TEXTS.migrate_values::<_, _, Json>(cx, &[], 9, convert);
        assert_eq!(again.unwrap_err().code(), Error::MALFORMED_STATE);
        Ok(())
    });
}

#[test]
fn collections_are_renamed_in_pieces() {
    const OLD_NAMES: Set<String> = Set::new("old-names");
    const NAMES: Set<String> = Set::new("names");
    const OLD_TOTAL: Item<u64> = Item::new("old-total");
    const TOTAL: Item<u64> = Item::new("total");

    fn all(cx: &ReadContext, names: &Set<String>) -> Result<Vec<String>> {
        names.range::<String>(cx, ..).collect()
    }

    run_in_module!(|cx| {
        for name in ["a", "b", "c"] {
            OLD_NAMES.insert(cx, name)?;
        }
        assert_eq!(NAMES.move_from(cx, &OLD_NAMES, 2)?, 2);
        assert_eq!(all(cx, &OLD_NAMES)?, ["c"]);
        assert_eq!(all(cx, &NAMES)?, ["a", "b"]);
        assert_eq!(NAMES.move_from(cx, &OLD_NAMES, 2)?, 1);
        assert_eq!(NAMES.move_from(cx, &OLD_NAMES, 2)?, 0);
        assert_eq!(all(cx, &NAMES)?, ["a", "b", "c"]);

        OLD_TOTAL.set(cx, &7)?;
        TOTAL.move_from(cx, &OLD_TOTAL)?;
        assert_eq!((OLD_TOTAL.get(cx)?, TOTAL.get(cx)?), (None, Some(7)));
        Ok(())
    });
}

#[test]
fn map_is_migrated_in_steps_and_each_entry_once() {
    run_in_module!(|cx| {
        // A step visits at most `limit` of the 25 entries. One more step then finds that none is left.
        for (limit, steps) in [(1, 26), (7, 5), (25, 2), (200, 2)] {
            for key in 0..25 {
                NUMBERS.insert(cx, &key, &0)?;
            }
            let mut number = 0;
            let mut cursor = Vec::new();
            let mut visited = Vec::new();
            loop {
                let step = MigrationStep { from: 1, to: 2, number, cursor: &cursor, argument: &[] };
                let progress = NUMBERS.migrate_step(cx, step, limit, |cx, key, _| {
                    visited.push(key);
                    NUMBERS.remove(cx, &key)
                })?;
                number += 1;
                match progress {
                    MigrationProgress::Done => break,
                    MigrationProgress::More(next) => cursor = next,
                }
            }
            assert_eq!(number, steps, "limit {limit}");
            assert!(visited.into_iter().eq(0..25), "limit {limit}");
        }
        Ok(())
    });
}

#[test]
fn module_without_migrations_refuses_them() {
    run_in_module!(|cx| {
        assert_eq!(Self::migrate(cx, 1, b"").unwrap_err().code(), Error::NO_MIGRATION);
        assert_eq!(Self::migrate_down(cx, 1, b"").unwrap_err().code(), Error::NO_MIGRATION);
        Ok(())
    });
}

#[test]
fn session_id_is_a_uuid_in_json() {
    let json = r#""00010203-0405-0607-0809-0a0b0c0d0eff""#;
    let id: SessionId = serde_json::from_str(json).unwrap();
    assert_eq!(id.to_bytes(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0xff]);
    assert_eq!(serde_json::to_string(&id).unwrap(), json);
    let no_hyphens = json.replace('-', "");
    let too_short = r#""00010203-0405-0607-0809-0a0b0c0d0ef""#;
    for bad in ["\"\"", "7", too_short, no_hyphens.as_str()] {
        assert!(serde_json::from_str::<SessionId>(bad).is_err(), "{bad}");
    }
}

#[test]
fn session_id_is_sixteen_bytes_in_postcard() {
    let id = SessionId::from_bytes([7; 16]);
    assert_eq!(Postcard::encode(&id).unwrap(), [7; 16]);
    assert_eq!(Postcard::decode(&[7; 16]), Ok(id));
    let short: Result<SessionId, _> = Postcard::decode(&[7; 15]);
    assert!(short.is_err());
    let long: Result<SessionId, _> = Postcard::decode(&[7; 17]);
    assert_eq!(long, Err(Malformed::new("1 bytes too many")));
}
