//! Functions that the host offers to a module.
//!
//! The trait [`Host`] has two implementations: the WebAssembly imports, and the simulator for
//! native code.

use crate::session::SessionId;

/// Maximum length of a key, in bytes.
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// Maximum length of a value, in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum length of a timer's key, in bytes.
pub(crate) const TIMER_KEY_BYTES_MAX: usize = 256;
/// Maximum length of a timer's payload, in bytes.
pub(crate) const TIMER_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of keys that one scan or range deletion visits.
pub(crate) const SCAN_KEYS_MAX: u32 = 10_000;
/// Maximum length of a log line, in bytes. The rest is cut off.
pub(crate) const LOG_BYTES_MAX: usize = 4096;

/// Level of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Something failed.
    Error = 1,
    /// Something may soon fail.
    Warn = 2,
    /// Information for operators.
    Info = 3,
    /// Information for the module's author.
    Debug = 4,
    /// Every single step.
    Trace = 5,
}

/// Direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Order {
    /// Starts with the smallest key.
    #[default]
    Ascending,
    /// Starts with the largest key.
    Descending,
}

/// Parts of the entries that a scan returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    /// Only keys. The values are empty.
    Keys,
    /// Keys and values.
    KeysAndValues,
}

/// The keys in `[start, end)`.
#[derive(Debug, Clone, Copy)]
pub struct KeyRange<'a> {
    /// The first key.
    pub start: &'a [u8],
    /// The first key after the range. Empty: the range has no end.
    pub end: &'a [u8],
}

/// A stored key and its value.
pub type Entry = (Vec<u8>, Vec<u8>);

/// The functions that a module imports from the host (docs/internals/module-abi.md). A call that violates a limit does
/// not return: the operation traps.
pub trait Host {
    /// Returns the value of `key`.
    fn get(&self, key: &[u8]) -> Option<Vec<u8>>;
    /// Sets the value of `key`.
    fn put(&self, key: &[u8], value: &[u8]);
    /// Deletes `key`, if it exists.
    fn delete(&self, key: &[u8]);
    /// Deletes the first `limit` keys of `range`. Returns the number of deleted keys.
    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32;
    /// Returns the first entries of `range` in `order`, at most `limit` and about `max_bytes`.
    ///
    /// Each entry counts with its key, its value and 8 more bytes. The scan ends early only at `limit`, or if the next
    /// entry does not fit. An entry larger than `max_bytes` is returned alone.
    fn scan(
        &self,
        range: KeyRange<'_>,
        order: Order,
        parts: Parts,
        limit: u32,
        max_bytes: usize,
    ) -> Vec<Entry>;
    /// Returns the name of the client to which a session belongs. The id of all zeros stands for the sender
    /// of a command or query without a session.
    fn session_client(&self, session: SessionId) -> Option<String> {
        let _ = session;
        None
    }
    /// Returns true if a session has begun and not ended. The module asks only if the header of its input allows that.
    fn is_session_live(&self, session: SessionId) -> bool {
        let _ = session;
        true
    }
    /// Returns true if this step of some long work has done its share. The module asks only if the header of its input
    /// says that the call is a step.
    fn is_step_spent(&self) -> bool {
        false
    }
    /// Returns true if this operation has done its share of work. WebAssembly calls its import directly, because a
    /// method would add the import to every module.
    #[cfg(not(target_arch = "wasm32"))]
    fn should_yield(&self) -> bool {
        false
    }
    /// Adds an effect, as `wire.rs` encodes it: sends a request, sets or cancels a timer, or closes a session.
    fn emit(&self, effect: &[u8]);
    /// Writes a line to the log of this node.
    fn log(&self, level: Level, text: &str);
}
