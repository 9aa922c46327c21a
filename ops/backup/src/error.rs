//! The errors of copying and reading an archive. The CLI maps each variant to a slug and an exit code.

use std::fmt::{self, Display};
use std::io;

use quorate_core::state::Fault;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {object}: {error}")]
    Store { action: StoreAction, object: String, error: io::Error },
    /// An object is missing, damaged, or belongs to a different cluster.
    #[error("{object}: {problem}")]
    Damaged { object: String, problem: String, is_missing: bool },
    /// The archive is intact, but does not have the requested time or entry, or needs a newer release.
    #[error("{0}")]
    Incomplete(String),
    /// The archive lacks entries that it should have, according to its own record.
    #[error("{0}")]
    Lost(String),
    /// The archive is encrypted, and no key fits.
    #[error("{0}")]
    Locked(String),
    /// No timeline (one history of the data) matches a request, or several do.
    #[error("{0}")]
    Ambiguous(String),
    /// The copy of a cluster has failed: no node gave what was asked for, or the cluster must not continue the archive.
    #[error("{0}")]
    Cluster(String),
    /// A replay of a running cluster's log cannot begin.
    #[error("the nodes have purged the first entries of their log, so only a backup has the past")]
    Purged,
    /// The module given to `backup compare` cannot replace the active one.
    #[error("the module cannot be activated: {0}")]
    NotActivated(String),
    /// This machine failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// The request to a [`Store`](crate::Store) that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreAction {
    List,
    Read,
    Write,
    Delete,
}

impl Display for StoreAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::List => "list",
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete => "delete",
        })
    }
}

impl Error {
    pub(crate) fn damaged(object: impl Display, problem: impl Display) -> Self {
        Self::Damaged {
            object: object.to_string(),
            problem: problem.to_string(),
            is_missing: false,
        }
    }

    pub(crate) fn missing(object: impl Display) -> Self {
        let problem = "it is missing".to_owned();
        Self::Damaged { object: object.to_string(), problem, is_missing: true }
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Damaged { is_missing: true, .. })
    }

    pub(crate) fn store(action: StoreAction, object: &str, error: io::Error) -> Self {
        Self::Store { action, object: object.to_owned(), error }
    }

    pub(crate) fn fault(error: impl Display) -> Self {
        Fault::new(error.to_string()).into()
    }
}
