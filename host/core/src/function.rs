//! Names for all that a module runs. Metrics, log lines and pauses use the same names.

use std::fmt;

use quorate_layout::names::SCHEDULE_PREFIX;

use crate::codec::{enum_records, struct_records};
use crate::keys::TimerEvent;

/// Stands for all functions of a kind whose name is not known.
pub const OTHER: &str = "(other)";
/// The hook for the end of a session.
pub const SESSION_END: &str = "session-end";
/// The hook for acknowledged requests.
pub const ACKNOWLEDGEMENT: &str = "acknowledgement";

/// A *function* is an entry point of a module, such as one command, or the handler of one kind of timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FunctionName {
    pub kind: FunctionKind,
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FunctionKind {
    Command,
    Query,
    /// Timers, schedules, and the deadlines of jobs.
    Timer,
    /// An event of a session.
    Hook,
    /// The library's own work, migrations and splits.
    Background,
}

struct_records! { FunctionName { kind, name } }
enum_records! {
    FunctionKind, "function kind" { Command = 1, Query = 2, Timer = 3, Hook = 4, Background = 5 }
}

impl FunctionKind {
    pub fn slug(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
            Self::Timer => "timer",
            Self::Hook => "hook",
            Self::Background => "background",
        }
    }
}

impl FunctionName {
    pub fn new(kind: FunctionKind, name: &str) -> Self {
        Self { kind, name: name.to_owned() }
    }

    /// Returns the function that handles a timer, given its encoded [`TimerEvent`].
    pub fn of_timer(event: &[u8]) -> Self {
        match TimerEvent::from_name(event) {
            Some(TimerEvent::SessionEnd(_)) => Self::new(FunctionKind::Hook, SESSION_END),
            Some(TimerEvent::Acknowledgement(_)) => Self::new(FunctionKind::Hook, ACKNOWLEDGEMENT),
            // The libraries put a zero byte before the names of their own timers.
            Some(TimerEvent::Module([0, key @ ..])) => match name_in_key(key) {
                Some(SESSION_END) => Self::new(FunctionKind::Hook, SESSION_END),
                Some("background") => Self::new(FunctionKind::Background, "rows"),
                Some(name) => Self::new(FunctionKind::Background, name),
                None => Self::new(FunctionKind::Timer, OTHER),
            },
            Some(TimerEvent::Module(key)) => {
                Self::new(FunctionKind::Timer, name_in_key(key).unwrap_or(OTHER))
            }
            None => Self::new(FunctionKind::Timer, OTHER),
        }
    }
}

/// Returns `holds` for the key `holds\0…`. Without the libraries, a key can be any bytes, and may have no name.
fn name_in_key(key: &[u8]) -> Option<&str> {
    let name = match key.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
        Some(rest) => &rest[..rest.iter().rposition(|byte| *byte == b' ')?],
        None => &key[..key.iter().position(|byte| *byte == 0)?],
    };
    str::from_utf8(name).ok().filter(|name| !name.is_empty() && !name.contains(char::is_control))
}

impl fmt::Display for FunctionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.slug(), self.name)
    }
}
