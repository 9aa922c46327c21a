//! Draws the random actions of a history, for the model test in `model.rs`.
//!
//! A *history* is a sequence of actions on one table, and a *variant* is a version of the module that has this table.
//!
//! There are few keys, tags and words, so rows often replace each other, or have the same value in an index.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::variants::{Indexes, ROWS, Variant};

const KEYS: u32 = 8;
/// The drawn tags are below this number.
pub(super) const TAGS: u8 = 24;
const OWNERS: u32 = 3;
/// The largest amount in euros that still fits into an `i64` as mills, which are thousandths of a euro. The sum of two
/// such amounts does not fit.
const EUROS_MAX: i64 = i64::MAX / 1000;

/// The index by day keeps its counts and sums in a skip list. The hash of a day decides how many levels the day
/// reaches, and random days rarely reach the upper ones. These days do: two of them for each of the levels 3 to 6.
const TALL_DAYS: [u32; 8] =
    [100_662, 700_140, 304_150, 907_795, 57_957, 509_370, 392_309, 1_385_005];

/// A word in the text of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Word {
    pub(super) written: &'static str,
    /// The form in which an index stores the word.
    pub(super) folded: &'static str,
}

pub(super) const WORDS: [Word; 9] = [
    Word { written: "Müller", folded: "muller" },
    Word { written: "mull", folded: "mull" },
    Word { written: "Mum", folded: "mum" },
    Word { written: "M", folded: "m" },
    Word { written: "Weiß", folded: "weiss" },
    Word { written: "WEISS", folded: "weiss" },
    Word { written: "Zoë", folded: "zoe" },
    Word { written: "ヤマ", folded: "やま" },
    Word { written: "やま", folded: "やま" },
];

/// A row of the model. Its amount stays in euros, whichever variant is active. Days and words may repeat.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) euros: i64,
    pub(super) tag: u8,
    pub(super) owner: u8,
    pub(super) days: Vec<u32>,
    pub(super) words: Vec<Word>,
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    /// A command sets a row. If the table refuses it, the command handles the error and succeeds.
    Put(u32, Row),
    /// As `Put`, with a row that has more days than an index accepts.
    PutTooManyDays(u32),
    /// A command sets a row, and then fails.
    PutAndFail(u32, Row),
    Remove(u32),
    /// An operator corrects a row.
    Correct(u32, Correction),
    /// Runs this many steps of the background work, which converts rows and fills indexes after a deployment.
    Steps(u32),
    /// Lets the background work finish.
    Settle,
    Deploy(Variant),
}

#[derive(Debug, Clone)]
pub(super) enum Correction {
    Set(Row),
    /// Changes only the amount, the tag and the days.
    Patch(Row),
    Delete,
    /// As `Set`, but the operator has seen a value that the row does not have.
    SetOutdated(Row),
    /// As `Set`, with a field that the type of the rows lacks.
    SetUnknownField(Row),
}

/// The source of all random choices in one history.
pub(super) struct Draw(ChaCha8Rng);

impl Draw {
    pub(super) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(super) fn below(&mut self, limit: u32) -> u32 {
        self.0.next_u32() % limit
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u32) as usize]
    }

    pub(super) fn action(&mut self) -> Action {
        let key = self.below(KEYS);
        match self.below(32) {
            0..9 => Action::Put(key, self.row()),
            9 => Action::PutTooManyDays(key),
            10 => Action::PutAndFail(key, self.row()),
            11..13 => Action::Remove(key),
            13..20 => Action::Correct(key, self.correction()),
            20..26 => Action::Steps(self.pick(&[1, 1, 3, 12])),
            26 => Action::Settle,
            _ => Action::Deploy(self.variant()),
        }
    }

    fn correction(&mut self) -> Correction {
        match self.below(7) {
            0..2 => Correction::Set(self.row()),
            2..4 => Correction::Patch(self.row()),
            4 => Correction::Delete,
            5 => Correction::SetOutdated(self.row()),
            _ => Correction::SetUnknownField(self.row()),
        }
    }

    fn variant(&mut self) -> Variant {
        let indexes = match self.below(5) {
            0 => Indexes::Absent,
            1..3 => Indexes::Staged,
            _ => Indexes::Readable,
        };
        Variant { rows: self.pick(&ROWS), indexes }
    }

    fn row(&mut self) -> Row {
        let small_amount = i64::from(self.below(100)) - 50;
        let day_count = self.pick(&[0, 1, 2, 3, 4, 20]);
        let word_count = self.below(4);
        Row {
            euros: self.pick(&[small_amount, small_amount, 0, EUROS_MAX, -EUROS_MAX]),
            tag: self.below(TAGS.into()) as u8,
            owner: self.owner(),
            days: (0..day_count).map(|_| self.day()).collect(),
            words: (0..word_count).map(|_| self.pick(&WORDS)).collect(),
        }
    }

    pub(super) fn owner(&mut self) -> u8 {
        self.below(OWNERS) as u8
    }

    pub(super) fn day(&mut self) -> u32 {
        match self.below(8) {
            // Rows often share these days.
            0..2 => self.below(20),
            2..4 => self.pick(&TALL_DAYS),
            4 => self.pick(&[0, u32::MAX]),
            // These days lie between the tall ones.
            _ => self.below(1_000_000),
        }
    }
}
