//! Asks a library for random counts, sums, groups and searches, and compares its answers with a scan of the model's rows.
//!
//! The *model* is the test's own copy of the rows. A *library* is the simulated module in Rust or in TypeScript. Its
//! active *variant* (`variants.rs`) decides which indexes can be read, and whether amounts are in euros, cents or
//! mills, which are thousandths of a euro.
//!
//! A *field* is a value under which an index lists a row, such as a day or a word. A row with the days 3, 3 and 7 has
//! two entries in the index by day. The *totals* are the number of matching entries, and the sum of their amounts. So
//! for all days, this row counts twice. A search returns it only once, at its smallest matching field.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds as _};

use quorate_guest::Page;
use serde_json::{Value, json};

use super::actions::{Draw, Row, WORDS};
use super::coverage::{Coverage, Event};
use super::model::Model;
use super::variants::{Indexes, Library, Rows};

/// The beginnings of words that are searched. Some are whole words, and some match no word.
const PREFIXES: [&str; 9] = ["", "m", "mu", "mul", "mull", "muller", "mullers", "weiss", "n"];

/// The queries for one state of the model.
pub(super) struct Questions<'a, 'l> {
    pub(super) model: &'a Model,
    pub(super) libraries: &'a mut [&'l mut dyn Library],
    pub(super) coverage: &'a mut Coverage,
}

impl Questions<'_, '_> {
    /// Asks each kind of question that the active variant can answer.
    pub(super) fn ask(&mut self, draw: &mut Draw) {
        let indexes = self.model.active.indexes;
        // The index by owner always exists, but has no totals while the others are staged (filled in the background).
        if indexes != Indexes::Staged {
            self.ask_for_owner(draw.owner());
        }
        if indexes != Indexes::Readable {
            return;
        }
        self.ask_for_day(draw.day());
        self.ask_for_days(Days { start: Bound::Unbounded, end: Bound::Unbounded });
        for _ in 0..3 {
            self.ask_for_days(Days::draw(draw));
        }
        self.list_groups(Days::draw(draw), draw);
        self.search_words(draw);
        let prefix = draw.pick(&PREFIXES);
        self.ask_for_prefix(prefix);
        self.search(prefix, draw);
    }

    /// The index by owner sums the amounts in the unit of the active variant, so an upgrade changes its sums.
    fn ask_for_owner(&mut self, owner: u8) {
        let unit = self.model.active.rows;
        let expected = self.totals(unit, |row| usize::from(row.owner == owner));
        self.assert_answer(&json!({ "totals-of-owner": { "owner": owner } }), &expected);
    }

    /// The indexes by day and by word always sum in mills, whichever variant is active.
    fn ask_for_day(&mut self, day: u32) {
        let expected = self.totals(Rows::Mills, |row| usize::from(row.days.contains(&day)));
        self.assert_answer(&json!({ "totals-of-day": { "day": day } }), &expected);
    }

    fn ask_for_days(&mut self, days: Days) {
        let arguments = json!({ "bounds": days.to_json() });
        let expected = self.totals(Rows::Mills, |row| days.matches(row).len());
        self.assert_answer(&json!({ "totals-of-days": arguments }), &expected);
        let keys = self.keys_in_order(|row| days.matches(row));
        self.assert_answer(&json!({ "keys-of-days": arguments }), &json!(keys));
    }

    fn ask_for_prefix(&mut self, prefix: &str) {
        let expected = self.totals(Rows::Mills, |row| matching_words(row, prefix).len());
        self.assert_answer(&json!({ "totals-of-prefix": { "prefix": prefix } }), &expected);
    }

    /// Reads all pages of a search. Together they must have each matching row once, in order.
    fn search(&mut self, prefix: &str, draw: &mut Draw) {
        let limit = 1 + draw.below(3);
        let is_descending = draw.pick(&[false, true]);
        let mut expected = self.keys_in_order(|row| matching_words(row, prefix));
        if is_descending {
            expected.reverse();
        }
        let arguments = json!({ "prefix": prefix, "limit": limit, "descending": is_descending });
        self.assert_pages("search", arguments, &json!(expected));

        let has_several_pages = expected.len() > limit as usize;
        let matches_twice = |row: &Row| matching_words(row, prefix).len() > 1;
        if has_several_pages && self.model.rows.values().any(matches_twice) {
            self.coverage.add(Event::PagesWithRowThatMatchesTwice);
        }
    }

    /// Searches for one or two whole words, and then the beginning of another one.
    fn search_words(&mut self, draw: &mut Draw) {
        // Words that rows have are drawn more often.
        let stored = self.model.rows.values().flat_map(|row| &row.words);
        let choices: Vec<_> = stored.chain(&WORDS[..]).copied().collect();
        let whole: Vec<_> = (0..=draw.below(2)).map(|_| draw.pick(&choices)).collect();
        let prefix = draw.pick(&PREFIXES[1..]);
        let is_match = |row: &Row| {
            let has = |folded: &str| row.words.iter().any(|word| word.folded == folded);
            whole.iter().all(|word| has(word.folded)) && !matching_words(row, prefix).is_empty()
        };
        let found = self.model.rows.iter().filter(|(_, row)| is_match(row));
        let expected: Vec<u32> = found.map(|(key, _)| *key).collect();
        let written: Vec<_> = whole.iter().map(|word| word.written).collect();
        let text = format!("{} {prefix}", written.join(" "));
        self.assert_pages("search-words", json!({ "text": text, "limit": 1 }), &json!(expected));
        if expected.len() > 1 {
            self.coverage.add(Event::PagesForSeveralWords);
        }
    }

