//! The JSON of `POST /v1/data/corrections`, with which an operator changes one row, or has a failed job tried again.
//!
//! Send a [`CorrectionRequest`] to the leader, which responds with [`Corrected`]:
//!
//! ```text
//! {"idempotency-key":"5f0c...","action":"patch","collection":"visits","key":"17","value":"{\"cents\":4000}",
//!  "seen":{"format":"json","value":"{\"cents\":4500}"}}
//! ```
//!
//! The actions are `set`, `patch`, `delete` and `retry`. `seen` has the whole value, and is absent for a job.
//! `retry` and `delete` take a failed job, with its id as the key.
//! If the correction would break an invariant, the error's `objections` has the name to put into `accept`.
//!
//! The module's *verdict* is its final answer: success, `value-changed` or `correction-refused`. After
//! `outcome-unknown` or no answer, repeat the same request until you get a verdict. That is safe, because for at least
//! an hour, the same operator gets the first verdict for the same idempotency key. This key has 1 to 255 bytes. Other
//! errors, such as `migrating`, `module-too-old` and `too-large`, say only that this attempt has
//! changed nothing.

use serde::{Deserialize, Serialize};

use crate::{ValueFormat, text};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct CorrectionRequest {
    /// A repeat with the same key gets the first result, and has no second effect.
    pub idempotency_key: String,
    pub action: CorrectionAction,
    pub collection: String,
    /// The key as `/v1/data/entries` shows it, or the id of a job. Absent for an *item*: a collection with a single value.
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
    /// The invariants that the correction may break, such as `invariant total-is-the-sum`. These are not run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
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
