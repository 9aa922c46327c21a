//! The time that silent sessions have left, which one leader passes on to the next.
//!
//! Keep-alives stay out of the log, so a new leader must assume that each client has just sent one. But a client must
//! continue its session at each new leader, which raises its generation. While the generation stays the same, the client
//! has got no confirmation, and the next leader can go on counting where the last one stopped.
//!
//! `core` only stores the newest list. An item that is outdated stays until the next list, and means nothing.

use quorate_protocol::{Generation, SessionId};

use crate::codec::{list_records, struct_records};
use crate::keys;
use crate::records;
use crate::state::{Fault, StateView};

/// A session that its client has not continued since a leader took over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SilentSession {
    pub session: SessionId,
    /// The item counts only while the session has this generation.
    pub generation: Generation,
    /// The time for which leaders must still wait for the client.
    pub remaining_ms: u64,
}

struct_records! { SilentSession { session, generation, remaining_ms } }
list_records!(SilentSession);

/// Returns the newest list, with its outdated items.
pub fn read(state: &dyn StateView) -> Result<Vec<SilentSession>, Fault> {
    Ok(records::read(state, keys::SILENT_SESSIONS)?.unwrap_or_default())
}
