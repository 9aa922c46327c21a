//! A key-value store with watches.
//!
//! Operators cannot correct values (`edits = false`), because the watching sessions would miss the change.

use quorate_guest::prelude::*;

/// The longest value. An entry must fit into an answer of 1 MiB, even if JSON escapes each of its bytes. Otherwise
/// `range` could never get past it.
pub const VALUE_BYTES_MAX: usize = 128 << 10;

const VALUES: Map<String, String> = Map::new("values");
/// The topics are the keys that sessions watch.
const WATCHES: Topics<String> = Topics::new("watches");

/// A key and its value. Watching sessions receive one after each change.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
pub struct Entry {
    pub key: String,
    /// `None` if the key does not exist.
    pub value: Option<String>,
}

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum KvError {
    #[error(code = 1, "the key has another value")]
    Mismatch { actual: Option<String> },
    #[error(code = 2, "a value can have {VALUE_BYTES_MAX} bytes")]
    ValueTooLong,
}

/// The key-value store.
#[derive(Debug)]
pub struct Kv;

#[module(name = "kv", collections(VALUES, WATCHES), edits = false, error = KvError, request = Entry)]
impl Kv {
    /// Sets a key.
    #[command]
    fn set(cx: &mut Context<Self>, key: String, value: String) -> Result<()> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(KvError::ValueTooLong.into());
        }
        VALUES.insert(cx, &key, &value)?;
        WATCHES.publish(cx, &key.clone(), &Entry { key, value: Some(value) })
    }

    /// Deletes a key. Returns false if it did not exist.
    #[command]
    fn delete(cx: &mut Context<Self>, key: String) -> Result<bool> {
        let existed = VALUES.contains(cx, &key)?;
        if existed {
            VALUES.remove(cx, &key)?;
            WATCHES.publish(cx, &key.clone(), &Entry { key, value: None })?;
        }
        Ok(existed)
    }

    /// Sets a key if it has the expected value. Without `expected`, the key must not exist.
    #[command]
    fn compare_and_set(
        cx: &mut Context<Self>,
        key: String,
        expected: Option<String>,
        value: String,
    ) -> Result<()> {
        let actual = VALUES.get(cx, &key)?;
        if actual != expected {
            return Err(KvError::Mismatch { actual }.into());
        }
        Self::set(cx, key, value)
    }

    /// Sends the entry to this session, now and after every change.
    #[command]
    fn watch(cx: &mut Context<Self>, key: String) -> Result<()> {
        let session = cx.require_session()?;
        WATCHES.subscribe(cx, session, &key)?;
        cx.send(session, &Entry { value: VALUES.get(cx, &key)?, key })
    }

    /// Ends a watch.
    #[command]
    fn unwatch(cx: &mut Context<Self>, key: String) -> Result<()> {
        WATCHES.unsubscribe(cx, cx.require_session()?, &key).map(drop)
    }

    /// Returns the value of a key.
    #[query]
    fn get(cx: &ReadContext, key: String) -> Result<Option<String>> {
        VALUES.get(cx, &key)
    }

    /// Returns the entries from the key `start` on, in order.
    #[query]
    fn range(
        cx: &ReadContext,
        #[default] start: String,
        /// `next` of the previous page.
        after: Option<String>,
        #[default(100)] limit: u32,
    ) -> Result<Page<Entry>> {
        let page = VALUES.range(cx, start..).page(after.as_deref(), limit)?;
        Ok(page.map(|(key, value)| Entry { key, value: Some(value) }))
    }
}
