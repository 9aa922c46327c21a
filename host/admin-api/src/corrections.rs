//! The JSON of `POST /v1/data/corrections`, with which an operator changes one row, or has a failed job tried again.
//!
//! This file checks the form of a request. The module checks its content, because only the module knows its types.
//! There is one exception. A time is a number of microseconds, so the module would accept seconds or milliseconds too,
//! and store a wrong time. This file refuses such *suspect* times.
//!
//! Send a [`CorrectionRequest`] to the leader, which responds with [`Corrected`]:
//!
//! ```text
//! {"idempotency-key":"5f0c...","action":"patch","collection":"visits","key":"17","value":"{\"cents\":4000}",
//!  "seen":{"format":"json","value":"{\"cents\":4500}"}}
//! ```
//!
//! The actions are `set`, `patch`, `delete` and `retry`. `seen` has the whole value, and is absent for `retry`.
//!
//! The module's *verdict* is its final answer: success, `value-changed` or `correction-refused`. After
//! `outcome-unknown` or no answer, repeat the same request until you get a verdict. That is safe, because for at least
//! an hour, the same operator gets the first verdict for the same idempotency key. This key has 1 to 255 bytes. Other
//! errors, such as `migrating`, `module-too-old`, `node-too-old` and `too-large`, say only that this attempt has
//! changed nothing.

use quorate_core::correction::{Action, Correction};
use quorate_types::{Meaning, TimestampSearch};
use quorate_upgrade::declared::Declared;
use quorate_upgrade::split_row_version;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::{SuspectTime, ValueFormat, data, text};

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// A stored key has at most 1024 bytes, and each takes at most six characters, as in `\u0000`.
const KEY_TEXT_BYTES_MAX: usize = 6 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct CorrectionRequest {
    /// A repeat with the same key gets the first result, and has no second effect.
    pub idempotency_key: String,
    pub action: CorrectionAction,
    pub collection: String,
    /// The key as [`crate::data`] shows it, or the id of a job. Absent for an *item*: a collection with a single value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The JSON of the new row, or of the changed fields. It is text, so that numbers keep their digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The row as the operator has seen it. Absent if there was no row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<SeenValue>,
    /// Needed to create a row in a service with several partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_key: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CorrectionAction {
    Set,
    Patch,
    Delete,
    Retry,
}

/// The value that a row must still have. The fields are those of its [`Entry`](crate::Entry).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenValue {
    pub format: ValueFormat,
    pub value: String,
    /// True if the operator was told that the row is unreadable.
    #[serde(default)]
    pub unreadable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Corrected {
    /// The log entry that has made the change.
    #[serde(with = "text")]
    pub index: u64,
}

