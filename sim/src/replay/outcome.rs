//! The result and the changes of a call, in a form that people can read and that tests can compare.

use std::fmt;

use quorate_core::context::Effect;
use quorate_core::module::{ModuleReturn, PayloadKind};
use quorate_core::module_input::tag;
use quorate_guest::{Error, SessionId};
use serde::{Deserialize, Serialize};

use super::call::{Input, show_time};
use super::key_writer::KeyWriter;
use super::runner::Runner;
use super::text::{StoredKey, Text};
use crate::BrokenInvariant;
use crate::notes::Note;
use crate::recorder::RecordedCall;

/// Everything that a call has done. A call that fails has no writes and no effects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub struct Outcome {
    /// The response, error or trap.
    pub result: CallResult,
    /// The written rows, in the order of their keys.
    pub writes: Vec<Write>,
    /// The requests, timers and closed sessions, in words.
    pub effects: Vec<String>,
    /// The log lines of the module, each with its level.
    pub logs: Vec<String>,
    /// The invariants of the file that fail after the call.
    pub broken_invariants: Vec<BrokenInvariant>,
    #[serde(skip)]
    pub(super) keys: KeyWriter,
}

/// The end of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum CallResult {
    /// The response. It is empty for a timer or a hook.
    Ok(Text),
    /// An error that the module has returned.
    Error {
        /// The error code.
        code: u32,
        /// The message of the error.
        message: String,
    },
    /// A panic, an exception or an exceeded limit.
    Trap {
        /// The stable name of the trap, such as `panicked`.
        name: String,
        /// The message and source location of a panic, or the functions that were running.
        detail: Option<String>,
    },
}

/// A row that a call has written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Write {
    /// The collection and the key.
    pub key: StoredKey,
    /// `None` if the row was deleted.
    pub value: Option<Text>,
}

impl Outcome {
    /// Describes a call of the module in `runner`.
    pub(super) fn of(
        ran: &RecordedCall,
        broken_invariants: Vec<BrokenInvariant>,
        input: &Input,
        runner: &Runner,
    ) -> Self {
        let result = match &ran.outcome {
            Ok(ModuleReturn::Success(response)) if input.tag == tag::COMMAND => {
                CallResult::Ok(runner.show(PayloadKind::Response, response))
            }
            _ => CallResult::of(ran),
        };
        let writes = ran.writes.iter().map(|(key, value)| Write {
            key: StoredKey(key.clone()),
            value: value.as_deref().map(Text::of),
        });
        let logs = ran.notes.iter().filter_map(|note| match note {
            Note::Logged(level, text) => Some(format!("{level:?}: ").to_lowercase() + text),
            Note::Panicked(_) | Note::Trapped(_) => None,
        });
        Self {
            result,
            writes: writes.collect(),
            effects: ran.effects.iter().map(|effect| describe(effect, runner)).collect(),
            logs: logs.collect(),
            broken_invariants,
            keys: runner.keys.clone(),
        }
    }

    /// Returns a copy that shows its keys as `other` does. An outcome from a file does not know their types.
    #[doc(hidden)]
    pub fn with_key_types_of(&self, other: &Self) -> Self {
        Self { keys: other.keys.clone(), ..self.clone() }
    }

    /// Returns true after a trap or an error, or if an invariant fails.
    pub fn is_failure(&self) -> bool {
        !matches!(self.result, CallResult::Ok(_)) || !self.broken_invariants.is_empty()
    }
}

impl CallResult {
    /// Leaves a response as it is, without converting it to JSON.
    pub(super) fn of(ran: &RecordedCall) -> Self {
        match &ran.outcome {
            Ok(ModuleReturn::Success(response) | ModuleReturn::NextStep(response)) => {
                Self::Ok(Text::of(response))
            }
            Ok(ModuleReturn::ApplicationError { code, payload }) => Self::Error {
                code: *code,
                message: Error::from_payload(*code, payload).message().to_owned(),
            },
            Err(trap) => {
                Self::Trap { name: trap.slug().to_owned(), detail: ran.detail().map(str::to_owned) }
            }
        }
    }

    /// Returns true if the call has trapped.
    pub fn is_trap(&self) -> bool {
        matches!(self, Self::Trap { .. })
    }
}

fn describe(effect: &Effect, runner: &Runner) -> String {
    let session_text = |id: &[u8; 16]| SessionId::from_bytes(*id).to_string();
    match effect {
        Effect::Request { sessions, payload } => {
            let sessions: Vec<String> = sessions.iter().map(session_text).collect();
            format!(
                "send {} to {}",
                runner.show(PayloadKind::Request, payload),
                sessions.join(", ")
            )
        }
        Effect::SetTimer { due_us, key, payload } => {
            let key = runner.keys.timer(key);
            let text =
                format!("set the timer {key} to {} {}", show_time(*due_us), Text::of(payload));
            text.trim_end().to_owned()
        }
        Effect::CancelTimer { key } => format!("cancel the timer {}", runner.keys.timer(key)),
        Effect::CloseSession { session } => format!("close the session {}", session_text(session)),
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "result     {}", self.result)?;
        for Write { key, value } in &self.writes {
            let key = self.keys.row(key.as_bytes());
            match value {
                Some(value) if value.is_empty() => write!(f, "\nwrites     {key}")?,
                Some(value) => write!(f, "\nwrites     {key} = {value}")?,
                None => write!(f, "\ndeletes    {key}")?,
            }
        }
        for effect in &self.effects {
            write!(f, "\neffect     {effect}")?;
        }
        for line in &self.logs {
            write!(f, "\nlogs       {line}")?;
        }
        for BrokenInvariant { name, message } in &self.broken_invariants {
            write!(f, "\nbreaks     {name}: {message}")?;
        }
        Ok(())
    }
}

impl fmt::Display for CallResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok(response) if response.is_empty() => f.write_str("ok"),
            Self::Ok(response) => write!(f, "ok {response}"),
            Self::Error { code, message } => write!(f, "error {code}: {message}"),
            Self::Trap { name, detail: None } => write!(f, "trap {name}"),
            Self::Trap { name, detail: Some(detail) } => write!(f, "trap {name} ({detail})"),
        }
    }
}
