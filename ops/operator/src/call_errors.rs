//! Turns the errors of the client library into errors for users.

use quorate_client::{
    AttemptError, CallError, CallRejection, ConnectError, NotAppliedReason, SessionEndReason,
};
use quorate_core::module::{PayloadKind, Trap};
use quorate_core::pauses::{PAUSED, PAUSED_MESSAGE};
use quorate_core::split::{FROZEN, MOVED};
use quorate_layout::codes::{FEED_OTHER_HISTORY, FEED_TRIMMED, NO_SESSION};
use quorate_protocol::SessionId;
use quorate_protocol::v2::RejectReason;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::place::wrong_place;
use crate::{CliError, Discovery, ErrorKind, PayloadConverter, Slug};

/// The payload of a named error, which a module has declared in its schema (docs/internals/module-abi.md).
#[derive(Deserialize)]
struct NamedError {
    /// The name of the error.
    error: String,
    message: Option<String>,
    fields: Box<RawValue>,
}

/// The fields of the error [`MOVED`], which says that a split has moved the row of a call to another partition.
#[derive(Deserialize)]
struct MovedFields {
    /// The hash of the row's *owner*, the partition key to which the row belongs. It chooses the partition.
    hash: u32,
}

/// Converts the error of a call. If the module has returned the error, `converter` turns its payload into JSON.
pub async fn call_error(
    converter: &PayloadConverter,
    session: Option<SessionId>,
    error: CallError,
    deadline: Instant,
) -> CliError {
    if error == CallError::ResponseNotKept {
        return CliError::new(ErrorKind::Unknown, Slug::ResponseNotKept, error.to_string())
            .hint("do not send it again; read the result with a query");
    }
    if error.is_outcome_unknown() {
        return CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, error.to_string()).hint(
            "the command may still take effect, even if a query does not show it yet;\n\
             a second call would then run it twice",
        );
    }
    let request = match &error {
        CallError::Rejected {
            request_id,
            rejection: CallRejection::Application { .. } | CallRejection::Trapped { .. },
            ..
        } => *request_id,
        _ => None,
    };
    let error = match error {
        CallError::Rejected { rejection: CallRejection::Application { code, payload }, .. } => {
            application_error(converter, code, payload, deadline).await
        }
        other => unanswered_error(other),
    };
    match request {
        // A split turns a command away before the module runs, so the log has no line for it.
        Some(request) if error.slug() != Slug::Splitting => error.in_request(session, request.0),
        _ => error,
    }
}

/// Converts the error of a call that had no effect, and that the module has not answered.
pub(crate) fn unanswered_error(error: CallError) -> CliError {
    match error {
        CallError::Rejected { rejection: CallRejection::Trapped { code }, commit_index, .. } => {
            trap_error(code, commit_index.map(|index| index.get()))
        }
        CallError::Rejected { rejection: rejection @ CallRejection::KeyUsed, .. } => {
            CliError::refused(Slug::KeyUsed, rejection.to_string()).hint(
                "send a repeat exactly as before, with the same session, because a new key would run it\n\
                 again; only a new command needs a new key",
            )
        }
        CallError::Rejected { rejection, .. } => {
            CliError::refused(Slug::NotApplied, rejection.to_string())
        }
        CallError::NotApplied { reason: NotAppliedReason::NoModule } => {
            CliError::refused(Slug::NoModule, "the cluster has no active module").hint(
                "`[genesis]` in the configuration names the first module; the logs of the nodes\n\
                 show why it is not active",
            )
        }
        CallError::NotApplied { reason: NotAppliedReason::Forbidden } => CliError::refused(
            Slug::NotAllowed,
            "your identity may not send this",
        )
        .hint(
            "`quorate access list` shows its rights, and `quorate access add` admits another one",
        ),
        CallError::NotApplied { reason: NotAppliedReason::Deadline } => {
            let text = "not applied: no leader accepted the command in time";
            CliError::refused(Slug::NotApplied, text).hint("send it again, with a longer --timeout")
        }
        CallError::SessionEnded { end, .. } => {
            let text = format!("not applied: the session has ended: {end}");
            CliError::refused(Slug::SessionEnded, text)
        }
        other => CliError::refused(Slug::NotApplied, other.to_string()),
    }
}

