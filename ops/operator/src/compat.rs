//! Recognises nodes of older releases. Some of them say only in a sentence what they lack, and this is the only
//! file that reads such sentences.

use quorate_admin_api::{ErrorBody, ErrorCode, ReplayReport};

/// Returns true if a node does not know the path, a field or a value of a request.
pub fn is_too_old(error: &ErrorBody) -> bool {
    match error.known_code() {
        Some(ErrorCode::NotFound | ErrorCode::MethodNotAllowed) => true,
        // serde writes these messages.
        Some(ErrorCode::InvalidRequest) => {
            error.message.contains("unknown field `") || error.message.contains("unknown variant `")
        }
        _ => false,
    }
}

/// Sets `left_out` for a node of release 0.2.0, which lacks that field.
pub(crate) fn find_left_out_calls(replay: &mut ReplayReport) {
    const SENTENCE: &str = "there was no time to compare all recent calls";
    if let Some(reason) = replay.stopped_because.take_if(|reason| reason == SENTENCE) {
        replay.left_out = Some(reason);
    }
}
