//! Checks the form of an operator's [`CorrectionRequest`], and turns it into the correction for the module.
//!
//! The module checks the content, because only the module knows its types. There is one exception. A time is a number
//! of microseconds, so the module would accept seconds or milliseconds too, and store a wrong time. This file refuses
//! such *suspect* times.

use quorate_admin_api::{CorrectionAction, CorrectionRequest, SeenValue, ValueFormat};
use quorate_core::correction::{Action, Correction};
use quorate_core::json_spelling::check_unique_fields;
use quorate_layout::tables::split_version;
use quorate_schema::{Meaning, SuspectTime, TimestampSearch};
use quorate_upgrade::declared::Declared;
use serde::de::IgnoredAny;

use crate::{DeclaredKeys, collection_prefix, key_meanings};

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// A stored key has at most 1024 bytes, and each takes at most six characters, as in `\u0000`.
const KEY_TEXT_BYTES_MAX: usize = 6 << 10;

/// Returns the correction for the module. The text of a key does not show its types, so the correction lists all
/// *meanings* of the key: each encoding that the text can stand for.
///
/// # Errors
/// If a field is malformed, or does not fit the action.
pub fn from_request(request: &CorrectionRequest) -> Result<Correction, String> {
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&request.idempotency_key.len()) {
        return Err(format!("idempotency-key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"));
    }
    // `collection_prefix` is called only because it refuses an invalid name. Its result is not needed.
    collection_prefix(&request.collection)?;
    check_key(request)?;
    check_value(request)?;
    let action = match request.action {
        CorrectionAction::Set => Action::Set,
        CorrectionAction::Patch => Action::Patch,
        CorrectionAction::Delete => Action::Delete,
        CorrectionAction::Retry => Action::Retry,
    };
    Ok(Correction {
        action,
        collection: request.collection.clone(),
        key: request.key.clone().unwrap_or_default(),
        value: request.value.clone().unwrap_or_default(),
        seen: request.seen.as_ref().map(seen_bytes).transpose()?,
        partition_key: request.partition_key.clone(),
        meanings: key_meanings(request.key.as_deref()),
        entries: None,
    })
}

/// Adds the meaning of the key by its declared types, in the first place.
pub fn add_typed_key(correction: &mut Correction, declared: &[Declared]) {
    let typed = DeclaredKeys::new(declared).meaning(&correction.collection, &correction.key);
    if let Some(typed) = typed {
        correction.meanings.insert(0, typed);
    }
}

/// Returns true if the operator changes a row after seeing it in another version, without a warning. The new value
/// then probably has that version too, such as a price in euros that the module would read as cents.
pub fn has_seen_other_version(request: &CorrectionRequest, collection: &Declared) -> bool {
    let Some(seen) = &request.seen else { return false };
    let version = split_version(seen.value.as_bytes()).version;
    request.value.is_some()
        && collection.codec == "json"
        && version != collection.version
        && !seen.unreadable
}

/// Checks the times that the correction would store in `collection`.
///
/// # Errors
/// If a time is a number that looks like seconds, milliseconds or nanoseconds.
pub fn check_times(request: &CorrectionRequest, collection: &Declared) -> Result<(), String> {
    // Only the key of a new row is checked. Otherwise the key only selects a row.
    let creates_row = request.action == CorrectionAction::Set && request.seen.is_none();
    if creates_row && let Some(time) = suspect_time_in_key(request, collection) {
        let meant = time.meant_micros();
        return Err(format!("{time}. Write {meant}, or add u64 to the number if it is right"));
    }
    if let Some(time) = suspect_time_in_value(request, collection) {
        let meant = time.meant();
        return Err(format!("{time}. Write the time as a string, such as \"{meant}\""));
    }
    Ok(())
}

/// Looks at the parts of the key that have the type `timestamp`, and are written as plain numbers. So an operator
/// can insist on a suspect number by adding its type, as in `17u64`.
fn suspect_time_in_key(request: &CorrectionRequest, collection: &Declared) -> Option<SuspectTime> {
    let types = collection.key.as_ref()?;
    let parts: Vec<&str> = request.key.as_ref()?.split(',').collect();
    // If a string in the key has a comma, the parts do not match the types.
    if parts.len() != types.len() {
        return None;
    }
    let mut times = parts.iter().zip(types).filter(|(_, name)| name.as_str() == "timestamp");
    times.find_map(|(part, _)| SuspectTime::new("key".to_owned(), part.parse().ok()?))
}

fn suspect_time_in_value(
    request: &CorrectionRequest,
    collection: &Declared,
) -> Option<SuspectTime> {
    let value: serde_json::Value = serde_json::from_str(request.value.as_ref()?).ok()?;
    let is_wanted = &|number| SuspectTime::new(String::new(), number).is_some();
    let search = TimestampSearch { meaning: &Meaning::of_stored, is_wanted };
    let time = search.find(&collection.row_type, &value)?;
    let is_whole_row = time.field_path.is_empty();
    let label = if is_whole_row { collection.name.clone() } else { time.field_path };
    SuspectTime::new(label, time.micros)
}

fn check_key(request: &CorrectionRequest) -> Result<(), String> {
    let key = request.key.as_deref().unwrap_or_default();
    if key.len() > KEY_TEXT_BYTES_MAX {
        return Err("the key is longer than any stored key".to_owned());
    }
    if request.action == CorrectionAction::Retry && key.parse::<u64>().is_err() {
        return Err("the key of a retry must be the id of a job".to_owned());
    }
    Ok(())
}