/// Describes an error that the module has returned. A split causes two such errors, which get their own texts:
/// [`FROZEN`] while commands wait, and [`MOVED`] afterwards.
pub(crate) async fn application_error(
    converter: &PayloadConverter,
    code: u32,
    payload: Vec<u8>,
    deadline: Instant,
) -> CliError {
    if code == FROZEN {
        let text = "the service is being split, and the command had no effect";
        return CliError::refused(Slug::Splitting, text).hint("send it again");
    }
    if code == PAUSED {
        return CliError::refused(Slug::FunctionPaused, PAUSED_MESSAGE)
            .hint("the call changed nothing; `quorate module resume NAME` ends the pause");
    }
    if code == NO_SESSION {
        let text = format!("the module returned error {code}: this command needs a session");
        return CliError::refused(Slug::ApplicationError, text).hint(
            "the command changed nothing; first run `export QUORATE_SESSION=$(quorate session new)`,\n\
             or send it with `quorate stream`, which keeps a session until Ctrl+C",
        );
    }
    let named = serde_json::from_slice::<NamedError>(&payload).ok();
    if code == MOVED
        && let Some(NamedError { fields, .. }) = &named
        && let Ok(MovedFields { hash }) = serde_json::from_str(fields.get())
    {
        let text = format!(
            "the module returned error {code}: a split has moved the row to another partition"
        );
        return CliError::refused(Slug::ApplicationError, text)
            .hint("with --service, and without --partition and --session, the call finds its row")
            .moved_to(hash);
    }
    let details = match &named {
        Some(NamedError { error, fields, .. }) => format!(" ({error} {fields})"),
        None => String::new(),
    };
    // If the module cannot convert its error, use the message of a named error, or else the raw payload.
    let message = match converter.to_json(PayloadKind::Error, &payload, None, deadline).await {
        // The JSON is usually a string, which is shown without its quotes.
        Ok(json) => serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned()),
        Err(_) => named.and_then(|named| named.message).unwrap_or_else(|| text_or_hex(payload)),
    };
    match code {
        FEED_TRIMMED => CliError::refused(Slug::FeedTrimmed, message),
        FEED_OTHER_HISTORY => CliError::refused(Slug::FeedOtherHistory, message),
        _ => {
            let text = format!("the module returned error {code}: {message}{details}");
            CliError::refused(Slug::ApplicationError, text).hint("the call changed nothing")
        }
    }
}

/// `entry` is the log index of a command. A query has none.
pub(crate) fn trap_error(code: u8, entry: Option<u64>) -> CliError {
    let trap = Trap::from_code(code).map_or("unknown", Trap::slug);
    let text = format!("the module trapped: {trap} ({code})");
    let mut hint = "the call changed nothing".to_owned();
    if let Some(entry) = entry {
        hint += &format!("\nas a test: quorate replay save {entry}");
    }
    CliError::refused(Slug::ModuleTrapped, text).hint(hint)
}

fn text_or_hex(payload: Vec<u8>) -> String {
    match String::from_utf8(payload) {
        Ok(text) if !text.contains(char::is_control) => text,
        Ok(text) => hex::encode(text.as_bytes()),
        Err(error) => hex::encode(error.as_bytes()),
    }
}

/// Converts the error of opening or resuming a session.
pub(crate) fn connect_error(error: &ConnectError, discovery: &Discovery) -> CliError {
    match error {
        ConnectError::TimedOut { last } => connect_timeout(last, discovery),
        ConnectError::NoSession { end } if let Some(why) = end.wrong_place() => wrong_place(why),
        ConnectError::NoSession { end: SessionEndReason::Refused { .. } } => {
            CliError::refused(Slug::SessionRefused, error.to_string())
        }
        ConnectError::IdentityRequired { .. } => CliError::unreachable(error.to_string()),
        ConnectError::NoEndpoints
        | ConnectError::InvalidEndpoint { .. }
        | ConnectError::InvalidCapabilities(_)
        | ConnectError::InvalidTimeout { .. } => CliError::input(error.to_string()),
        _ => CliError::refused(Slug::SessionEnded, error.to_string()),
    }
}

/// Returns the error for a session that was not opened in time. `last` is the failure of the last attempt.
fn connect_timeout(last: &AttemptError, discovery: &Discovery) -> CliError {
    let answers = discovery.answer_lines().join("\n  ");
    let details = format!("\n  {answers}\n  last attempt: {last}");
    let has_no_leader =
        discovery.topology.leader.is_none() || matches!(last, AttemptError::NotLeader { .. });
    let error = if has_no_leader {
        CliError::new(
            ErrorKind::Unreachable,
            Slug::NoLeader,
            format!("found no leader in time{details}"),
        )
    } else {
        CliError::unreachable(format!("could not open a session in time{details}"))
    };
    error.hint(match last {
        AttemptError::Refused { reason: RejectReason::TooManySessions, .. } => {
            "`quorate limits set sessions-max=N` allows more; `quorate session list` shows them"
        }
        AttemptError::Refused { .. } => "`quorate cluster status` shows problems of the nodes",
        _ => "a majority of the nodes must run and reach each other: see `quorate cluster status`",
    })
}
