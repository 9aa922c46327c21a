//! Keeps a copy of a service's collections outside its clusters.
//!
//! The [`Mirror`] has a [`Replica`](quorate_backup::Replica) of each partition, which applies the log as a node does.
//! It lets the module read each changed row, and passes the rows to a [`Target`]: [`Postgres`], or [`Lines`] of JSON.
//!
//! The target has *the copy*, and a [`Bookmark`](quorate_backup::Bookmark) for each partition. A *load* replaces all
//! rows of the copy. It is needed at first, if a replica cannot resume at its bookmark, and after a deployment or a
//! split, which can change any row without writing its key.
//!
//! This crate is internal: its API may change in any release.
//!
//! # Invariants
//!
//! - The rows of each partition equal its data at its bookmark. Both change in one transaction, as does a whole load.
//! - All partitions in the copy have the same tables, and agree on the number of partitions.
//! - The reported lag falls only with a commit of the target, by this mirror or by another.
//! - No value is lost: if PostgreSQL cannot hold a row exactly, the row also has its bytes.
//! - A field has one column. If an object of a user keeps that from getting the field's type, the copy stops before the
//!   first value that does not fit.
//! - The mirror drops only what it has created, and never copies or creates an object or a grant of a user.
//! - No row of a user is deleted or changed, except by the user's own triggers and rules.
//! - A transaction takes its exclusive locks before it writes, and each request to the database has a deadline.
//! - No node waits for the mirror.

mod lines;
mod load;
mod mirror;
mod postgres;
mod standby;
mod tables;
mod target;

pub use lines::{Cursor, Lines};
pub use mirror::{Mirror, Status};
pub use postgres::{Database, Postgres};
pub use target::Target;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The mirror needs different options, and ends.
    #[error("{0}")]
    Refused(String),
    /// The mirror tries again after this failure. A refusal concerns the password, the rights or the certificate.
    #[error("{text}")]
    Database { text: String, is_refusal: bool },
    #[error("cannot write the changes: {0}")]
    Output(std::io::Error),
    /// The mirror tries again after a failure of a cluster, and ends after one of this machine.
    #[error(transparent)]
    Replica(#[from] quorate_backup::Error),
}

impl Error {
    fn database(text: String) -> Self {
        Self::Database { text, is_refusal: false }
    }

    /// Names the table that a failed statement concerns.
    fn in_table(mut self, table: &str) -> Self {
        if let Self::Database { text, .. } = &mut self {
            *text = format!("cannot write the table {table:?}: {text}");
        }
        self
    }

    fn is_refusal(&self) -> bool {
        matches!(self, Self::Database { is_refusal: true, .. })
    }

    fn may_pass(&self) -> bool {
        matches!(self, Self::Database { .. } | Self::Replica(quorate_backup::Error::Cluster(_)))
    }
}

impl From<quorate_core::state::Fault> for Error {
    fn from(fault: quorate_core::state::Fault) -> Self {
        Self::Replica(fault.into())
    }
}
