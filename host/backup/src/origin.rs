//! Describes an operation of the log: when it ran, who sent it, and what it asked for.

use quorate_admin_api::data::show_value;
use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::query;
use quorate_core::records::CLIENT_CAPABILITY;
use quorate_core::state::Fault;
use quorate_engine::{Engine, PayloadKind};
use quorate_trial::PayloadText;

use crate::replay::Step;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Replicated time, in microseconds since the Unix epoch.
    pub time_us: u64,
    pub index: u64,
    /// Position of the operation in its entry.
    pub position: u32,
    /// Name of the client, if it is authenticated.
    pub caller: Option<String>,
    /// Id of the user, if the operation is a user's command.
    pub user: Option<String>,
    pub cause: Cause,
    /// The payload of a command, as JSON if possible. Words for other operations.
    pub command: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Command,
    Timer,
    Session,
    Deployment,
    Other,
}

impl Cause {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Timer => "timer",
            Self::Session => "session",
            Self::Deployment => "deployment",
            Self::Other => "other",
        }
    }
}

impl Origin {
    pub(crate) fn of(
        step: &Step<'_>,
        position: u32,
        operation: &Operation,
        engine: &Engine,
    ) -> Result<Self, Fault> {
        let state = &**step.before;
        let client = |session| {
            let profile = query::session(state, session)?.map(|(profile, _)| profile);
            Ok::<_, Fault>(profile.and_then(|profile| profile.client().map(str::to_owned)))
        };
        let json = |payload: &[u8]| {
            let limits = &query::limits(state)?.module;
            Ok::<_, Fault>(match query::active_module(state)? {
                Some(active) => {
                    PayloadText { engine, module: active.hash, limits, bytes_max: usize::MAX }
                        .payload(PayloadKind::Command, payload)
                }
                None => hex::encode(payload),
            })
        };
        let of_session = |id, event| (Cause::Session, format!("session {id} {event}"));
        let (caller, (cause, command)) = match operation {
            Operation::Command { header, payload } => {
                (client(header.session)?, (Cause::Command, json(payload)?))
            }
            Operation::KeyedCommand { header, payload }
            | Operation::UserCommand { header, payload, .. } => {
                let caller = Some(header.client.clone()).filter(|name| !name.is_empty());
                (caller, (Cause::Command, json(payload)?))
            }
            Operation::CreateSession(new) => {
                let caller = new.capabilities.get(CLIENT_CAPABILITY).cloned();
                (caller, of_session(new.session, "began"))
            }
            Operation::CloseSession { session, .. } => {
                (client(*session)?, of_session(*session, "was closed"))
            }
            Operation::ExpireSession { session, .. } => {
                (client(*session)?, of_session(*session, "expired"))
            }
            Operation::Acknowledge { session, .. } => {
                (client(*session)?, of_session(*session, "acknowledged requests"))
            }
            Operation::FireTimer { name, .. } => match TimerEvent::from_name(name) {
                Some(TimerEvent::SessionEnd(session)) => (None, of_session(session, "ended")),
                Some(TimerEvent::Module(key)) => {
                    (None, (Cause::Timer, format!("timer {}", show_value(key).1)))
                }
                None => (None, (Cause::Timer, "timer".to_owned())),
            },
            Operation::Activate { hash, .. } => (
                None,
                (Cause::Deployment, format!("activation of module {:.12}", hash.to_string())),
            ),
            Operation::Reinstall { hash, .. } => (
                None,
                (Cause::Deployment, format!("reinstall with module {:.12}", hash.to_string())),
            ),
            Operation::MigrationStep { number } => {
                (None, (Cause::Deployment, format!("step {number} of a migration")))
            }
            Operation::ChangeAccess(_) => {
                (None, (Cause::Other, "a change of the list of clients".to_owned()))
            }
            _ => (None, (Cause::Other, "an operation of the cluster".to_owned())),
        };
        let user = match operation {
            Operation::UserCommand { user, .. } => id_of(user),
            _ => None,
        };
        let (time_us, index) = (step.result.time_us, step.result.index);
        Ok(Self { time_us, index, position, caller, user, cause, command })
    }
}

/// Returns the id in the JSON of a user.
fn id_of(user: &str) -> Option<String> {
    Some(serde_json::from_str::<serde_json::Value>(user).ok()?.get("id")?.as_str()?.to_owned())
}
