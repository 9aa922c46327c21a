//! Names the limits that a module hits without a trap, for the log and the status.

use quorate_core::apply::QuietLimit;
use quorate_layout::codes::{KEY_TOO_LONG, OUTBOX_FULL, SEQUENCE_EXHAUSTED, VALUE_TOO_LARGE};

/// Returns a clause that follows the name of a function.
pub(super) fn describe(limit: QuietLimit) -> &'static str {
    match limit {
        QuietLimit::Outbox => {
            "ended sessions whose unacknowledged requests exceeded `outbox-requests-per-session` or \
             `outbox-bytes-per-session`"
        }
        QuietLimit::HookBudget => "caused more calls of hooks than one log entry may run",
    }
}

/// Returns the name of the limit, if the libraries return this error code at one.
pub(super) fn of_error(code: u32) -> Option<&'static str> {
    match code {
        KEY_TOO_LONG => Some("key-too-long"),
        VALUE_TOO_LARGE => Some("value-too-large"),
        SEQUENCE_EXHAUSTED => Some("sequence-exhausted"),
        OUTBOX_FULL => Some("outbox-full"),
        _ => None,
    }
}
