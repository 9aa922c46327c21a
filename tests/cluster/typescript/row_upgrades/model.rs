//! Compares upgrades of rows and staged indexes with a model, over random histories.
//!
//! An *upgrade* converts the rows of a table to a new version, and a *staged* index is not readable yet. After a
//! deployment, a timer converts the rows and fills the index in small steps, which is the *background work*.
//!
//! A history mixes writes, single steps of the background work, and deployments of any variant in `variants.rs`,
//! also of older ones. The model is a plain map, in which a deployment takes effect at once. After each action, a
//! query must see the same rows as in the model, and the Rust and TypeScript libraries must store the same bytes.
//!
//! `QUORATE_SEED` sets the first seed, and `QUORATE_CASES` the number of histories.

use std::collections::{BTreeMap, BTreeSet};

use quorate_guest::Error;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::variants::{
    Data, InRust, InTypeScript, Library, ROWS, Rows, TAG_INDEXES, TagIndex, Variant,
};
use crate::typescript::number;

/// The number of random actions in a history.
const ACTIONS: usize = 30;
const KEYS: u32 = 8;
/// The number of different tags, which is so small that rows often share one.
const TAGS: u32 = 14;
/// The simulated time for one step of the background work, and for all of it.
const STEP_MS: u64 = 1;
const SETTLE_MS: u64 = 100;

/// A row of the model. Its amount stays in euros, whichever variant is active.
#[derive(Debug, Clone, Copy)]
struct Row {
    euros: u64,
    tag: u8,
    owner: u8,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Put(u32, Row),
    Remove(u32),
    /// Lets the background work take one step.
    Step,
    /// Lets the background work finish.
    Settle,
    Deploy(Variant),
}

fn draw(random: &mut ChaCha8Rng) -> Action {
    let mut below = |limit: u32| random.next_u32() % limit;
    match below(20) {
        0..8 => Action::Put(
            below(KEYS),
            Row { euros: below(50).into(), tag: below(TAGS) as u8, owner: below(3) as u8 },
        ),
        8..10 => Action::Remove(below(KEYS)),
        10..15 => Action::Step,
        15 => Action::Settle,
        _ => Action::Deploy(Variant {
            rows: ROWS[below(4) as usize],
            tag_index: TAG_INDEXES[below(3) as usize],
        }),
    }
}

struct Model {
    active: Variant,
    rows: BTreeMap<u32, Row>,
}

impl Model {
    /// Returns the amount of a row in the unit of the active variant.
    fn amount(&self, row: Row) -> u64 {
        match self.active.rows {
            Rows::Euros => row.euros,
            Rows::Cents => 100 * row.euros,
            Rows::Mills | Rows::MillsOnly => 1000 * row.euros,
        }
    }

    /// Returns the tags that more than one row has.
    fn shared_tags(&self) -> BTreeSet<u8> {
        let is_shared = |tag: &u8| self.rows.values().filter(|row| row.tag == *tag).count() > 1;
        self.rows.values().map(|row| row.tag).filter(is_shared).collect()
    }

    /// Returns the expected answer of [`Library::view`]. It is one list that repeats the rows as read by key, by a
    /// scan, by owner, and, if that index is readable, by tag. Each row is `[key, amount, tag, owner]`.
    fn view(&self) -> Value {
        let by_key: Vec<_> = self
            .rows
            .iter()
            .map(|(key, row)| (*key, self.amount(*row), row.tag, row.owner))
            .collect();
        let mut by_owner = by_key.clone();
        by_owner.sort_by_key(|(.., owner)| *owner);
        let mut by_tag =
            if self.active.tag_index == TagIndex::Readable { by_key.clone() } else { Vec::new() };
        by_tag.sort_by_key(|(_, _, tag, _)| *tag);
        let by_scan = by_key.clone();
        json!([by_key, by_scan, by_owner, by_tag].concat())
    }

