//! The keys, queries and capabilities that Quorate reserves for itself, as far as the gateway knows them.
//!
//! Partitions, messages between services and typed jobs are features of the *library* with which a module is built
//! (`guest-sdk`, `guest-js`). The library stores their state among the module's data, under keys that begin with
//! `quorate.`. To `core`, these are ordinary data. The gateway reads a few of them, so the names here must match those
//! in both libraries.
//!
//! The gateway also intercepts four queries of clients, which never reach the module:
//!
//! | payload | answered in |
//! |---|---|
//! | `{"quorate.describe":null}` | `description.rs` |
//! | `{"quorate.convert":...}` | `conversion_query.rs` |
//! | `{"quorate.after":INDEX}` | `waiting_queries.rs` |
//! | `{"quorate.deadline":"SESSION"}` | `deadline_query.rs` |

use quorate_core::context::MODULE_DATA;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_protocol::SessionId;
use quorate_schema::Place;

/// The key of the module's data under which the library stores the [`Place`] of the cluster: which partition of its
/// service it is, such as 2 of 4.
pub const PLACE_KEY: &[u8] = b"quorate.place\0";
/// The collection in which the library keeps messages until a relay, the process that carries messages between
/// services, has delivered them.
const MESSAGE_QUEUE: &[u8] = b"quorate.queue";
/// The problem to report if messages are queued, but the active module cannot send them. A rollback can cause this.
pub const STRANDED: &str =
    "messages wait, but the active module has no outbox: deploy the one that sent them";

/// The capability (a label of a session) that marks a worker: a client that runs the module's typed jobs.
pub(crate) const WORKER_CAPABILITY: &str = "work-on";

/// The query that a node answers itself, with a [`Description`](crate::description::Description).
pub const DESCRIBE_QUERY: &[u8] = br#"{"quorate.describe":null}"#;
pub(crate) const CONVERT_QUERY_PREFIX: &[u8] = br#"{"quorate.convert":"#;
const AFTER_QUERY_PREFIX: &[u8] = br#"{"quorate.after":"#;
const DEADLINE_QUERY_PREFIX: &str = r#"{"quorate.deadline":""#;
const RESERVED_QUERY_PREFIX: &[u8] = br#"{"quorate."#;

/// Returns true for a query that Quorate's own programs send, such as a relay or the CLI.
pub(crate) fn is_reserved_query(payload: &[u8]) -> bool {
    payload.starts_with(RESERVED_QUERY_PREFIX)
}

/// Returns the name of the library's function that a relay calls with this payload.
pub(crate) fn relay_function(payload: &[u8]) -> Option<&'static str> {
    let rest = payload.strip_prefix(b"{\"")?;
    let names = ["quorate.batch", "quorate.deliver", "quorate.acknowledge", "quorate.route"];
    names.into_iter().find(|name| rest.starts_with(name.as_bytes()))
}

/// Returns the log index in the query `{"quorate.after":INDEX}`, or `None` for any other payload.
pub(crate) fn index_in_after_query(payload: &[u8]) -> Option<u64> {
    let digits = payload.strip_prefix(AFTER_QUERY_PREFIX)?.strip_suffix(b"}")?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the query for the milliseconds in which a session certainly does not expire. It must not be stale.
pub fn deadline_query(session: SessionId) -> Vec<u8> {
    format!("{DEADLINE_QUERY_PREFIX}{session}\"}}").into_bytes()
}

/// Returns the session in a [`deadline_query`], or `None` for any other payload.
pub(crate) fn session_in_deadline_query(payload: &[u8]) -> Option<SessionId> {
    let session = payload.strip_prefix(DEADLINE_QUERY_PREFIX.as_bytes())?.strip_suffix(b"\"}")?;
    str::from_utf8(session).ok()?.parse().ok()
}

/// Returns the place that the library has stored.
///
/// A module without the library may write anything under the key. Such a value counts as no place.
pub fn stored_place(state: &dyn StateView) -> Result<Option<Place>, Fault> {
    // In the replicated state, each key of the module has the prefix `MODULE_DATA`.
    let key = [&[MODULE_DATA], PLACE_KEY].concat();
    let Some(value) = state.get(&key)? else { return Ok(None) };
    Ok(serde_json::from_slice(&value).ok())
}

/// Returns true if a message waits for its delivery. Blocks while it reads the disk.
pub(crate) fn has_waiting_messages(state: &dyn StateView) -> Result<bool, Fault> {
    let mut is_found = false;
    scan_collection(state, MESSAGE_QUEUE, |_| {
        is_found = true;
        Visit::Stop
    })?;
    Ok(is_found)
}

/// Visits the values of one of the library's collections, in the order of their keys. Blocks.
pub fn scan_collection(
    state: &dyn StateView,
    name: &[u8],
    mut visit: impl FnMut(&[u8]) -> Visit,
) -> Result<(), Fault> {
    // Each key of a collection begins with the collection's name and a zero byte.
    let start = [&[MODULE_DATA], name, &[0]].concat();
    let end = [&[MODULE_DATA], name, &[1]].concat();
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, value| visit(value))
}
