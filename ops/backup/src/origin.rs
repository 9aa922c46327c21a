//! Describes an operation of the log for people: when it ran, who sent it, and what it asked for. `backup history`
//! and `backup compare` print this next to each change or difference.

use std::sync::Arc;

use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::module::PayloadKind;
use quorate_core::state::{Fault, StateView};
use quorate_core::{correction, query};
use quorate_deployment::dry_run::answers::PayloadText;
use quorate_engine::Engine;
use quorate_layout::names::{BACKGROUND_TIMER, CLIENT_CAPABILITY};
use quorate_rows::{Application, show_value};
use quorate_upgrade::declared;

use crate::replay::Step;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Replicated time, in microseconds since the Unix epoch.
    pub time_us: u64,
    pub index: u64,
    /// Position of the operation in its entry.
    pub position: u32,
    /// Name of the client or operator, if it is authenticated.
    pub caller: Option<String>,
    /// Id of the user, if the operation is a user's command.
    pub user: Option<String>,
    pub cause: Cause,
    /// The payload of a command, as JSON if possible. For other operations, a short description.
    pub command: String,
}

/// The kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Command,
    /// An operator's change of a row, or retry of a job.
    Correction,
    Timer,
    Session,
    Deployment,
    Other,
}

impl Cause {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Correction => "correction",
            Self::Timer => "timer",
            Self::Session => "session",
            Self::Deployment => "deployment",
            Self::Other => "other",
        }
    }
}

impl Origin {
    /// Describes the operation at `position` in the entry that a replay has just applied. `step` has the result of
    /// this entry, and the state before it.
    pub(crate) fn of(
        step: &Step<'_>,
        position: u32,
        operation: &Operation,
        engine: &Engine,
    ) -> Result<Self, Fault> {
        let caller = caller_of(operation, &**step.before)?;
        let Description { cause, text } = describe(operation, step.before, engine)?;
        Ok(Self {
            time_us: step.result.time_us,
            index: step.result.index,
            position,
            caller,
            user: user_of(operation),
            cause,
            command: text,
        })
    }
}

/// Returns the name of the authenticated client or operator that an operation belongs to.
fn caller_of(operation: &Operation, state: &dyn StateView) -> Result<Option<String>, Fault> {
    let session = match operation {
        Operation::KeyedCommand { header, .. }
        | Operation::UserCommand { header, .. }
        | Operation::OperatorCommand { header, .. } => {
            let is_authenticated = !header.client.is_empty();
            return Ok(if is_authenticated { Some(header.client.clone()) } else { None });
        }
        Operation::CreateSession(new) => {
            // A capability is a label of a session. The node puts the name of the authenticated client into this one.
            return Ok(new.capabilities.get(CLIENT_CAPABILITY).cloned());
        }
        Operation::Command { header, .. } => header.session,
        Operation::CloseSession { session, .. }
        | Operation::ExpireSession { session, .. }
        | Operation::Acknowledge { session, .. } => *session,
        _ => return Ok(None),
    };
    // These operations name only their session, whose stored profile has the client.
    let Some((profile, _)) = query::session(state, session)? else { return Ok(None) };
    Ok(profile.client().map(str::to_owned))
}

/// Returns the id of the user who sent a command. The operation has the user as a JSON object.
fn user_of(operation: &Operation) -> Option<String> {
    let Operation::UserCommand { user, .. } = operation else { return None };
    let user: serde_json::Value = serde_json::from_str(user).ok()?;
    let id = user.get("id")?.as_str()?;
    Some(id.to_owned())
}

struct Description {
    cause: Cause,
    text: String,
}

fn describe(
    operation: &Operation,
    state: &Arc<dyn StateView>,
    engine: &Engine,
) -> Result<Description, Fault> {
    let of_session =
        |id, event| Description { cause: Cause::Session, text: format!("session {id} {event}") };
    let of_timer = |text: String| Description { cause: Cause::Timer, text };
    let of_deployment = |text: String| Description { cause: Cause::Deployment, text };
    let of_other = |text: &str| Description { cause: Cause::Other, text: text.to_owned() };
    Ok(match operation {
        Operation::Command { payload, .. }
        | Operation::KeyedCommand { payload, .. }
        | Operation::UserCommand { payload, .. } => {
            Description { cause: Cause::Command, text: command_text(payload, &**state, engine)? }
        }
        Operation::OperatorCommand { payload, .. } => {
            let change = correction::describe(payload).unwrap_or_else(|| hex::encode(payload));
            Description { cause: Cause::Correction, text: format!("correction: {change}") }
        }
        Operation::CreateSession(new) => of_session(new.session, "began"),
        Operation::CloseSession { session, .. } => of_session(*session, "was closed"),
        Operation::ExpireSession { session, .. } => of_session(*session, "expired"),
        Operation::Acknowledge { session, .. } => of_session(*session, "acknowledged requests"),
        Operation::FireTimer { name, .. } => match TimerEvent::from_name(name) {
            Some(TimerEvent::SessionEnd(session)) => of_session(session, "ended"),
            Some(TimerEvent::Acknowledgement(session)) => {
                of_session(session, "acknowledged requests")
            }
            Some(TimerEvent::Module(key)) => of_timer(timer_text(key, state, engine)?),
            None => of_timer("timer".to_owned()),
        },
        Operation::Activate { hash, .. }
        | Operation::ActivateDescribed { hash, .. }
        | Operation::ActivateVerified { hash, .. } => {
            of_deployment(format!("activation of module {:.12}", hash.to_string()))
        }
        Operation::Reinstall { hash, .. } => {
            of_deployment(format!("reinstall with module {:.12}", hash.to_string()))
        }
        Operation::MigrationStep { number } => {
            of_deployment(format!("step {number} of a migration"))
        }
        Operation::Split(_) => of_other("a split of the service"),
        Operation::ChangeAccess(_) => of_other("a change of the list of clients"),
        _ => of_other("an operation of the cluster"),
    })
}

/// Names a timer of the module. The library sets one of its own to upgrade a table, whose key no author knows.
fn timer_text(key: &[u8], state: &Arc<dyn StateView>, engine: &Engine) -> Result<String, Fault> {
    if let Some(table) = key.strip_prefix(BACKGROUND_TIMER) {
        let (_format, table) = show_value(table);
        return Ok(format!("upgrade of the table {table}"));
    }
    let declared = declared::collections(&**state, engine)?;
    let application = Application { state: Arc::clone(state), declared };
    Ok(format!("timer {}", application.show_timer(key)))
}

/// Lets the active module convert a command to JSON. Without a module, returns hexadecimal digits.
fn command_text(payload: &[u8], state: &dyn StateView, engine: &Engine) -> Result<String, Fault> {
    let limits = &query::limits(state)?.module;
    let Some(active) = query::active_module(state)? else { return Ok(hex::encode(payload)) };
    let converter = PayloadText { engine, module: active.hash, limits, bytes_max: usize::MAX };
    Ok(converter.payload(PayloadKind::Command, payload))
}
