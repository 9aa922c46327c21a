//! The values that a run has sent, received and stored.
//!
//! A call mostly succeeds with values that fit together, such as a seat and the session that holds it. So the values
//! of one call, row or request stay together in an [`Event`], and a new call can continue that event.

use std::rc::Rc;

use serde_json::Value;

use super::hash::{hash, mix, stem};
use super::needs::Facts;
use super::signals::WrittenRow;
use super::step::{Origin, Sender, StepId};

/// An event keeps at most this many values of a long answer.
const EVENT_VALUES_MAX: usize = 100;
const VALUES_PER_SOURCE_MAX: usize = 48;
const EVENTS_MAX: usize = 64;
const ROWS_MAX: usize = 64;
/// No amount is this large, but each time in milliseconds or microseconds is.
const TIME_MIN: u64 = 1_000_000_000_000;

/// A successful call, a written row, a new session, or a request to a session.
#[derive(Debug)]
pub(super) struct Event {
    /// The step that has caused it. `None` for the data at the start.
    pub(super) step: Option<StepId>,
    /// The sender of the call, or the session.
    pub(super) sender: Sender,
    /// The hash of the function, or of the collection and the shape of the row.
    pub(super) context: u64,
    /// Those of a row begin with its key.
    pub(super) values: Vec<KnownValue>,
    /// The number of earlier events of the step with the same sources, such as other rows of the collection.
    pub(super) ordinal: usize,
    /// Describes a row or a session.
    pub(super) facts: Facts,
}

/// A string or a number.
#[derive(Debug)]
pub(super) struct KnownValue {
    pub(super) source: Source,
    pub(super) value: Value,
    pub(super) hash: u64,
}

/// The origin that several values share, such as the field `owner` of the rows of `orders`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) id: u64,
    /// The [`stem`] of the field. A key has that of its collection, and a plain result that of its function.
    pub(super) stem: u64,
    pub(super) kind: ValueKind,
    /// True for a key, a plain result, and a field that is just called `id`. Such a value may suit any name.
    pub(super) is_id: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    String,
    Number,
    Time,
}

impl Event {
    pub(super) fn new(step: Option<StepId>, sender: Sender, context: u64) -> Self {
        Self { step, sender, context, values: Vec::new(), ordinal: 0, facts: 0 }
    }

    pub(super) fn of_row(step: Option<StepId>, sender: Sender, written: &WrittenRow) -> Self {
        let WrittenRow { row, shape, facts, .. } = written;
        let mut event =
            Self { facts: *facts, ..Self::new(step, sender, mix(row.collection, *shape)) };
        for (position, part) in (0..).zip(&row.key) {
            event.add_part(mix(row.collection, position), row.collection_stem, true, part);
        }
        event.add_part(row.collection, row.collection_stem, false, &row.value);
        event
    }

    /// Adds all strings and numbers in `value`. `group` names the payload, and `name` is that of its function.
    pub(super) fn add(&mut self, group: u64, name: &str, value: &Value) {
        self.add_part(group, stem(name), true, value);
    }

    fn add_part(&mut self, group: u64, field: u64, is_id: bool, value: &Value) {
        let kind = match value {
            _ if self.values.len() >= EVENT_VALUES_MAX => return,
            Value::Null | Value::Bool(_) => return,
            Value::Array(items) => {
                return items.iter().for_each(|item| self.add_part(group, field, is_id, item));
            }
            Value::Object(fields) => {
                for (name, inner) in fields {
                    self.add_part(group, stem(name), name == "id", inner);
                }
                return;
            }
            Value::String(_) => ValueKind::String,
            Value::Number(number) if number.as_u64() >= Some(TIME_MIN) => ValueKind::Time,
            Value::Number(_) => ValueKind::Number,
        };
        let source = Source { id: mix(mix(group, field), kind as u64), stem: field, kind, is_id };
        self.values.push(KnownValue { source, value: value.clone(), hash: hash_of(value) });
    }

    /// Returns the way to find the value at `position` again, when the steps are repeated.
    pub(super) fn origin_of(&self, position: usize) -> Option<Origin> {
        let source = self.values[position].source.id;
        let nth = self.values[..position].iter().filter(|known| known.source.id == source).count();
        Some(Origin::Step { step: self.step?, event: self.ordinal, source, nth })
    }
}

/// Hashes a string or a number.
pub(super) fn hash_of(value: &Value) -> u64 {
    match value {
        Value::String(text) => hash(text),
        Value::Number(number) => {
            mix(0, number.as_u64().unwrap_or_else(|| hash(number.to_string())))
        }
        _ => 0,
    }
}

/// Returns the name of the values that a function gets. All functions share it, since `order` means the same in each.
pub(super) fn sent_group() -> u64 {
    hash("sent")
}

/// A value, as its event and its position there.
#[derive(Debug, Clone)]
pub(super) struct Recalled {
    pub(super) event: Rc<Event>,
    pub(super) position: usize,
}

impl Recalled {
    pub(super) fn value(&self) -> &Value {
        &self.event.values[self.position].value
    }
}

/// The distinct values of a source, the newest last.
#[derive(Debug, Clone)]
pub(super) struct Shelf {
    pub(super) source: Source,
    pub(super) values: Rc<Vec<Recalled>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Memory {
    /// The newest events, the newest last.
    pub(super) events: Vec<Rc<Event>>,
    /// Sorted by the id of the source.
    pub(super) shelves: Vec<Shelf>,
    /// The newest rows and sessions that still exist, each with the hash of its key. The newest is the last.
    rows: Vec<(u64, Rc<Event>)>,
}

impl Memory {
    pub(super) fn rows(&self) -> &[(u64, Rc<Event>)] {
        &self.rows
    }

    /// Returns the id of a live session.
    pub(super) fn session(&self, name: StepId) -> Option<&KnownValue> {
        self.rows.iter().find(|(key, _)| *key == name as u64)?.1.values.first()
    }

    pub(super) fn facts(&self) -> Facts {
        self.rows.iter().fold(0, |facts, (_, row)| facts | row.facts)
    }

    /// Replaces the row or session with this key. `None` removes it.
    pub(super) fn set_row(&mut self, key: u64, row: Option<&Rc<Event>>) {
        self.rows.retain(|(other, _)| *other != key);
        self.rows.extend(row.map(|row| (key, Rc::clone(row))));
        if self.rows.len() > ROWS_MAX {
            let session = hash("session");
            let oldest = self.rows.iter().position(|(_, row)| row.context != session);
            self.rows.remove(oldest.unwrap_or(0));
        }
    }

    pub(super) fn add(&mut self, event: &Rc<Event>) {
        for (position, KnownValue { source, hash, .. }) in event.values.iter().enumerate() {
            let found = self.shelves.binary_search_by_key(&source.id, |shelf| shelf.source.id);
            let at = found.unwrap_or_else(|at| {
                self.shelves.insert(at, Shelf { source: *source, values: Rc::default() });
                at
            });
            let values = Rc::make_mut(&mut self.shelves[at].values);
            match values.iter().rposition(|known| known.event.values[known.position].hash == *hash)
            {
                Some(old) => drop(values.remove(old)),
                None if values.len() == VALUES_PER_SOURCE_MAX => drop(values.remove(0)),
                None => {}
            }
            values.push(Recalled { event: Rc::clone(event), position });
        }
        if self.events.len() == EVENTS_MAX {
            self.events.remove(0);
        }
        self.events.push(Rc::clone(event));
    }
}
