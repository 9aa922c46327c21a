//! Errors of a simulation. There are three kinds:
//!
//! - A [`Failure`] is what a client receives instead of a response. The simulation goes on.
//! - A [`Problem`] stops the simulation, for example because the module is not deterministic.
//! - A [`StartError`] says why a simulation cannot start, or cannot upgrade its module.

use std::borrow::Cow;
use std::fmt;
use std::io;

use quorate_core::module::Trap;
use quorate_core::records::NotActivated;
use quorate_core::result::Refusal;
use quorate_core::state::Fault;
use quorate_guest::{Error, NamedError};

use crate::divergence::Divergence;

/// Reason why an operation has no response. All writes of the operation are dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The module returned an error.
    Error(ModuleError),
    /// The module trapped, for example because it panicked.
    Trap(Trapped),
    /// The operation was refused without calling the module.
    Refused(Refusal),
    /// The session does not exist, or has ended.
    NoSession,
    /// The client abandoned the command before it was executed.
    Void,
}

/// Application error that a module returned.
#[derive(Clone, PartialEq, Eq)]
pub struct ModuleError {
    pub(crate) code: u32,
    pub(crate) payload: Vec<u8>,
}

impl ModuleError {
    /// Returns the error code.
    pub fn code(&self) -> u32 {
        self.code
    }

    /// Returns the message if the error is a [`NamedError`], a variant of the module's own error type. Otherwise
    /// returns the payload as text.
    pub fn message(&self) -> Cow<'_, str> {
        Error::from_payload(self.code, &self.payload).message().to_owned().into()
    }

    /// Returns the payload.
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }
}

impl fmt::Debug for ModuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let payload = String::from_utf8_lossy(&self.payload);
        f.debug_struct("ModuleError").field("code", &self.code).field("payload", &payload).finish()
    }
}

/// For comparisons: `assert_eq!(sim.hold("A1"), Err(SeatError::Taken.into()))`.
impl<E: NamedError> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::of_error(Error::from_named(error))
    }
}

/// A trap and its details. A *trap* aborts a call of the module, for example at a panic or at a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trapped {
    /// The kind of trap, which a cluster stores as the result.
    pub trap: Trap,
    /// Message and source location of a panic, or the functions that were running. `None` if nothing is
    /// known.
    pub detail: Option<String>,
}

impl Failure {
    /// Returns the failure for a user who may not do something, for comparisons.
    pub fn forbidden() -> Self {
        Self::of_error(Error::forbidden())
    }

    /// Returns true if the HTTP API would answer with status 403.
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(Error::FORBIDDEN)
    }

    /// Returns the error code, if the module returned an error.
    pub fn code(&self) -> Option<u32> {
        match self {
            Self::Error(error) => Some(error.code),
            _ => None,
        }
    }

    /// Returns the error of the module as a variant of `E`, if it is one.
    pub fn error<E: NamedError>(&self) -> Option<E> {
        match self {
            Self::Error(error) => Error::from_payload(error.code, &error.payload).to_named(),
            _ => None,
        }
    }

    /// Returns the trap, if the module trapped.
    pub fn trap(&self) -> Option<Trap> {
        match self {
            Self::Trap(trapped) => Some(trapped.trap),
            _ => None,
        }
    }

    /// Returns the stable name of a refusal.
    #[doc(hidden)]
    pub fn refusal_slug(&self) -> Option<&'static str> {
        match self {
            Self::Refused(refusal) => Some(slug_of(*refusal)),
            Self::NoSession => Some(slug_of(Refusal::NoSession)),
            Self::Error(_) | Self::Trap(_) | Self::Void => None,
        }
    }

    fn of_error(error: Error) -> Self {
        Self::Error(ModuleError { code: error.code(), payload: error.into_payload().into_bytes() })
    }

    pub(crate) fn of_trap(trap: Trap, detail: Option<&str>) -> Self {
        Self::Trap(Trapped { trap, detail: detail.map(str::to_owned) })
    }

    pub(crate) fn of_refusal(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoSession => Self::NoSession,
            other => Self::Refused(other),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(error) => write!(f, "error {}: {}", error.code, error.message()),
            Self::Trap(Trapped { trap, detail }) => {
                write!(f, "trap {}", trap.slug())?;
                match detail {
                    Some(detail) => write!(f, " ({detail})"),
                    None => Ok(()),
                }
            }
            Self::Refused(refusal) => write!(f, "refused: {}", slug_of(*refusal)),
            Self::NoSession => f.write_str("refused: no-session"),
            Self::Void => f.write_str("the client gave up the command"),
        }
    }
}

