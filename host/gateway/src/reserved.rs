//! Reads the records of the module's library from the state, and has the reserved queries that only nodes know.
//!
//! The gateway intercepts four queries of clients, which never reach the module:
//!
//! | payload | answered in |
//! |---|---|
//! | `{"quorate.describe":null}` | `description.rs` |
//! | `{"quorate.convert":...}` | `conversion_query.rs` |
//! | `{"quorate.after":INDEX}` | `waiting_queries.rs` |
//! | `{"quorate.deadline":"SESSION"}` | `deadline_query.rs` |

use quorate_core::keys;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_layout::place::{PLACE_KEY, Place};
use quorate_protocol::SessionId;

/// The problem to report if messages are queued, but the active module cannot send them. A rollback can cause this.
pub const STRANDED: &str =
    "messages wait, but the active module has no outbox: deploy the one that sent them";

pub(crate) const CONVERT_QUERY_PREFIX: &[u8] = br#"{"quorate.convert":"#;
const DEADLINE_QUERY_PREFIX: &str = r#"{"quorate.deadline":""#;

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
    let Some(value) = state.get(&keys::module_entry(PLACE_KEY))? else { return Ok(None) };
    Ok(serde_json::from_slice(&value).ok())
}

/// Visits the values of one of the library's collections, in the order of their keys. Blocks.
pub fn scan_collection(
    state: &dyn StateView,
    name: &str,
    mut visit: impl FnMut(&[u8]) -> Visit,
) -> Result<(), Fault> {
    let (start, end) = keys::module_collection(name);
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, value| visit(value))
}