impl CorrectionRequest {
    /// Returns the correction for the module. The text of a key does not show its types, so the correction lists all
    /// *meanings* of the key: each encoding that the text can stand for.
    ///
    /// # Errors
    /// If a field is malformed, or does not fit the action.
    pub fn to_correction(&self) -> Result<Correction, String> {
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.idempotency_key.len()) {
            return Err(format!(
                "idempotency-key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"
            ));
        }
        // `collection_prefix` is called only because it refuses an invalid name. Its result is not needed.
        data::collection_prefix(&self.collection)?;
        self.check_key()?;
        self.check_value()?;
        let action = match self.action {
            CorrectionAction::Set => Action::Set,
            CorrectionAction::Patch => Action::Patch,
            CorrectionAction::Delete => Action::Delete,
            CorrectionAction::Retry => Action::Retry,
        };
        Ok(Correction {
            action,
            collection: self.collection.clone(),
            key: self.key.clone().unwrap_or_default(),
            value: self.value.clone().unwrap_or_default(),
            seen: self.seen.as_ref().map(SeenValue::to_bytes).transpose()?,
            partition_key: self.partition_key.clone(),
            meanings: data::key_meanings(self.key.as_deref()),
            entries: None,
        })
    }

    /// Returns true if the operator changes a row after seeing it in another version, without a warning. The new value
    /// then probably has that version too, such as a price in euros that the module would read as cents.
    pub fn has_seen_other_version(&self, collection: &Declared) -> bool {
        let Some(seen) = &self.seen else { return false };
        let (version, _) = split_row_version(seen.value.as_bytes());
        self.value.is_some()
            && collection.codec == "json"
            && version != collection.version
            && !seen.unreadable
    }

    /// Checks the times that the correction would store in `collection`.
    ///
    /// # Errors
    /// If a time is a number that looks like seconds, milliseconds or nanoseconds.
    pub fn check_times(&self, collection: &Declared) -> Result<(), String> {
        // Only the key of a new row is checked. Otherwise the key only selects a row.
        let creates_row = self.action == CorrectionAction::Set && self.seen.is_none();
        if creates_row && let Some(time) = self.suspect_time_in_key(collection) {
            let meant = time.meant_micros();
            return Err(format!("{time}. Write {meant}, or add u64 to the number if it is right"));
        }
        if let Some(time) = self.suspect_time_in_value(collection) {
            let meant = time.meant();
            return Err(format!("{time}. Write the time as a string, such as \"{meant}\""));
        }
        Ok(())
    }

    /// Looks at the parts of the key that have the type `timestamp`, and are written as plain numbers. So an operator
    /// can insist on a suspect number by adding its type, as in `17u64`.
    fn suspect_time_in_key(&self, collection: &Declared) -> Option<SuspectTime> {
        let types = collection.key.as_ref()?;
        let parts: Vec<&str> = self.key.as_ref()?.split(',').collect();
        // If a string in the key has a comma, the parts do not match the types.
        if parts.len() != types.len() {
            return None;
        }
        let mut times = parts.iter().zip(types).filter(|(_, name)| name.as_str() == "timestamp");
        times.find_map(|(part, _)| SuspectTime::new("key".to_owned(), part.parse().ok()?))
    }

    fn suspect_time_in_value(&self, collection: &Declared) -> Option<SuspectTime> {
        let value: serde_json::Value = serde_json::from_str(self.value.as_ref()?).ok()?;
        let is_wanted = &|number| SuspectTime::new(String::new(), number).is_some();
        let search = TimestampSearch { meaning: &Meaning::of_stored, is_wanted };
        let time = search.find(&collection.row_type, &value)?;
        let is_whole_row = time.field_path.is_empty();
        let label = if is_whole_row { collection.name.clone() } else { time.field_path };
        SuspectTime::new(label, time.micros)
    }

    fn check_key(&self) -> Result<(), String> {
        let key = self.key.as_deref().unwrap_or_default();
        if key.len() > KEY_TEXT_BYTES_MAX {
            return Err("the key is longer than any stored key".to_owned());
        }
        if self.action == CorrectionAction::Retry && key.parse::<u64>().is_err() {
            return Err("the key of a retry must be the id of a job".to_owned());
        }
        Ok(())
    }

    fn check_value(&self) -> Result<(), String> {
        let needs_value = matches!(self.action, CorrectionAction::Set | CorrectionAction::Patch);
        match &self.value {
            Some(json) if needs_value => match serde_json::from_str::<IgnoredAny>(json) {
                Ok(_) => Ok(()),
                Err(error) => Err(format!("the value is not JSON: {error}")),
            },
            Some(_) => Err("only set and patch take a value".to_owned()),
            None if needs_value => Err("set and patch need a value".to_owned()),
            None => Ok(()),
        }
    }
}

impl SeenValue {
    fn to_bytes(&self) -> Result<Vec<u8>, String> {
        match &self.format {
            ValueFormat::Json | ValueFormat::Text => Ok(self.value.clone().into_bytes()),
            ValueFormat::Hex => hex::decode(&self.value)
                .map_err(|error| format!("the seen value is not hexadecimal: {error}")),
            ValueFormat::Unknown(name) => {
                Err(format!("the seen value has the unknown format {name}"))
            }
        }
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
        with_defaults(request).to_correction()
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
            with_defaults(json!({"action": "set", "key": key, "value": value})).check_times(&visits)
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
