//! Compares the indexes of a table with a plain map, while deployments and rollbacks change their functions.
//!
//! The rows are long texts in five scripts. Native code uses no fuel, so an index is costly here by its writes: a few
//! rows fill a step. `QUORATE_CASES` sets the number of histories, and `QUORATE_SEED` the seed of the first one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_guest::words;
use quorate_sim::{Checks, Sim, SimMachine};

use super::model::number;

/// The first letters of Latin with accents, Greek, Cyrillic, Arabic and Chinese.
const SCRIPTS: [char; 5] = ['à', 'α', 'а', 'ب', '一'];
const ROWS: u32 = 8;
const ACTIONS: usize = 24;

/// An entry of the index: a word, and the key of its row.
type Entry = (String, u32);
/// The entries, their count, and the sum of their amounts.
type View = (Vec<Entry>, u64, i64);

#[derive(Clone, Copy, PartialEq)]
enum State {
    Absent,
    Staged,
    Readable,
}

/// A version of the module. Its constants change the functions of the index, but not the types.
#[derive(Clone, Copy)]
struct Version {
    state: State,
    /// The index has this many words of each text.
    words_max: usize,
    /// The amount of a row is its length, up to this limit.
    amount_max: usize,
}

impl Version {
    fn fields(self, text: &str) -> Vec<String> {
        words(text).into_iter().take(self.words_max).collect()
    }

    fn amount(self, text: &str) -> i64 {
        text.len().min(self.amount_max).try_into().unwrap()
    }

    fn expected_view(self, rows: &BTreeMap<u32, String>) -> View {
        let mut entries = BTreeSet::new();
        for (key, text) in rows {
            entries.extend(self.fields(text).into_iter().map(|word| (word, *key)));
        }
        let count = entries.len() as u64;
        let sum = entries.iter().map(|(_, key)| self.amount(&rows[key])).sum();
        (entries.into_iter().collect(), count, sum)
    }
}

macro_rules! versions {
    ($($name:ident: $state:ident, $words_max:literal, $amount_max:literal;)*) => {
        const VERSIONS: &[Version] = &[$($name::VERSION),*];

        impl<M: 'static> AnySim for Sim<M> {
            fn deploy(self: Box<Self>, version: usize) -> Box<dyn AnySim> {
                let deployments = [$(deploy::<M, $name>),*];
                deployments[version](*self)
            }

            fn machine(&mut self) -> &mut SimMachine {
                Sim::machine(self)
            }
        }
        $(
            struct $name;

            impl $name {
                const VERSION: Version =
                    Version { state: State::$state, words_max: $words_max, amount_max: $amount_max };
                const BY_WORD: Index<String, u32, String> =
                    Index::each("by-word", |text: &String| Self::VERSION.fields(text))
                        .with_sum(|text| Self::VERSION.amount(text).into())
                        .with_ranges();
                const STAGED: Index<String, u32, String> = Self::BY_WORD.staged();
                const TEXTS: Table<u32, String> = match Self::VERSION.state {
                    State::Absent => Table::new("texts", &[]),
                    State::Staged => Table::new("texts", &[&Self::STAGED]),
                    State::Readable => Table::new("texts", &[&Self::BY_WORD]),
                };
            }

            impl Module for $name {
                const STATE_VERSION: u32 = 1;
                const COLLECTIONS: Collections<Self> = &[&Self::TEXTS];
                type Codec = Json;
                type Command = (u32, Option<String>);
                type Response = ();
                type Query = ();
                type Answer = View;
                type Request = ();

                fn command(cx: &mut Context<Self>, (key, text): Self::Command) -> Result<()> {
                    match text {
                        Some(text) => Self::TEXTS.insert(cx, &key, &text),
                        None => Self::TEXTS.remove(cx, &key),
                    }
                }

                fn query(cx: &ReadContext, (): ()) -> Result<View> {
                    let entries = Self::BY_WORD.range(cx, ..).collect::<Result<_>>()?;
                    let totals = Self::BY_WORD.totals_in(cx, ..)?;
                    Ok((entries, totals.count(), totals.sum() as i64))
                }
            }

            export_module!($name, name: "texts");
        )*
    };
}

