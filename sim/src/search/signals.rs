//! Derives *features* from what the module's calls write, request and log. A step with a new feature is worth keeping.
//!
//! Counters in the code miss much of what matters in stored data: an order that is cancelled after a refund runs the same
//! code as one that is cancelled before it. Native code has no counters at all.

use std::collections::BTreeMap;

use quorate_core::context::Effect;
use serde_json::Value;

use super::hash::{hash, mix};
use super::layout::{Layout, Row, timer_kind};
use super::needs::Facts;
use super::probe::SeenCall;

/// The kinds of features. Each has its worth, which decides how often the search continues from there.
#[derive(Debug, Clone, Copy)]
pub(super) enum Signal {
    /// A function or hook has succeeded, or has failed with a certain code.
    Outcome = 16,
    /// A log line, without its digits.
    Label = 10,
    /// The collections, timers and requests that a call has touched together.
    Footprint = 8,
    /// A call has changed a row from one shape to another.
    Transition = 6,
    /// The number of rows in a collection.
    Rows = 4,
    /// A call has had an effect beside one, two or more rows of a collection.
    Company = 3,
    /// The last three calls that have written a row.
    History = 2,
    /// A small number, the digits of a larger one, or the length of a list, in a certain field.
    Size = 1,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Feature {
    pub(super) signal: Signal,
    pub(super) id: u64,
}

impl Feature {
    pub(super) fn new(signal: Signal, first: u64, second: u64) -> Self {
        Self { signal, id: mix(mix(signal as u64, first), second) }
    }

    pub(super) fn of_label(line: &str) -> Self {
        let letters = Vec::from_iter(line.bytes().filter(|byte| !byte.is_ascii_digit()).take(24));
        Self::new(Signal::Label, hash(letters), 0)
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct RowPast {
    /// 0 if the row does not exist.
    shape: u64,
    /// The last two operations, the newest last.
    operations: [u64; 2],
}

/// The past of the rows that a run has written.
#[derive(Debug, Clone, Default)]
pub(super) struct Signals {
    /// By the hash of the key.
    rows: BTreeMap<u64, RowPast>,
    /// By the hash of the collection.
    counts: BTreeMap<u64, u64>,
    /// A bit for each operation that has written a row.
    operations: u64,
}

/// A row that a call has written.
#[derive(Debug)]
pub(super) struct WrittenRow {
    /// The hash of the key.
    pub(super) key: u64,
    pub(super) row: Row,
    /// 0 for a deletion.
    pub(super) shape: u64,
    pub(super) facts: Facts,
}

impl WrittenRow {
    /// Also adds the features of the row's values.
    pub(super) fn new(
        layout: &Layout,
        key: &[u8],
        row: Row,
        exists: bool,
        features: &mut Vec<Feature>,
    ) -> Self {
        let mut shaper = Shaper { layout, features, facts: layout.fact(row.collection) };
        let shape = if exists { shaper.shape(row.collection, &row.value) | 1 } else { 0 };
        Self { key: hash(key), row, shape, facts: shaper.facts }
    }
}

impl Signals {
    /// Adds the features of a call, and returns its rows. `operation` names the function, hook or kind of timer.
    pub(super) fn observe(
        &mut self,
        layout: &Layout,
        operation: u64,
        call: &SeenCall,
        features: &mut Vec<Feature>,
    ) -> Vec<WrittenRow> {
        let mut written = Vec::new();
        let mut touched = Vec::new();
        for (key, value) in &call.writes {
            let Some(row) = layout.row(key, value.as_deref()) else { continue };
            let row = WrittenRow::new(layout, key, row, value.is_some(), features);
            let (shape, collection) = (row.shape, row.row.collection);
            let past = self.rows.entry(row.key).or_default();
            let [older, newer] = past.operations;
            let place = mix(collection, operation);
            features.push(Feature::new(Signal::Transition, place, mix(past.shape, shape)));
            features.push(Feature::new(Signal::History, place, mix(older, newer)));
            touched.push(mix(collection, u64::from(past.shape == 0) + 2 * u64::from(shape == 0)));
            let count = self.counts.entry(collection).or_default();
            *count = *count + u64::from(shape != 0) - u64::from(past.shape != 0);
            features.push(Feature::new(Signal::Rows, collection, bucket(*count)));
            *past = RowPast { shape, operations: [newer, operation] };
            written.push(row);
        }
        if !touched.is_empty() {
            self.operations |= 1 << (operation % 64);
            for (collection, count) in &self.counts {
                features.push(Feature::new(
                    Signal::Company,
                    mix(operation, *collection),
                    *count.min(&3),
                ));
            }
        }
        touched.extend(call.effects.iter().map(|effect| match effect {
            Effect::Request { sessions, .. } => sessions.len().min(2) as u64,
            Effect::SetTimer { key, .. } => hash(timer_kind(key)),
            Effect::CancelTimer { key } => !hash(timer_kind(key)),
            Effect::CloseSession { .. } => 3,
        }));
        features.push(Feature::new(Signal::Size, operation, bucket(touched.len() as u64)));
        touched.sort_unstable();
        touched.dedup();
        features.push(Feature::new(Signal::Footprint, operation, touched.into_iter().fold(0, mix)));
        written
    }

    pub(super) fn breadth(&self) -> u32 {
        self.operations.count_ones()
    }

    /// Hashes the set of the collections that have rows.
    pub(super) fn filled_collections(&self) -> u64 {
        self.counts
            .iter()
            .filter(|(_, count)| **count > 0)
            .fold(0, |set, (name, _)| mix(set, *name))
    }

    pub(super) fn row_count(&self) -> u64 {
        self.counts.values().sum()
    }
}

/// Tells small counts apart, and larger ones by the power of two that they exceed.
pub(super) fn bucket(count: u64) -> u64 {
    if count <= 6 { count } else { 5 + u64::from((count - 1).ilog2()) }
}

struct Shaper<'a> {
    layout: &'a Layout,
    features: &'a mut Vec<Feature>,
    /// A fact for the shape of each field.
    facts: Facts,
}

impl Shaper<'_> {
    /// Hashes the *shape* of a value: its variants and flags, and whether its numbers are zero and its lists empty.
    fn shape(&mut self, field: u64, value: &Value) -> u64 {
        match value {
            Value::Null => 0,
            Value::Bool(flag) => 1 + u64::from(*flag),
            Value::Number(number) => {
                let Some(number) = number.as_u64() else { return 3 };
                let size = if number <= 12 { number } else { 12 + u64::from(number.ilog10()) };
                self.features.push(Feature::new(Signal::Size, field, size));
                4 + number.min(1)
            }
            Value::String(text) => {
                let word = hash(text);
                if self.layout.is_word(word) { word } else { 6 }
            }
            Value::Array(items) => {
                self.features.push(Feature::new(Signal::Size, !field, bucket(items.len() as u64)));
                let last = items.last().map_or(0, |last| self.shape(field, last));
                mix(items.len().min(2) as u64, last)
            }
            Value::Object(fields) => {
                let mut shape = 7;
                let mut entries = 0;
                for (name, inner) in fields {
                    let name = hash(name);
                    if self.layout.is_word(name) {
                        let inner = self.shape(mix(field, name), inner);
                        self.facts |= self.layout.fact(mix(mix(field, name), inner));
                        shape = mix(mix(shape, name), inner);
                    } else {
                        entries += 1;
                    }
                }
                self.features.push(Feature::new(Signal::Size, !field, bucket(entries)));
                mix(shape, entries.min(2))
            }
        }
    }
}
