//! The JSON of `/v1/data`: the collections of the module, and their keys and values as text. Keys are written as
//! in `quorate data`.
//!
//! `GET /v1/data[?stale=true]` returns the [`Collections`]. `GET /v1/data/entries` takes the parameters of an
//! [`EntrySelection`], and returns [`Entries`]. Each answer has the fields of [`DataAt`] too:
//!
//! ```text
//! {"node-id":"1","index":"812","stale":false,"next":"drill","entries":[
//!  {"collection":"loans","key":"drill","format":"json","value":"{\"by\":\"ann\"}","bytes":12,"cut":false}]}
//! ```
//!
//! A row that still awaits its upgrade is shown as if it were converted already. So a client of any release can write
//! back what it has read.
//!
//! A page has 100 entries, or up to 1000 with `limit`, and its values are cut after 200 characters. Pass `next` as
//! `after` until it is absent, because a page before the last can be short or empty. The pages can come from different
//! log entries.
//!
//! `/v1/data` stops counting in a large collection. `GET /v1/data/sizes` counts everything: it takes the parameters of
//! a [`SizeSelection`], and returns a [`SizePage`].
//!
//! Without `stale=true`, an answer includes every command that was acknowledged before the request. A node that
//! cannot confirm this fails with `not-leader` or `no-leader`, as it does for a snapshot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::text;

/// A list shows this many characters of a value.
pub const SHORT_CHARS: usize = 200;

/// Largest `limit` of an [`EntrySelection`].
pub const PAGE_ENTRIES_MAX: usize = 1000;

/// Data, with the node and the log index at which it was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DataAt<T> {
    /// Null for a snapshot file.
    #[serde(with = "text::option")]
    pub node_id: Option<u64>,
    #[serde(with = "text")]
    pub index: u64,
    /// True if no majority has confirmed that the data is current.
    pub stale: bool,
    #[serde(flatten)]
    pub data: T,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collections {
    pub collections: Vec<CollectionInfo>,
    /// False if the search ended early, so that there may be other collections.
    pub complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionInfo {
    pub name: String,
    pub keys: u64,
    /// True if the collection has more keys than were counted.
    pub more: bool,
    /// Size of the counted keys and their values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The parameters of `GET /v1/data/sizes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SizeSelection {
    /// [`SizePage::next`] of the previous page.
    pub from: Option<String>,
    /// Counts only the keys that the module declares as rows, as the catalog does. The bytes are still of all keys.
    pub rows: bool,
    pub stale: bool,
}

/// The part of the data that a node has counted in one request. The size of a collection is the sum over all pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizePage {
    pub sizes: BTreeMap<String, CollectionSize>,
    /// The `from` of the next page. Absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionSize {
    pub keys: u64,
    /// Size of the stored keys and values.
    pub bytes: u64,
}

/// The parameters of `GET /v1/data/entries`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EntrySelection {
    pub collection: String,
    /// Selects one entry with its whole value, instead of a page.
    pub key: Option<String>,
    /// Selects the keys whose text begins with this.
    pub prefix: Option<String>,
    /// [`Entries::next`] of the previous page.
    pub after: Option<String>,
    pub limit: usize,
    /// Accepts the data that the node has, without asking a majority.
    pub stale: bool,
}

impl Default for EntrySelection {
    fn default() -> Self {
        let collection = String::new();
        Self { collection, key: None, prefix: None, after: None, limit: 100, stale: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entries {
    pub entries: Vec<Entry>,
    /// Always true.
    #[serde(default)]
    pub interpreted: bool,
    /// True if the active module declares the collection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declared: bool,
    /// The `after` of the next page. Absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A key of the module, with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub collection: String,
    /// The text of the key, with guessed types: `739676i32`.
    pub key: String,
    /// The text by the declared types, if these are known, and the text differs: `2026-03-01`.
    #[serde(rename = "typed-key", default, skip_serializing_if = "Option::is_none")]
    pub typed_key: Option<String>,
    pub format: ValueFormat,
    pub value: String,
    /// Length of the stored value.
    pub bytes: usize,
    /// True if `value` or `read` is only the start.
    pub cut: bool,
    /// The JSON that the module reads from the row, which a correction accepts. Unlike `value`, it has no version such
    /// as `v2`, and has the current names and defaults of the fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read: Option<String>,
    /// The stored row, if `value` is the result of its upgrade. A page leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
    /// The cause, if the module cannot decode the row, upgrade it, or compute its index entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

/// The form in which [`Entry::value`] shows the stored bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ValueFormat {
    Json,
    Text,
    Hex,
    /// A format of a later release.
    #[serde(untagged)]
    Unknown(String),
}

impl Entry {
    /// Returns the key for people.
    pub fn key_text(&self) -> &str {
        self.typed_key.as_deref().unwrap_or(&self.key)
    }

    /// Cuts a long value, for a list.
    pub fn shortened(self) -> Self {
        Self { stored: None, ..self }.cut_after(SHORT_CHARS)
    }

    /// Keeps at most `chars_max` characters of the value.
    pub fn cut_after(mut self, chars_max: usize) -> Self {
        for text in self.read.iter_mut().chain([&mut self.value]) {
            if let Some((end, _)) = text.char_indices().nth(chars_max) {
                *text = text[..end].to_owned();
                self.cut = true;
            }
        }
        self
    }

    /// Returns the value for people. It may contain control characters.
    ///
    /// The mark of an unreadable row is part of the text, so that a script cannot take the row for a valid one.
    pub fn value_text(&self) -> String {
        let mark = if self.unreadable.is_some() { "unreadable: " } else { "" };
        let is_hex = self.read.is_none() && self.format == ValueFormat::Hex;
        let start = if is_hex { "0x" } else { "" };
        let end = if self.cut { format!("... ({} bytes)", self.bytes) } else { String::new() };
        format!("{mark}{start}{}{end}", self.read.as_ref().unwrap_or(&self.value))
    }
}