impl std::error::Error for Failure {}

/// Returns the stable name of a refusal.
pub(crate) fn slug_of(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::NoSession => "no-session",
        Refusal::Fenced => "fenced",
        Refusal::Conflict => "conflict",
        Refusal::Evicted => "evicted",
        Refusal::OutOfOrder { .. } => "out-of-order",
        Refusal::Overloaded => "overloaded",
        Refusal::TooLarge { .. } => "too-large",
        Refusal::NotReady => "not-ready",
        Refusal::TooManySessions => "too-many-sessions",
        Refusal::Superseded => "superseded",
        Refusal::Skipped => "skipped",
        Refusal::Migrating => "migrating",
    }
}

/// Error that stops a simulation: the module breaks a rule, or the simulation itself fails.
///
/// [`Sim`](crate::Sim) panics with this error. [`SimMachine`](crate::SimMachine) returns it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// Two runs of an operation had different results; see [`Checks::twice`](crate::Checks::twice).
    #[error(
        "the module is not deterministic: {0}\n  hint: do not use HashMap, mutable statics or clocks, and take random \
         numbers from Context::random. `rand` and `uuid` are replicated only in WebAssembly, so test them with Sim::wasm"
    )]
    Divergence(Box<Divergence>),
    /// A payload has different bytes after it was decoded and encoded again; see
    /// [`Checks::codec`](crate::Checks::codec).
    #[error(
        "the codec changes the {kind} {bytes} to {again}\n  hint: decoding and encoding a payload must keep \
         its bytes"
    )]
    Codec {
        /// The kind of payload.
        kind: &'static str,
        /// The bytes before, as text.
        bytes: String,
        /// The bytes after, as text.
        again: String,
    },
    /// An invariant of the module has held before a step, and fails after it.
    #[error("the invariant {name} fails after {step}: {message}")]
    #[non_exhaustive]
    Invariant {
        /// The name of the function, in kebab-case.
        name: String,
        /// The step, in words.
        step: String,
        /// The message of the invariant's panic, exception or error.
        message: String,
    },
    /// A step has broken a rule of the module.
    #[error("the rule {name} fails at {step}: {message}")]
    #[non_exhaustive]
    Rule {
        /// The name of the function, in kebab-case.
        name: String,
        /// The step, in words.
        step: String,
        /// The message of the rule's panic, exception or error.
        message: String,
    },
    /// The new module of an upgrade cannot decode a value, although the migration succeeded.
    #[error("the new module cannot read the data: {0}")]
    UnreadableData(String),
    /// The module keeps setting timers for the same time, so time cannot advance.
    #[error("{fired} timers fired within {advanced_us} us, and more are due")]
    EndlessTimers {
        /// Number of timers that fired.
        fired: u32,
        /// Replicated time that passed, in microseconds.
        advanced_us: u64,
    },
    /// The simulated data is inconsistent, for example after restoring a snapshot. This is a bug in
    /// Quorate.
    #[error("{0}")]
    Inconsistent(String),
    /// A failure that would stop a node.
    #[error("the node failed: {0}")]
    Fault(#[from] Fault),
}

/// Error when a simulation starts or upgrades its module.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The file cannot be read.
    #[error("cannot read {path}: {error}")]
    Read {
        /// Path of the file.
        path: String,
        /// The error of the operating system.
        #[source]
        error: io::Error,
    },
    /// A node would refuse to activate the module.
    #[error("{text}")]
    NotActivated {
        /// Stable name of the reason, such as `module-import`.
        slug: &'static str,
        /// Description of the reason, with the details of a trap.
        text: String,
        /// The reason as a value.
        why: Box<NotActivated>,
    },
    /// A cluster would refuse the upgrade, because the new module would lose stored data, or read it with
    /// a different meaning. The text names each affected field or collection, and its remedy.
    #[error("the new module would lose or change stored data:{0}")]
    LosesData(String),
    /// The file is not a valid snapshot, or does not fit the module.
    #[error("cannot use the snapshot: {0}")]
    Snapshot(String),
    /// The module breaks a rule, or the simulation itself failed.
    #[error(transparent)]
    Problem(#[from] Problem),
}

impl From<Fault> for StartError {
    fn from(fault: Fault) -> Self {
        Self::Problem(fault.into())
    }
}
