//! The errors of this crate.

use std::fmt::Display;
use std::io;

use quorate_core::state::Fault;

const MISSING: &str = "it is missing";

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {object}: {error}")]
    Store { action: &'static str, object: String, error: io::Error },
    /// An object is missing, damaged, or belongs to another cluster.
    #[error("{object}: {problem}")]
    Damaged { object: String, problem: String },
    /// The archive is sound, but does not have a time or an entry.
    #[error("{0}")]
    Incomplete(String),
    /// The archive lacks entries that it has promised.
    #[error("{0}")]
    Lost(String),
    /// The archive is encrypted, and no key fits.
    #[error("{0}")]
    Locked(String),
    /// No timeline fits a request, or several do.
    #[error("{0}")]
    Ambiguous(String),
    /// No node gave the copier what it asked for.
    #[error("{0}")]
    Cluster(String),
    /// The module of a comparison cannot replace the active one.
    #[error("the module cannot be activated: {0}")]
    NotActivated(String),
    /// This host failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl Error {
    pub(crate) fn damaged(object: impl Display, problem: impl Display) -> Self {
        Self::Damaged { object: object.to_string(), problem: problem.to_string() }
    }

    pub(crate) fn missing(object: impl Display) -> Self {
        Self::damaged(object, MISSING)
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Damaged { problem, .. } if problem == MISSING)
    }

    pub(crate) fn store(action: &'static str, object: &str, error: io::Error) -> Self {
        Self::Store { action, object: object.to_owned(), error }
    }

    pub(crate) fn fault(error: impl Display) -> Self {
        Fault::new(error.to_string()).into()
    }
}
