//! The JSON of `/v1/payloads/convert`. A *payload* is the bytes of a command, a query or a reply, in the module's own
//! encoding. Only the module can convert it to or from JSON, so tools ask a node.
//!
//! `POST` a [`ConversionRequest`], such as `{"kind":"command","json":{"add":5}}`, to get a [`ConversionResponse`]. The
//! kinds are a `command` and its `response`, a `query` and its `answer`, a `request` from the module to a client, and
//! an `error` of the module. If the request has an `index`, and the node does not apply this entry within 200 ms, the
//! error is `behind`.

use quorate_core::module::PayloadKind;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::text;

/// The names of [`PayloadKind`] in JSON. They are here because `core` does not use serde.
#[derive(Serialize, Deserialize)]
#[serde(remote = "PayloadKind", rename_all = "kebab-case")]
enum PayloadKindJson {
    Command,
    Response,
    Query,
    Answer,
    Request,
    Error,
}

/// Asks for the payload of `json`, or for the JSON of `payload`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ConversionRequest {
    #[serde(with = "PayloadKindJson")]
    pub kind: PayloadKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "present")]
    pub json: Option<Box<RawValue>>,
    /// Hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    /// The log entry at which `payload` was written. The module that was active there converts it.
    /// If absent, the active module does.
    #[serde(default, with = "text::option")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

/// Has `json` if the request had `payload`, and the other way round.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ConversionResponse {
    /// Exactly as the module wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "present")]
    pub json: Option<Box<RawValue>>,
    /// Hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
}

/// Reads a field that is present. Unlike serde's default, `null` is a value and not `None`.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}