    fn list_groups(&mut self, days: Days, draw: &mut Draw) {
        let found: BTreeSet<u32> =
            self.model.rows.values().flat_map(|row| days.matches(row)).collect();
        let mut expected = Vec::new();
        for day in found {
            expected
                .push((day, self.totals(Rows::Mills, |row| usize::from(row.days.contains(&day)))));
        }
        let is_descending = draw.pick(&[false, true]);
        if is_descending {
            expected.reverse();
        }
        let limit = 4 + draw.below(20);
        let arguments =
            json!({ "bounds": days.to_json(), "limit": limit, "descending": is_descending });
        self.assert_pages("groups-of-days", arguments, &json!(expected));
    }

    /// Returns the expected totals, as the module formats them, and records whether the sum exceeds 64 bits.
    ///
    /// `unit` is the unit of the sum, such as `Rows::Cents`. `entries_of` counts the matching entries of a row.
    fn totals(&mut self, unit: Rows, entries_of: impl Fn(&Row) -> usize) -> Value {
        let mut count = 0;
        let mut sum = 0;
        for row in self.model.rows.values() {
            let entries = entries_of(row) as i128;
            count += entries;
            sum += entries * i128::from(row.euros * unit.per_euro());
        }
        if sum < i128::from(i64::MIN) {
            self.coverage.add(Event::HugeNegativeSum);
        }
        if sum > i128::from(u64::MAX) {
            self.coverage.add(Event::HugePositiveSum);
        }
        json!(format!("count {count}, sum {sum}"))
    }

    /// Returns the keys of the rows that have a matching field, in order of their smallest such field.
    fn keys_in_order<F: Ord>(&self, matches_of: impl Fn(&Row) -> BTreeSet<F>) -> Vec<u32> {
        let mut first_entries = BTreeSet::new();
        for (key, row) in &self.model.rows {
            if let Some(field) = matches_of(row).pop_first() {
                first_entries.insert((field, *key));
            }
        }
        first_entries.into_iter().map(|(_, key)| key).collect()
    }

    fn assert_answer(&mut self, query: &Value, expected: &Value) {
        for library in self.libraries.iter_mut() {
            assert_eq!(library.query(query), *expected, "{query}");
        }
    }

    /// Reads all pages of a query. Together they must have the items of the array `expected`, and all libraries must
    /// give the same pages. `arguments` lack the cursor.
    fn assert_pages(&mut self, name: &str, mut arguments: Value, expected: &Value) {
        let expected = expected.as_array().unwrap();
        let limit = arguments["limit"].as_u64().unwrap();
        let mut found = Vec::new();
        arguments["after"] = Value::Null;
        loop {
            let query = json!({ name: arguments });
            let answer = self.libraries[0].query(&query);
            for library in &mut self.libraries[1..] {
                assert_eq!(library.query(&query), answer, "{query}");
            }
            let page: Page<Value> = serde_json::from_value(answer).unwrap();
            assert!(page.items.len() as u64 <= limit, "{query}: {page:?}");
            found.extend(page.items);
            assert!(expected.starts_with(&found), "{query}: {found:?}, not {expected:?}");
            let Some(next) = page.next else { break };
            let after = json!(next);
            assert_ne!(after, arguments["after"], "{query}: the pages do not advance");
            arguments["after"] = after;
        }
        assert_eq!(found, *expected, "{name} {arguments}: the pages end early");
    }
}

/// Returns the distinct words of a row that begin with `prefix`, in the form that the index stores: `muller` for
/// `Müller`.
fn matching_words(row: &Row, prefix: &str) -> BTreeSet<&'static str> {
    row.words.iter().map(|word| word.folded).filter(|word| word.starts_with(prefix)).collect()
}

/// A range of days.
#[derive(Clone, Copy)]
struct Days {
    start: Bound<u32>,
    end: Bound<u32>,
}

impl Days {
    /// Draws a range. A few ranges end before they start, and so are empty.
    fn draw(draw: &mut Draw) -> Self {
        let mut ends = [draw.day(), draw.day()];
        if draw.below(8) > 0 {
            ends.sort_unstable();
        }
        let [start, end] = ends.map(|day| match draw.below(5) {
            0 => Bound::Unbounded,
            1..3 => Bound::Included(day),
            _ => Bound::Excluded(day),
        });
        Self { start, end }
    }

    /// Returns the distinct days of a row that are in this range.
    fn matches(self, row: &Row) -> BTreeSet<u32> {
        row.days.iter().copied().filter(|day| (self.start, self.end).contains(day)).collect()
    }

    /// Returns the range as the library for TypeScript takes it, such as `{"gt":3,"lte":9}`.
    fn to_json(self) -> Value {
        let mut bounds = json!({});
        match self.start {
            Bound::Included(day) => bounds["gte"] = json!(day),
            Bound::Excluded(day) => bounds["gt"] = json!(day),
            Bound::Unbounded => {}
        }
        match self.end {
            Bound::Included(day) => bounds["lte"] = json!(day),
            Bound::Excluded(day) => bounds["lt"] = json!(day),
            Bound::Unbounded => {}
        }
        bounds
    }
}
