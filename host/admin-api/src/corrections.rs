//! The JSON of `POST /v1/data/corrections`, with which an operator changes one row, or has a failed job tried again.
//!
//! This file checks the form of a request. The module checks its content, because only the module knows its types.

use quorate_core::correction::{Action, Correction};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::{ValueFormat, data, text};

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
    /// The key as [`crate::data`] shows it, or the id of a job. Absent for an item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The JSON of the new row, or of the changed fields. It is text, so that numbers keep their digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Absent if the operator has seen no row.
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
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Corrected {
    /// The log entry that has made the change.
    #[serde(with = "text")]
    pub index: u64,
}

impl CorrectionRequest {
    /// Returns the correction for the module.
    ///
    /// # Errors
    /// If a field is malformed, or does not fit the action.
    pub fn to_correction(&self) -> Result<Correction, String> {
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.idempotency_key.len()) {
            return Err(format!(
                "idempotency-key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"
            ));
        }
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
        })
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

    fn correction(mut request: Value) -> Result<Correction, String> {
        request["idempotency-key"] = json!("k");
        request["collection"] = json!("visits");
        serde_json::from_value::<CorrectionRequest>(request).unwrap().to_correction()
    }

    fn types_of(key: Option<&str>) -> Vec<String> {
        let correction = correction(json!({"action": "delete", "key": key})).unwrap();
        correction.meanings.into_iter().map(|meaning| meaning.types).collect()
    }

    #[test]
    fn each_meaning_of_a_key_names_its_types() {
        assert_eq!(types_of(Some("70000")), ["u64", "string", "u32", "i64", "i32"]);
        assert_eq!(types_of(Some("ann,-4i8")), ["string,i8", "string"]);
        assert_eq!(types_of(Some("ann,0xff")), ["any", "string"]);
        assert_eq!(types_of(Some("0b1c2d3e-4f50-4162-8374-8596a7b8c9da")), ["uuid", "string"]);
        // A forgotten key must not mean the empty string.
        assert_eq!(types_of(None), [""]);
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