    /// Runs an action in the model and in each library.
    fn run(&mut self, action: Action, libraries: &mut [&mut dyn Library]) {
        // Sends a command to each library, which must refuse it with this error code, or accept it.
        let mut call = |command: Value, refusal: Option<u32>| {
            libraries.iter_mut().for_each(|library| assert_eq!(library.call(&command), refusal));
        };
        match action {
            Action::Put(key, row @ Row { tag, owner, .. }) => {
                let is_taken = self.rows.iter().any(|(other, row)| *other != key && row.tag == tag);
                let is_refused = is_taken && self.active.tag_index == TagIndex::Readable;
                let command = json!({ "put": { "key": key, "amount": self.amount(row), "tag": tag, "owner": owner } });
                if is_refused {
                    call(command, Some(Error::NOT_UNIQUE));
                } else {
                    call(command, None);
                    self.rows.insert(key, row);
                }
            }
            Action::Remove(key) => {
                call(json!({ "remove": { "key": key } }), None);
                self.rows.remove(&key);
            }
            Action::Step => libraries.iter_mut().for_each(|library| library.advance(STEP_MS)),
            Action::Settle => {
                libraries.iter_mut().for_each(|library| library.advance(SETTLE_MS));
                self.assert_settled(&libraries[0].data());
            }
            Action::Deploy(next) => {
                // `MillsOnly` can convert rows neither from nor to euros.
                let versions = [self.active.rows, next.rows];
                let lacks_upgrade =
                    versions.contains(&Rows::Euros) && versions.contains(&Rows::MillsOnly);
                let has_duplicates =
                    next.tag_index == TagIndex::Readable && !self.shared_tags().is_empty();
                let is_refused = lacks_upgrade || has_duplicates;
                for library in libraries.iter_mut() {
                    let result = library.deploy(next);
                    assert_eq!(result.is_err(), is_refused, "{result:?}");
                }
                if !is_refused {
                    self.active = next;
                }
            }
        }
    }

    /// Checks in the stored bytes that the background work is complete: all rows are converted, and a staged index
    /// is filled. Queries cannot show this: they convert rows as they read, and cannot read a staged index. Nor can a
    /// later deployment, because it finishes the work itself if the table is small.
    fn assert_settled(&self, data: &Data) {
        // Returns the stored keys that have this prefix, without it.
        let keys = |prefix: &[u8]| -> Vec<Vec<u8>> {
            data.keys().filter_map(|key| Some(key.strip_prefix(prefix)?.to_vec())).collect()
        };

        // From version 2 on, a stored row starts with its version.
        let start: &[u8] = match self.active.rows {
            Rows::Euros => b"{",
            Rows::Cents => b"v2 {",
            Rows::Mills | Rows::MillsOnly => b"v3 {",
        };
        let mut rows = data.iter().filter(|(key, _)| key.starts_with(b"rows\0"));
        assert!(rows.all(|(_, value)| value.starts_with(start)), "a row is not converted");

        // A staged index has an entry for each row, and a list of the tags that are not unique.
        if self.active.tag_index == TagIndex::Staged {
            let entry = |(key, row): (&u32, &Row)| [&[row.tag][..], &key.to_be_bytes()].concat();
            let entries: BTreeSet<_> = self.rows.iter().map(entry).collect();
            assert_eq!(keys(b"rows-by-tag\0"), Vec::from_iter(entries));
            assert_eq!(
                keys(b"quorate.duplicates\0rows-by-tag\0").concat(),
                Vec::from_iter(self.shared_tags())
            );
        }
    }
}

/// The actions so far, which are printed if the test fails.
struct History {
    seed: u64,
    actions: Vec<Action>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "QUORATE_SEED={} QUORATE_CASES=1 repeats these actions: {:?}",
                self.seed, self.actions
            );
        }
    }
}

/// Runs random histories in the model and in one or two libraries, and compares them after each action.
fn compare(libraries: &mut [&mut dyn Library], default_cases: u64) {
    let first = number("QUORATE_SEED", 0);
    for seed in first..first + number("QUORATE_CASES", default_cases) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut history = History { seed, actions: Vec::new() };
        let mut model = Model { active: Variant::FIRST, rows: BTreeMap::new() };
        libraries.iter_mut().for_each(|library| library.start());
        for action in (0..ACTIONS).map(|_| draw(&mut random)).chain([Action::Settle]) {
            history.actions.push(action);
            model.run(action, libraries);
            libraries.iter_mut().for_each(|library| assert_eq!(library.view(), model.view()));
            if let [one, other] = libraries {
                assert_eq!(one.data(), other.data());
            }
        }
    }
}

#[test]
fn rust_library_agrees_with_the_model() {
    compare(&mut [&mut InRust::default()], 100);
}

#[test]
#[ignore = "soak"]
fn both_libraries_agree_with_the_model_and_store_the_same_bytes() {
    let run = || compare(&mut [&mut InRust::default(), &mut InTypeScript::build()], 100);
    // On a smaller stack, each call of a module would start a thread.
    let thread = std::thread::Builder::new().stack_size(quorate_engine::THREAD_STACK_BYTES);
    thread.spawn(run).unwrap().join().unwrap();
}
