//! Finds the fields whose values a conversion rounds, cuts or resets.
//!
//! A conversion may change a value in any way, but it keeps the value only if a different value gives a different
//! result. So an experiment converts the row again with a *neighbour* of the value. If 1999 cents and 1998 cents both
//! become 19 euros, the result does not say which of them was stored.

use std::collections::BTreeSet;

use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::change::DataPath;
use crate::json::{is_zero, long_integer, to_row};
use crate::unused_fields::{Part, inner_parts};
use crate::values::ValueComparison;

/// At most this many fields of a collection are tried. In untyped JSON, each row may have names of its own.
const TRIED_MAX: usize = 100;

/// A row before and after its conversion.
pub(crate) struct ConvertedRow<'r> {
    pub(crate) collection: &'r str,
    pub(crate) old_version: u32,
    pub(crate) old: &'r Value,
    pub(crate) new: &'r Value,
}

/// The experiments with one collection. Each field is tried with the first row in which it changes.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct RoundedValues {
    tried: BTreeSet<DataPath>,
    pub(crate) found: BTreeSet<DataPath>,
}

impl RoundedValues {
    /// `convert` gets a stored row, and returns all that the conversion makes of it, or `None` if that fails.
    pub(crate) fn try_row<T: PartialEq>(
        &mut self,
        values: &ValueComparison<'_>,
        row: &ConvertedRow<'_>,
        convert: impl Fn(&[u8]) -> Result<Option<T>, Fault>,
    ) -> Result<(), Fault> {
        let convert = |old: &Value| convert(&to_row(row.old_version, old));
        let path = row.collection.to_owned();
        let mut parts = vec![Part { old: row.old, new: row.new, path, pointer: String::new() }];
        while let Some(part) = parts.pop() {
            parts.extend(inner_parts(values, &part));
            let is_changed = part.old != part.new && !is_zero(part.old);
            if !is_changed || self.tried.contains(&part.path) || self.tried.len() == TRIED_MAX {
                continue;
            }
            let neighbours = neighbours(part.old);
            if neighbours.is_empty() {
                continue;
            }
            self.tried.insert(part.path.clone());
            let Some(result) = convert(row.old)? else { continue };
            for neighbour in neighbours {
                let mut changed = row.old.clone();
                if let Some(value) = changed.pointer_mut(&part.pointer) {
                    *value = neighbour;
                }
                if convert(&changed)?.as_ref() == Some(&result) {
                    self.found.insert(part.path.clone());
                }
            }
        }
        Ok(())
    }
}

/// Returns the values that differ least from a string, number or boolean.
fn neighbours(value: &Value) -> Vec<Value> {
    match value {
        Value::Bool(flag) => vec![json!(!flag)],
        Value::String(text) if long_integer(value).is_none() => vec![json!(format!("{text}1"))],
        Value::Number(number) => match (number.as_i128(), number.as_f64()) {
            (Some(integer), _) => {
                let beside = [integer - 1, integer + 1].map(serde_json::Number::from_i128);
                beside.into_iter().flatten().map(Value::Number).collect()
            }
            // A smaller step could vanish in the rounding of any arithmetic with floats.
            (None, Some(float)) => vec![json!(float * (1.0 + 1e-9))],
            (None, None) => Vec::new(),
        },
        _ => Vec::new(),
    }
}
