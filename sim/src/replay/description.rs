//! Takes the input of a call apart (docs/internals/module-abi.md, "Input"), and describes it for people.

use quorate_core::correction;
use quorate_core::function::{ACKNOWLEDGEMENT, FunctionKind, FunctionName, OTHER, SESSION_END};
use quorate_core::keys::TimerEvent;
use quorate_core::module::{Export, PayloadKind};
use quorate_core::module_input::tag;
use quorate_guest::SessionId;
use serde_json::{Value, json};

use super::call::{Call, Input, show_time};
use super::runner::Runner;
use super::text::{Bytes, Text};
use crate::input_reader::InputReader;

/// Returns true for the kinds of calls that can be saved.
pub(super) fn can_be_saved(tag: u8) -> bool {
    matches!(
        tag,
        tag::COMMAND
            | tag::CORRECTION
            | tag::TIMER
            | tag::SESSION_CREATED
            | tag::SESSION_EXPIRED
            | tag::REQUEST_ACKNOWLEDGED
            | tag::SESSION_EXISTS
            | tag::SESSION_GONE
    )
}

/// Returns the session in the header of an input, or zeros.
pub(super) fn session_in(input: &[u8]) -> [u8; 16] {
    // The time, the index, the position and the seed come first.
    input.get(36..).and_then(<[u8]>::first_chunk).copied().unwrap_or_default()
}

/// The reverse of [`Input::encode`]. Leaves out the clients and the units, which are not in the input.
pub(super) fn decode(export: Export, input: &[u8], runner: &Runner) -> Option<(Call, Input)> {
    let mut fields = InputReader(input);
    let time_us = fields.u64()?;
    let entry = fields.u64()?;
    let operation = u32::from_le_bytes(fields.array()?);
    let seed = fields.array()?;
    let session = SessionId::from_bytes(fields.array()?);
    let [has_session, tag] = fields.array::<2>()?;
    let flags = fields.u64()?;
    let session = if has_session == 1 { Some(session) } else { None };
    let user = if export == Export::UserCommand { Some(Text(fields.text()?)) } else { None };
    let body = fields.0;
    let (function, arguments) = describe(tag, fields, runner)?;
    let body = if arguments.as_bytes() == body { None } else { Some(Bytes(body.to_vec())) };
    let function = function.to_string();
    let call = Call { entry, operation, function, arguments, time_us, session, client: None, user };
    Some((call, Input { tag, flags, seed, body, client_without_session: None, units: None }))
}

/// Returns the function and its arguments.
fn describe(tag: u8, mut body: InputReader<'_>, runner: &Runner) -> Option<(FunctionName, Text)> {
    let command = |name: &str| FunctionName::new(FunctionKind::Command, name);
    let hook = |name, details: Value| {
        (FunctionName::new(FunctionKind::Hook, name), Text(details.to_string()))
    };
    Some(match tag {
        tag::COMMAND => {
            let payload = runner.show(PayloadKind::Command, body.0);
            (command(quorate_schema::function_name(&payload).as_deref().unwrap_or(OTHER)), payload)
        }
        tag::CORRECTION => {
            let change = correction::describe(body.0).map_or_else(|| Text::of(body.0), Text);
            (command("quorate.correction"), change)
        }
        tag::TIMER => {
            let due = show_time(body.u64()?);
            let key = body.bytes()?;
            let function = FunctionName::of_timer(&TimerEvent::Module(key).name());
            let details = format!("{}, due at {due} {}", runner.keys.timer(key), Text::of(body.0));
            (function, Text(details.trim_end().to_owned()))
        }
        tag::SESSION_CREATED | tag::SESSION_EXISTS => {
            hook("session-start", json!({ "capabilities": body.capabilities()? }))
        }
        tag::SESSION_EXPIRED => {
            let reason = match body.array::<1>()? {
                [1] => "expired",
                [2] => "closed-by-client",
                [3] => "closed-by-module",
                [4] => "too-slow",
                _ => "other",
            };
            hook(SESSION_END, json!({ "reason": reason, "capabilities": body.capabilities()? }))
        }
        tag::SESSION_GONE => hook(SESSION_END, json!({})),
        tag::REQUEST_ACKNOWLEDGED => hook(ACKNOWLEDGEMENT, json!({ "up-to": body.u64()? })),
        _ => return None,
    })
}