fn check_value(request: &CorrectionRequest) -> Result<(), String> {
    let needs_value = matches!(request.action, CorrectionAction::Set | CorrectionAction::Patch);
    match &request.value {
        Some(json) if needs_value => match serde_json::from_str::<IgnoredAny>(json) {
            Ok(_) => check_unique_fields(json.as_bytes()),
            Err(error) => Err(format!("the value is not JSON: {error}")),
        },
        Some(_) => Err("only set and patch take a value".to_owned()),
        None if needs_value => Err("set and patch need a value".to_owned()),
        None => Ok(()),
    }
}

fn seen_bytes(seen: &SeenValue) -> Result<Vec<u8>, String> {
    match &seen.format {
        ValueFormat::Json | ValueFormat::Text => Ok(seen.value.clone().into_bytes()),
        ValueFormat::Hex => hex::decode(&seen.value)
            .map_err(|error| format!("the seen value is not hexadecimal: {error}")),
        ValueFormat::Unknown(name) => Err(format!("the seen value has the unknown format {name}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn with_defaults(mut request: Value) -> CorrectionRequest {
        request["idempotency-key"] = json!("k");
        request["collection"] = json!("visits");
        serde_json::from_value(request).unwrap()
    }

    fn correction(request: Value) -> Result<Correction, String> {
        from_request(&with_defaults(request))
    }

    /// Returns the types of each meaning of the key. `any` stands for a key that is partly written as raw bytes.
    fn types_of(key: Option<&str>) -> Vec<String> {
        let correction = correction(json!({"action": "delete", "key": key})).unwrap();
        correction.meanings.into_iter().map(|meaning| meaning.types).collect()
    }

    #[test]
    fn each_meaning_of_a_key_names_its_types() {
        // The number is too large for the integers of 8 and 16 bits.
        assert_eq!(types_of(Some("70000")), ["u64", "string", "u32", "i64", "i32"]);
        assert_eq!(types_of(Some("ann,-4i8")), ["string,i8", "string"]);
        assert_eq!(types_of(Some("ann,0xff")), ["any", "string"]);
        assert_eq!(types_of(Some("0b1c2d3e-4f50-4162-8374-8596a7b8c9da")), ["uuid", "string"]);
        // Without a key, the only meaning is the key of an item, which has no parts and so no types. It must not also
        // mean the empty string, or an operator who forgets the key could change the row with that key.
        assert_eq!(types_of(None), [""]);
    }

    #[test]
    fn time_in_a_wrong_unit_is_refused() {
        let visits = Declared {
            key: Some(vec!["u64".to_owned(), "timestamp".to_owned()]),
            row_type: serde_json::from_value(json!({"fields": [[["at"], "timestamp"]]})).unwrap(),
            ..Declared::default()
        };
        let set = |key: &str, at: Value| {
            let value = json!({"at": at}).to_string();
            check_times(
                &with_defaults(json!({"action": "set", "key": key, "value": value})),
                &visits,
            )
        };
        let refusal = set("1,1", json!(1_700_000_000_000_u64)).unwrap_err();
        assert!(refusal.contains("`at` looks like milliseconds"), "{refusal}");
        assert!(refusal.contains("2023-11-14T22:13:20"), "{refusal}");
        let refusal = set("1,1700000000", json!(0)).unwrap_err();
        assert!(refusal.contains("Write 1700000000000000,"), "{refusal}");

        // The first part of the key is not a time, and `at` is in microseconds.
        assert_eq!(set("1700000000,1", json!(1_700_000_000_000_000_u64)), Ok(()));
        // The suffix `u64`, or a time as a string, shows that an early time is intended.
        assert_eq!(set("1,1700000000u64", json!("1970-01-20T16:13:20Z")), Ok(()));
    }

    #[test]
    fn times_are_found_at_any_depth_and_other_numbers_are_not() {
        let row_type = json!({"fields": [
            [["cents"], "u64"],
            [["at", "time"], {"optional": "timestamp"}],
            [["either"], {"union": ["timestamp", "f64"]}],
            [["open"], {"union": [{"list": "timestamp"}, "any"]}],
            [["slots"], {"list": {"tuple": ["u64", {"union": ["timestamp", "null"]}]}}],
            [["states"], {"map": ["string", {"variants": [[["Paid"], "timestamp"]]}]}],
        ]});
        let row_type = serde_json::from_value(row_type).unwrap();
        let search = TimestampSearch { meaning: &Meaning::of_stored, is_wanted: &|_| true };
        for (row, path) in [
            (json!({"cents": 1, "either": 2, "open": [3], "unknown": 4}), None),
            (json!({"slots": [[3, 4]]}), Some("slots.0.1")),
            (json!({"states": {"ann": {"Paid": 5}}}), Some("states.ann.Paid")),
            (json!({"time": 6}), Some("time")),
        ] {
            assert_eq!(search.find(&row_type, &row).map(|time| time.field_path).as_deref(), path);
        }
    }

    #[test]
    fn malformed_request_is_refused_with_its_cause() {
        let bad_hex = json!({"format": "hex", "value": "xyz"});
        for (request, cause) in [
            (json!({"action": "set", "key": "1"}), "need a value"),
            (json!({"action": "set", "key": "1", "value": "{"}), "not JSON"),
            (json!({"action": "delete", "key": "1", "value": "1"}), "only set and patch"),
            (json!({"action": "delete", "key": "1", "seen": bad_hex}), "not hexadecimal"),
            (json!({"action": "retry", "key": "seven"}), "id of a job"),
        ] {
            let refusal = correction(request).unwrap_err();
            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}
