//! The result of an import that has reached its end.

use std::fmt;

use quorate_admin_api::rfc3339;
use serde::Serialize;

use super::NEW_LABEL_HINT;
use super::file::CommandFile;
use super::target::{Resumption, Target};

#[derive(Debug, Serialize)]
pub struct Imported {
    pub applied: usize,
    /// Commands that an earlier run has applied, or that precede [`from_line`](super::ImportOptions::from_line).
    pub skipped: usize,
    /// Set if `applied` is 0.
    #[serde(flatten)]
    pub reason: Option<NothingApplied>,
}

/// The reason why a run has applied no command.
#[derive(Debug, Serialize)]
#[serde(tag = "reason", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum NothingApplied {
    NoRows,
    FromLine,
    Finished {
        finished_at: String,
    },
    /// An earlier run has applied the last command, but has not recorded its end.
    EarlierRun,
    /// There was no journal, but the cluster has recognised the idempotency keys.
    KnownToCluster,
}

impl NothingApplied {
    /// Returns the reason that holds if the run applies nothing. Call this before the run sends a command.
    pub(super) fn foresee(
        file: &CommandFile,
        targets: &[Target<'_>],
        from_line: Option<usize>,
    ) -> Self {
        let ends: Option<Vec<_>> =
            targets.iter().map(|target| target.journal.state.finished_at).collect();
        let is_continued =
            |target: &Target<'_>| matches!(target.resumption, Resumption::Continued { .. });
        match ends.into_iter().flatten().max() {
            _ if file.count == 0 => Self::NoRows,
            _ if from_line.is_some() => Self::FromLine,
            Some(end) => Self::Finished { finished_at: rfc3339(end) },
            None if targets.iter().any(is_continued) => Self::EarlierRun,
            None => Self::KnownToCluster,
        }
    }
}

impl fmt::Display for NothingApplied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRows => return f.write_str("the file has no rows"),
            Self::FromLine => return f.write_str("`--from-line` skips all commands"),
            Self::Finished { finished_at } => write!(f, "this import finished at {finished_at}")?,
            Self::EarlierRun => f.write_str("an earlier run has applied all commands")?,
            Self::KnownToCluster => {
                f.write_str("the cluster has applied the same commands within the last hour")?;
            }
        }
        write!(f, "; to apply the commands again, {NEW_LABEL_HINT}")
    }
}
