//! The kinds of payloads, as a schema names and pairs them.
//!
//! A client sends a *command* and gets a *response*, or sends a *query* and gets an *answer*. A
//! *request* goes the other way, from the module to a client.

use quorate_core::module::PayloadKind;

/// The kinds of payloads with which a client calls a module.
pub const CALL_KINDS: [PayloadKind; 2] = [PayloadKind::Command, PayloadKind::Query];

/// Returns the word for a kind, which is also its key in the JSON of a schema. A schema has no key
/// `error`, because errors have no common type.
pub fn kind_name(kind: PayloadKind) -> &'static str {
    match kind {
        PayloadKind::Command => "command",
        PayloadKind::Response => "response",
        PayloadKind::Query => "query",
        PayloadKind::Answer => "answer",
        PayloadKind::Request => "request",
        PayloadKind::Error => "error",
    }
}

pub(crate) fn is_sent_by_client(kind: PayloadKind) -> bool {
    CALL_KINDS.contains(&kind)
}

/// Returns the kind of payload that a command or a query returns.
pub fn result_kind(call: PayloadKind) -> PayloadKind {
    if call == PayloadKind::Query { PayloadKind::Answer } else { PayloadKind::Response }
}
