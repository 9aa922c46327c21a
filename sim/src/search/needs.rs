//! Learns which *facts* each command needs, so that the search spends few steps on calls that must fail.
//!
//! A fact is something like "a row of `orders` has the state `paid`". It can hold for the whole state, for the rows that
//! name the sender, or for the row whose key is an argument. A command *needs* the facts that nearly all its successes
//! have had. A call that lacks some still gets a few tries, above all with a new fact, because a check may be missing there.

use std::collections::BTreeMap;

use super::hash::{hash, mix};
use super::memory::{Event, ValueKind, hash_of};
use super::run::Run;
use super::step::{Call, Sender};

/// A set of facts. Each is a bit, which it may share with others.
pub(super) type Facts = u128;

/// A command has at most this many odds, so that a long search does not fill the memory.
const ODDS_MAX: u64 = 1 << 16;

/// The thing that facts are about. An argument is named by the stem of its field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    State,
    /// The rows that name the sender.
    Sender,
    /// The kind of the sender, and the fields that name it.
    SenderPlaces,
    /// The rows that have an argument as their key.
    Key(u64),
    /// The fields of these rows that name the sender.
    KeyPlaces(u64),
}

/// The facts about a call, by their subjects.
#[derive(Debug)]
pub(super) struct CallFacts(Vec<(Subject, Facts)>);

impl CallFacts {
    pub(super) fn of_state(run: &Run<'_>) -> Self {
        Self(vec![(Subject::State, run.memory().facts())])
    }

    pub(super) fn of_call(run: &Run<'_>, call: &Call) -> Self {
        let rows = run.memory().rows();
        let (kind, name) = match &call.sender {
            Sender::Client => (1, 0),
            Sender::Session(step) => (2, run.memory().session(*step).map_or(0, |id| id.hash)),
            Sender::User { id, .. } => (3, hash(id)),
        };
        // A row can also name the sender by the key of another row, such as the player of a session.
        let mut names = vec![name];
        let (mut of_sender, mut all_places) = (0, 1 << kind);
        for (_, row) in rows {
            let places = places_in(row, &[name]);
            if places != 0 {
                of_sender |= row.facts;
                all_places |= places;
                let key = row.values.first().filter(|key| key.source.kind == ValueKind::String);
                names.extend(key.map(|key| key.hash));
            }
        }
        let mut all = vec![(Subject::Sender, of_sender), (Subject::SenderPlaces, all_places)];
        for leaf in call.leaves.iter().take(8) {
            let argument = call.payload.pointer(&leaf.pointer).map_or(0, hash_of);
            let (mut facts, mut places) = (0, 0);
            for (_, row) in rows {
                if let [key, ..] = row.values.as_slice()
                    && key.hash == argument
                {
                    facts |= row.facts;
                    places |= places_in(row, &names);
                }
            }
            all.extend([
                (Subject::Key(leaf.field), facts),
                (Subject::KeyPlaces(leaf.field), places),
            ]);
        }
        Self(all)
    }
}

/// Returns a fact for each field of the row that has one of these values.
fn places_in(row: &Event, hashes: &[u64]) -> Facts {
    let mut places = 0;
    let mut rest = row.values.as_slice();
    while let [known, tail @ ..] = rest {
        if matches!(known.source.kind, ValueKind::String) && hashes.contains(&known.hash) {
            places |= 1 << (known.source.id % u64::from(Facts::BITS));
        }
        rest = tail;
    }
    places
}

/// The experience of one command with one subject.
#[derive(Debug)]
struct Need {
    calls: Counts,
    successes: Counts,
    needed: Facts,
    /// The facts of all successes.
    familiar: Facts,
}

#[derive(Debug)]
struct Counts {
    all: u32,
    with_fact: [u32; Facts::BITS as usize],
}

impl Counts {
    const NONE: Self = Self { all: 0, with_fact: [0; Facts::BITS as usize] };

    fn add(&mut self, facts: Facts) {
        self.all += 1;
        positions(facts).for_each(|position| self.with_fact[position] += 1);
    }
}

impl Need {
    const NONE: Self =
        Self { calls: Counts::NONE, successes: Counts::NONE, needed: 0, familiar: 0 };

    fn count(&mut self, facts: Facts, has_effect: bool) {
        self.calls.add(facts);
        if has_effect {
            self.successes.add(facts);
            let Counts { all, with_fact } = &self.successes;
            let needed = positions(facts | self.needed).filter(|at| 10 * with_fact[*at] >= 9 * all);
            self.needed = needed.fold(0, |needed, position| needed | 1 << position);
            self.familiar |= facts;
        }
    }