// The lower limits change only the longest rows.
versions! {
    First: Readable, 200, 100_000;
    SameAsFirst: Readable, 200, 100_000;
    FewerWords: Readable, 150, 100_000;
    SmallerAmounts: Readable, 200, 5000;
    Staged: Staged, 200, 100_000;
    StagedFewerWords: Staged, 150, 100_000;
    Unindexed: Absent, 0, 0;
}

/// A simulation of any version.
trait AnySim {
    /// `version` is a position in [`VERSIONS`].
    fn deploy(self: Box<Self>, version: usize) -> Box<dyn AnySim>;

    fn machine(&mut self) -> &mut SimMachine;

    fn write(&mut self, key: u32, text: Option<&String>) {
        let command = serde_json::to_vec(&(key, text)).unwrap();
        self.machine().command_without_session(&command).unwrap().unwrap();
    }

    fn view(&mut self) -> View {
        serde_json::from_slice(&self.machine().query(None, b"null").unwrap().unwrap()).unwrap()
    }
}

fn deploy<M, N: ExportedModule>(sim: Sim<M>) -> Box<dyn AnySim> {
    Box::new(sim.upgrade_to::<N>(b"").unwrap())
}

/// A Lehmer generator (MINSTD).
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u32) -> u32 {
        self.0 = self.0 * 48_271 % 0x7fff_ffff;
        self.0 as u32 % bound
    }

    fn text(&mut self) -> String {
        let mut text = String::new();
        for _ in 0..[0, 3, 100, 180][self.below(4) as usize] {
            let first = SCRIPTS[self.below(5) as usize];
            for _ in 0..=self.below(30) {
                text.extend((first..).nth(self.below(16) as usize));
            }
            text.push(' ');
        }
        text
    }
}

/// Returns the number of deployments that have interrupted the background work after its first step.
fn run_history(seed: u64) -> u32 {
    let mut draw = Draw(seed % 0x7fff_fffe + 1);
    let checks = Checks { twice: false, ..Checks::default() };
    let mut sim: Box<dyn AnySim> =
        Box::new(Sim::builder().checks(checks).native::<First>().unwrap());
    let mut rows = BTreeMap::new();
    let mut active = 0;
    let mut interruptions = 0;
    for _ in 0..ACTIONS {
        let key = draw.below(ROWS);
        match draw.below(10) {
            0..5 => {
                let text = draw.text();
                sim.write(key, Some(&text));
                rows.insert(key, text);
            }
            5 => {
                sim.write(key, None);
                rows.remove(&key);
            }
            _ => {
                interruptions += u32::from(!sim.machine().timers().unwrap().is_empty());
                let others = VERSIONS.len() as u32 - 1;
                active = (active + 1 + draw.below(others) as usize) % VERSIONS.len();
                sim = sim.deploy(active);
            }
        }
        let version = VERSIONS[active];
        if version.state == State::Readable {
            assert!(sim.view() == version.expected_view(&rows), "QUORATE_SEED={seed}");
        }
        sim.machine().advance(Duration::from_millis(1)).unwrap();
    }
    let unindexed = VERSIONS.len() - 1;
    if active != unindexed {
        sim = sim.deploy(unindexed);
    }
    sim.machine().advance(Duration::from_secs(1)).unwrap();
    assert_eq!(
        sim.machine().data().len(),
        rows.len(),
        "QUORATE_SEED={seed}: only the rows are left"
    );
    assert_eq!(sim.machine().failed_hooks(), [], "QUORATE_SEED={seed}");
    interruptions
}

#[test]
fn reads_equal_a_plain_map_while_index_functions_change() {
    let first = number("QUORATE_SEED", 0);
    let cases = number("QUORATE_CASES", 4);
    let interruptions: u32 = (first..first + cases).map(run_history).sum();
    assert!(interruptions > 0 || cases == 1, "no background work has taken several steps");
}
