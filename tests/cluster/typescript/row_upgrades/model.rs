//! Random writes, single steps of the background work, deployments and rollbacks. The model is a plain map, which is
//! converted at each activation. `QUORATE_SEED` sets the first seed, and `QUORATE_CASES` the number of histories.

use std::collections::{BTreeMap, BTreeSet};

use quorate_guest::Error;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::variants::{
    Data, InRust, InTypeScript, Library, ROWS, Rows, TAG_INDEXES, TagIndex, Variant,
};
use crate::typescript::number;

const ACTIONS: usize = 30;
const KEYS: u32 = 8;
/// Few enough that rows often share one.
const TAGS: u32 = 14;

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
    Step,
    /// Lets the background work end.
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
        _ => Action::Deploy(Variant(ROWS[below(4) as usize], TAG_INDEXES[below(3) as usize])),
    }
}

struct Model {
    active: Variant,
    rows: BTreeMap<u32, Row>,
}

impl Model {
    fn amount(&self, row: Row) -> u64 {
        match self.active.0 {
            Rows::Euros => row.euros,
            Rows::Cents => 100 * row.euros,
            Rows::Mills | Rows::MillsOnly => 1000 * row.euros,
        }
    }

    fn shared_tags(&self) -> BTreeSet<u8> {
        let is_shared = |tag: &u8| self.rows.values().filter(|row| row.tag == *tag).count() > 1;
        self.rows.values().map(|row| row.tag).filter(is_shared).collect()
    }

    fn view(&self) -> Value {
        let by_key: Vec<_> = self
            .rows
            .iter()
            .map(|(key, row)| (*key, self.amount(*row), row.tag, row.owner))
            .collect();
        let mut by_owner = by_key.clone();
        by_owner.sort_by_key(|(.., owner)| *owner);
        let mut by_tag =
            if self.active.1 == TagIndex::Readable { by_key.clone() } else { Vec::new() };
        by_tag.sort_by_key(|(_, _, tag, _)| *tag);
        json!([by_key.clone(), by_key, by_owner, by_tag].concat())
    }

    /// Runs an action in the model and in each library.
    fn run(&mut self, action: Action, libraries: &mut [&mut dyn Library]) {
        let mut call = |command: Value, refusal: Option<u32>| {
            libraries.iter_mut().for_each(|library| assert_eq!(library.call(&command), refusal));
        };
        match action {
            Action::Put(key, row @ Row { tag, owner, .. }) => {
                let is_taken = self.rows.iter().any(|(other, row)| *other != key && row.tag == tag);
                let is_refused = is_taken && self.active.1 == TagIndex::Readable;
                let command = json!({ "put": { "key": key, "amount": self.amount(row), "tag": tag, "owner": owner } });
                call(command, is_refused.then_some(Error::NOT_UNIQUE));
                if !is_refused {
                    self.rows.insert(key, row);
                }
            }
            Action::Remove(key) => {
                call(json!({ "remove": { "key": key } }), None);
                self.rows.remove(&key);
            }
            Action::Step => libraries.iter_mut().for_each(|library| library.advance(1)),
            Action::Settle => {
                libraries.iter_mut().for_each(|library| library.advance(100));
                self.assert_settled(&libraries[0].data());
            }
            Action::Deploy(next) => {
                let versions = [self.active.0, next.0];
                let has_no_way =
                    versions.contains(&Rows::Euros) && versions.contains(&Rows::MillsOnly);
                let has_duplicates = next.1 == TagIndex::Readable && !self.shared_tags().is_empty();
                let is_refused = has_no_way || has_duplicates;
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

    /// No query can see these things, and the deployment of a small table would repair them.
    fn assert_settled(&self, data: &Data) {
        let keys = |prefix: &[u8]| -> Vec<Vec<u8>> {
            data.keys().filter_map(|key| Some(key.strip_prefix(prefix)?.to_vec())).collect()
        };
        let start: &[u8] = match self.active.0 {
            Rows::Euros => b"{",
            Rows::Cents => b"v2 {",
            Rows::Mills | Rows::MillsOnly => b"v3 {",
        };
        let mut rows = data.iter().filter(|(key, _)| key.starts_with(b"rows\0"));
        assert!(rows.all(|(_, value)| value.starts_with(start)), "a row is not converted");
        if self.active.1 == TagIndex::Staged {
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

/// Prints the history if the test fails.
struct History(u64, Vec<Action>);

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "QUORATE_SEED={} QUORATE_CASES=1 repeats these actions: {:?}",
                self.0, self.1
            );
        }
    }
}

fn compare(libraries: &mut [&mut dyn Library], default_cases: u64) {
    let first = number("QUORATE_SEED", 0);
    for seed in first..first + number("QUORATE_CASES", default_cases) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut history = History(seed, Vec::new());
        let mut model =
            Model { active: Variant(Rows::Euros, TagIndex::Absent), rows: BTreeMap::new() };
        libraries.iter_mut().for_each(|library| library.start());
        for action in (0..ACTIONS).map(|_| draw(&mut random)).chain([Action::Settle]) {
            history.1.push(action);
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