    /// Returns the number of calls with the least tried of these facts. Facts of a success do not count.
    fn fewest_calls(&self, facts: Facts) -> u32 {
        let counts = positions(facts & !self.familiar).map(|at| self.calls.with_fact[at]);
        counts.fold(self.calls.all, u32::min)
    }
}

pub(super) fn positions(mut facts: Facts) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let position = facts.trailing_zeros() as usize;
        facts &= facts.checked_sub(1)?;
        Some(position)
    })
}

#[derive(Debug, Clone, Copy, Default)]
struct Odds {
    tries: f32,
    successes: f32,
}

/// The experience of one command.
#[derive(Debug, Default)]
pub(super) struct Needs {
    pub(super) has_succeeded: bool,
    /// True once the command has refused a client for its lack of a session.
    pub(super) needs_session: bool,
    by_subject: BTreeMap<Subject, Need>,
    /// The facts that the rows of the sender and the arguments need.
    of_rows: Facts,
    /// By the facts that a call lacks, or that are new to it.
    odds: BTreeMap<u64, Odds>,
    /// The greatest usual number that the command has accepted, by the stem of the field.
    pub(super) greatest: BTreeMap<u64, i128>,
}

impl Needs {
    pub(super) const NONE: &Self = &Self {
        has_succeeded: false,
        needs_session: false,
        by_subject: BTreeMap::new(),
        of_rows: 0,
        odds: BTreeMap::new(),
        greatest: BTreeMap::new(),
    };

    fn need(&self, subject: Subject) -> &Need {
        self.by_subject.get(&subject).unwrap_or(&Need::NONE)
    }

    /// Returns the facts of the row whose key the argument with this stem must be, or 0 if it is no key.
    pub(super) fn of_key(&self, field: u64) -> Facts {
        self.need(Subject::Key(field)).needed
    }

    /// Estimates the chance that a call has an effect, and is hopeful about one with new facts.
    pub(super) fn chance(&self, facts: &CallFacts) -> f32 {
        let calls = facts.0.iter().map(|(subject, facts)| self.need(*subject).fewest_calls(*facts));
        let curiosity = 0.7 / (1.0 + calls.min().unwrap_or(0) as f32 / 2.0);
        if !self.has_succeeded {
            return 0.01 + curiosity;
        }
        let [group, own] =
            self.names(facts).map(|name| self.odds.get(&name).copied().unwrap_or_default());
        let hope = (2.0 * (group.successes + 0.5) / (group.tries + 2.0)).min(1.0);
        ((own.successes + hope) / (own.tries + 1.0)).max(curiosity / 2.0)
    }

    pub(super) fn count(&mut self, all: &[CallFacts], has_effect: bool) {
        for facts in if self.has_succeeded { all } else { &[] } {
            for name in self.names(facts) {
                let odds = self.odds.entry(name).or_default();
                odds.tries += 1.0;
                odds.successes += f32::from(has_effect);
            }
        }
        self.has_succeeded |= has_effect;
        self.of_rows = 0;
        for (subject, facts) in all.iter().flat_map(|facts| &facts.0) {
            let need = self.by_subject.entry(*subject).or_insert(Need::NONE);
            need.count(*facts, has_effect);
            if matches!(subject, Subject::Sender | Subject::Key(_)) {
                self.of_rows |= need.needed;
            }
        }
    }

    /// Names two odds: those of calls that lack about as many facts, and those of calls that lack the same facts or have
    /// the same new ones.
    fn names(&self, CallFacts(all): &CallFacts) -> [u64; 2] {
        let add = |name: u64, position: u64, facts: Facts| match facts {
            0 => name,
            _ => mix(mix(mix(name, position), facts as u64), (facts >> 64) as u64),
        };
        let (mut lacking, mut new, mut lacks) = (0, 0, 0);
        for (position, (subject, facts)) in (0..).zip(all) {
            let need = self.need(*subject);
            lacking = add(lacking, position, need.needed & !facts);
            lacks += (need.needed & !facts).count_ones();
            new = add(new, position, facts & !need.familiar);
        }
        // Most facts of a state are there by chance, unlike those of the rows in a call.
        let kind = match all[..] {
            [(Subject::State, facts)] => 1 + u64::from((self.of_rows & !facts).count_ones().min(3)),
            _ => 0,
        };
        let names = match lacks {
            0 => [u64::from(new == 0), !new],
            _ => [2 + u64::from(lacks.ilog2()), lacking],
        };
        names.map(|name| mix(kind, name) % ODDS_MAX)
    }
}
