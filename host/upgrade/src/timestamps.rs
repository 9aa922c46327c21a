//! Finds the timestamps in the JSON of a row. JSON writes them like any other number, so only the stored type tells.

use serde::Deserialize;
use serde_json::Value;

use crate::description::Type;

/// The type of the rows of a collection, as the module describes it.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct RowType(pub(crate) Type);

/// A number in a row that can only be a timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowTimestamp {
    /// Such as `slots.1.at`. Empty if the row itself is the timestamp.
    pub field_path: String,
    pub micros: u64,
}

impl RowType {
    /// Returns the timestamps that `row` has as numbers. The row may lack fields, as in an operator's correction.
    pub fn timestamps(&self, row: &Value) -> Vec<RowTimestamp> {
        let mut found = Vec::new();
        search(row, &alternatives(&self.0), "", &mut found);
        found
    }
}

/// Adds the timestamps in `value` to `found`. The value has one of the `types`, and lies at `path`.
///
/// There can be several types because of unions. The JSON does not say which of them was meant.
fn search(value: &Value, types: &[&Type], path: &str, found: &mut Vec<RowTimestamp>) {
    let mut search_part = |step: &str, part: &Value| {
        let part_types = types.iter().filter_map(|outer| type_of_part(outer, value, step));
        let part_types: Vec<&Type> = part_types.flat_map(alternatives).collect();
        let part_path = if path.is_empty() { step.to_owned() } else { format!("{path}.{step}") };
        search(part, &part_types, &part_path, found);
    };
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                search_part(name, field);
            }
        }
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                search_part(&position.to_string(), item);
            }
        }
        _ => {
            if let Some(micros) = value.as_u64()
                && must_be_timestamp(types)
            {
                found.push(RowTimestamp { field_path: path.to_owned(), micros });
            }
        }
    }
}

/// Breaks options and unions down into the types that a value can have.
fn alternatives(value_type: &Type) -> Vec<&Type> {
    match value_type {
        Type::Optional(inner) => alternatives(inner),
        Type::Union(types) => types.iter().flat_map(alternatives).collect(),
        _ => vec![value_type],
    }
}

/// Returns the type of a field or item of `value`, assuming that the value has the type `outer`. `step` is the field's
/// name or the item's position. Returns `None` if the value cannot have that type, or if the type has no such part.
fn type_of_part<'a>(outer: &'a Type, value: &Value, step: &str) -> Option<&'a Type> {
    match (outer, value) {
        (Type::Fields(members) | Type::Variants(members), Value::Object(_)) => {
            let member = members.iter().find(|member| member.names.iter().any(|name| name == step));
            Some(&member?.value_type)
        }
        (Type::Map(_, item), Value::Object(_)) | (Type::List(item), Value::Array(_)) => {
            Some(item.as_ref())
        }
        (Type::Tuple(items), Value::Array(_)) => items.get(step.parse::<usize>().ok()?),
        // Each part of an undescribed value is undescribed too.
        _ if outer.is("any") => Some(outer),
        _ => None,
    }
}

/// Returns true if a number with one of these types can only be a timestamp.
fn must_be_timestamp(types: &[&Type]) -> bool {
    // Integers of 8 and 16 bits are not listed. They are too small for any realistic time.
    const PLAIN_NUMBERS: [&str; 9] =
        ["any", "u32", "u64", "u128", "i32", "i64", "i128", "f32", "f64"];
    let may_be = |name: &str| types.iter().any(|value_type| value_type.is(name));
    may_be("timestamp") && !PLAIN_NUMBERS.into_iter().any(may_be)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn timestamps_are_found_at_any_depth_and_other_numbers_are_not() {
        // Each field or variant has a list with its name and its aliases, and then its type. So `at` and `time` are one
        // field. `either` may be a plain number, so it does not count as a timestamp.
        let description = json!({"fields": [
            [["cents"], "u64"],
            [["at", "time"], {"optional": "timestamp"}],
            [["either"], {"union": ["timestamp", "f64"]}],
            [["slots"], {"list": {"tuple": ["u64", {"union": ["timestamp", "null"]}]}}],
            [["states"], {"map": ["string", {"variants": [[["Paid"], "timestamp"]]}]}],
        ]});
        let row_type = RowType(serde_json::from_value(description).unwrap());
        let row = json!({
            "cents": 1, "either": 2, "slots": [[3, 4]], "states": {"ann": {"Paid": 5}}, "time": 6, "unknown": 7,
        });
        let show = |time: &RowTimestamp| format!("{}={}", time.field_path, time.micros);
        let found: Vec<String> = row_type.timestamps(&row).iter().map(show).collect();
        assert_eq!(found, ["slots.0.1=4", "states.ann.Paid=5", "time=6"]);
    }
}
