//! A key-value store with watches.
//!
//! | command | effect |
//! |---|---|
//! | `{"set":{"key":"a","value":"1"}}` | sets a key |
//! | `{"get":{"key":"a"}}` | returns the value, in order with the other commands |
//! | `{"delete":{"key":"a"}}` | deletes a key, and returns `false` if it did not exist |
//! | `{"compare-and-set":{"key":"a","expected":"1","value":"2"}}` | sets the key if it has this value |
//! | `{"watch":{"key":"a"}}` | sends the value to this session, now if the key exists, and after every change |
//! | `{"unwatch":{"key":"a"}}` | ends the watch |
//!
//! In compare-and-set, the expected value `null` means that the key must not exist.
//!
//! The queries are `{"get":{"key":"a"}}` and `{"range":{"start":"a","end":"b","limit":10}}`.
//!
//! A watch ends with its session. The watching sessions get a request for every change, in order.
//!
//! Payloads have the same bytes as in the key-value example of zio-raft, a Raft library for Scala. So its
//! clients work with this module (see `wire.rs`). `compat.rs` migrates the data of older releases.
//!
//! `x-returns` tells generated clients which variant of the response or answer to expect.

mod compat;
mod wire;

use quorate_guest::prelude::*;

pub use wire::Bytes;

/// Maximum length of a key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 256;
/// Maximum length of a value, in bytes of UTF-8. Key and value together fit into a message of
/// 1 MiB.
pub const VALUE_BYTES_MAX: usize = (1 << 20) - 1024;
/// Maximum number of entries in the answer to a range query.
pub const RANGE_ENTRIES_MAX: u32 = 1000;
/// Maximum size of all entries in the answer to a range query, in bytes. A single entry may be
/// larger.
pub const RANGE_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// Error codes of this module.
pub mod code {
    /// A key is longer than [`KEY_BYTES_MAX`](crate::KEY_BYTES_MAX).
    pub const KEY_TOO_LONG: u32 = 1;
    /// A value is longer than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    pub const VALUE_TOO_LONG: u32 = 2;
}

const VALUES: Map<String, String, Raw> = Map::new("values");
/// The topics are the keys that sessions watch.
const WATCHES: Topics<String> = Topics::new("watches");

/// The key-value store.
#[derive(Debug)]
pub struct Kv;

/// A command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Command {
    /// Sets a key.
    #[schemars(extend("x-returns" = "done"))]
    Set {
        /// The key.
        key: String,
        /// The new value.
        value: String,
    },
    /// Reads a key, in order with the other commands.
    #[schemars(extend("x-returns" = "value"))]
    Get {
        /// The key.
        key: String,
    },
    /// Deletes a key.
    #[schemars(extend("x-returns" = "deleted"))]
    Delete {
        /// The key.
        key: String,
    },
    /// Sets a key if it has the expected value.
    #[schemars(extend("x-returns" = "compare-and-set"))]
    CompareAndSet {
        /// The key.
        key: String,
        /// The value that the key must have. `None` if the key must not exist.
        expected: Option<String>,
        /// The new value.
        value: String,
    },
    /// Sends the value to this session, now and after every change.
    #[schemars(extend("x-returns" = "done"))]
    Watch {
        /// The key.
        key: String,
    },
    /// Ends a watch.
    #[schemars(extend("x-returns" = "done"))]
    Unwatch {
        /// The key.
        key: String,
    },
}

/// Response to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Response {
    /// Response to set, watch and unwatch.
    Done,
    /// Response to get: the value, if the key exists.
    Value(Option<String>),
    /// Response to delete: false if the key did not exist.
    Deleted(bool),
    /// Response to compare-and-set.
    CompareAndSet {
        /// True if the key had the expected value, and now has the new one.
        swapped: bool,
        /// The value before the command.
        previous: Option<String>,
    },
}

/// A query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Query {
    /// The value of a key.
    #[schemars(extend("x-returns" = "value"))]
    Get {
        /// The key.
        key: String,
    },
    /// Keys and values, ordered by the bytes of the keys.
    #[schemars(extend("x-returns" = "range"))]
    Range {
        /// First key of the range. Empty: the range starts with the first key.
        #[serde(default)]
        start: String,
        /// First key after the range. `None`: the range has no end.
        #[serde(default)]
        end: Option<String>,
        /// Maximum number of entries, up to [`RANGE_ENTRIES_MAX`]. 100 by default.
        #[serde(default = "default_limit")]
        limit: u32,
    },
}

fn default_limit() -> u32 {
    100
}

/// Answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Answer {
    /// The value, if the key exists.
    Value(Option<String>),
    /// Entries of a range.
    Range {
        /// Keys and values, in order.
        entries: Vec<Entry>,
        /// True if the range has more entries after these.
        more: bool,
    },
}

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Request to a session that watches a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Notification {
    /// The key has this value. Sent when the watch starts, and after every change.
    Value {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// The key was deleted.
    Deleted {
        /// The key.
        key: String,
    },
}

impl Module for Kv {
    const STATE_VERSION: u32 = 2;
    const COLLECTIONS: Collections<Self> = &[&VALUES, &WATCHES, &compat::CONVERTED];
    /// A correction would not notify the clients that watch its key.
    const ALLOWS_EDITS: bool = false;
    compat::migrations!();
    type Codec = Bytes;
    type Command = Command;
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Request = Notification;

    fn command(cx: &mut Context<Self>, command: Command) -> Result<Response> {
        match command {
            Command::Set { key, value } => set(cx, key, value),
            Command::Get { key } => Ok(Response::Value(get(cx, &key)?)),
            Command::Delete { key } => delete(cx, key),
            Command::CompareAndSet { key, expected, value } => {
                compare_and_set(cx, key, expected, value)
            }
            Command::Watch { key } => watch(cx, key),
            Command::Unwatch { key } => unwatch(cx, &key),
        }
    }

    fn query(cx: &ReadContext, query: Query) -> Result<Answer> {
        match query {
            Query::Get { key } => Ok(Answer::Value(get(cx, &key)?)),
            Query::Range { start, end, limit } => range(cx, &start, end.as_deref(), limit),
        }
    }
}

export_module!(Kv, name: "kv");

fn get(cx: &ReadContext, key: &str) -> Result<Option<String>> {
    check_key(key)?;
    VALUES.get(cx, key)
}

fn set(cx: &mut Context<Kv>, key: String, value: String) -> Result<Response> {
    check_key(&key)?;
    check_value(&value)?;
    VALUES.insert(cx, &key, &value)?;
    notify(cx, &Notification::Value { key, value })?;
    Ok(Response::Done)
}

fn delete(cx: &mut Context<Kv>, key: String) -> Result<Response> {
    check_key(&key)?;
    let existed = VALUES.contains(cx, &key)?;
    if existed {
        VALUES.remove(cx, &key)?;
        notify(cx, &Notification::Deleted { key })?;
    }
    Ok(Response::Deleted(existed))
}

fn compare_and_set(
    cx: &mut Context<Kv>,
    key: String,
    expected: Option<String>,
    value: String,
) -> Result<Response> {
    check_value(&value)?;
    let previous = get(cx, &key)?;
    let swapped = previous == expected;
    if swapped {
        set(cx, key, value)?;
    }
    Ok(Response::CompareAndSet { swapped, previous })
}

fn watch(cx: &mut Context<Kv>, key: String) -> Result<Response> {
    let value = get(cx, &key)?;
    let session = cx.require_session()?;
    let is_new_watch = WATCHES.subscribe(cx, session, &key)?;
    if is_new_watch && let Some(value) = value {
        cx.send(session, &Notification::Value { key, value })?;
    }
    Ok(Response::Done)
}

fn unwatch(cx: &mut Context<Kv>, key: &String) -> Result<Response> {
    check_key(key)?;
    let session = cx.require_session()?;
    WATCHES.unsubscribe(cx, session, key)?;
    Ok(Response::Done)
}

/// Sends a notification to all sessions that watch the key.
fn notify(cx: &mut Context<Kv>, notification: &Notification) -> Result<()> {
    let (Notification::Value { key, .. } | Notification::Deleted { key }) = notification;
    WATCHES.publish(cx, key, notification)
}

fn range(cx: &ReadContext, start: &str, end: Option<&str>, limit: u32) -> Result<Answer> {
    check_key(start)?;
    if let Some(end) = end {
        check_key(end)?;
    }
    let limit = limit.min(RANGE_ENTRIES_MAX) as usize;
    let stored = match end {
        Some(end) => VALUES.range(cx, start.to_owned()..end.to_owned()),
        None => VALUES.range(cx, start.to_owned()..),
    };
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in stored {
        let (key, value) = entry?;
        // The encoding adds two lengths of four bytes.
        bytes += 8 + key.len() + value.len();
        // The first entry may have any size, so that a client can always make progress.
        if entries.len() == limit || (bytes > RANGE_BYTES_MAX && !entries.is_empty()) {
            return Ok(Answer::Range { entries, more: true });
        }
        entries.push(Entry { key, value });
    }
    Ok(Answer::Range { entries, more: false })
}

fn check_key(key: &str) -> Result<()> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::new(
            code::KEY_TOO_LONG,
            format!("a key of {} bytes, at most {KEY_BYTES_MAX} are allowed", key.len()),
        ));
    }
    Ok(())
}

fn check_value(value: &str) -> Result<()> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(Error::new(
            code::VALUE_TOO_LONG,
            format!("a value of {} bytes, at most {VALUE_BYTES_MAX} are allowed", value.len()),
        ));
    }
    Ok(())
}
