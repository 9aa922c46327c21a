//! The log line for a call that has failed or was slow. It has no payload, neither of the call nor of its error.

use std::time::Duration;

use quorate_engine::{Diagnostic, LogLevel, printable};
use quorate_raft::machine::CallFailure;

use super::{CallEnd, CallEntry, EndedCall, RequestName, SLOW_RUN, SLOW_WAIT, limits};

/// Returns `None` for a quick success.
pub(super) fn line_for(call: &EndedCall<'_>, waited: Duration) -> Option<Diagnostic> {
    // Nobody waits for a timer, so a backlog of them needs no line for each.
    let has_waited_long = waited >= SLOW_WAIT && call.origin.asker.is_some();
    let (level, summary) = match call.end {
        CallEnd::Ran { failure: Some(CallFailure::Trapped(trap)), .. } => {
            (LogLevel::Error, format!("failed: outcome={}", trap.slug()))
        }
        CallEnd::Ran { failure: Some(CallFailure::ApplicationError { code }), .. } => {
            let limit = limits::of_error(code).map(|name| format!(" limit={name}"));
            let limit = limit.unwrap_or_default();
            (LogLevel::Info, format!("failed: outcome=application-error code={code}{limit}"))
        }
        CallEnd::Ran { took, .. } if took >= SLOW_RUN || has_waited_long => {
            (LogLevel::Warn, "was slow: outcome=success".to_owned())
        }
        CallEnd::Ran { .. } => return None,
        CallEnd::Unanswered { slug } => (LogLevel::Info, format!("failed: outcome={slug}")),
    };
    let mut text = format!("{} {summary}", call.function.name);
    if let Some(asker) = &call.origin.asker {
        text += &match asker.user_id() {
            Some(id) => format!(" user={id}"),
            None => format!(" client={}", asker.label()),
        };
    }
    if let CallEnd::Ran { took, fuel, .. } = call.end {
        text += &format!(" fuel={fuel} ran={}ms", took.as_millis());
    }
    text += &format!(" waited={}ms", waited.as_millis());
    match call.entry {
        CallEntry::Operation(operation) => text += &format!(" entry={}", operation.index),
        CallEntry::Read(index) => text += &format!(" entry={index}"),
        CallEntry::None => {}
    }
    match &call.origin.request {
        Some(RequestName::Http(id)) => text += &format!(" request={}", id.as_str()),
        Some(RequestName::Session(session)) => text += &format!(" session={session}"),
        Some(RequestName::Numbered(Some(session), id)) => {
            text += &format!(" session={session} request={id}")
        }
        Some(RequestName::Numbered(None, id)) => text += &format!(" request={id}"),
        Some(RequestName::Timer(digest)) => text += &format!(" {digest}"),
        None => {}
    }
    Some(Diagnostic::Call { level, text: printable(text.as_bytes()) })
}
