//! The output that `quorate backup history` and `quorate backup compare` share. Both search the archived log, print a
//! row for each operation that they find, and then say which entries they have searched.

use std::ops::RangeInclusive;

use quorate_backup::{Origin, time};
use quorate_operator::escape::one_line;
use serde::Serialize;

use crate::error::{CliError, Exit, Result, Slug};

/// Longer values are cut in text output.
const CELL_CHARS_MAX: usize = 200;

/// The operation of the log that has caused a change or an answer.
#[derive(Debug, Serialize)]
pub(crate) struct OriginOutput {
    time: String,
    index: String,
    /// The position of the operation in its log entry.
    operation: u32,
    /// The name of an authenticated client.
    caller: Option<String>,
    /// The id of the signed-in user who sent the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// The kind of operation, such as `command` or `timer`.
    cause: &'static str,
    /// The payload of a command, or a short description of any other operation.
    command: String,
}

impl From<Origin> for OriginOutput {
    fn from(origin: Origin) -> Self {
        Self {
            time: time::show(origin.time_us),
            index: origin.index.to_string(),
            operation: origin.position,
            caller: origin.caller,
            user: origin.user,
            cause: origin.cause.as_str(),
            command: origin.command,
        }
    }
}

impl OriginOutput {
    pub(crate) const HEADER: &str =
        "TIME                         ENTRY         CALLER      COMMAND";

    /// Rows are printed as they are found, so the columns have fixed widths.
    pub(crate) fn row(&self) -> String {
        let caller = match (&self.caller, &self.user) {
            (Some(caller), _) => caller.clone(),
            (None, Some(user)) => format!("user:{}", cell(user)),
            (None, None) => "-".to_owned(),
        };
        let entry = format!("{}:{}", self.index, self.operation);
        format!("{}  {entry:12}  {caller:10}  {}", self.time, cell(&self.command))
    }
}

/// Returns the start of a string that a user has supplied, on one line.
pub(crate) fn cell(text: &str) -> String {
    let is_cut = text.chars().nth(CELL_CHARS_MAX).is_some();
    let ellipsis = if is_cut { "…" } else { "" };
    one_line(&format!("{text:.CELL_CHARS_MAX$}{ellipsis}"))
}

/// Names the ranges of log indexes that were searched, such as `entries 1..40, 52..90`.
pub(crate) fn describe_searched(searched: &[RangeInclusive<u64>]) -> String {
    let ranges: Vec<String> = searched
        .iter()
        .filter(|range| !range.is_empty())
        .map(|range| format!("{}..{}", range.start(), range.end()))
        .collect();
    if ranges.is_empty() {
        return "an archive without entries after --since".to_owned();
    }
    format!("entries {}", ranges.join(", "))
}

/// Fails if more than one range was searched, because the gap between them may hide results.
pub(super) fn check_no_gap(searched: &[RangeInclusive<u64>]) -> Result {
    if searched.len() < 2 {
        return Ok(Exit::OK);
    }
    let text = "the result is incomplete, because the archive has a gap in this time";
    Err(CliError::refused(Slug::ArchiveIncomplete, text)
        .hint("`quorate backup list` shows the gaps; a later --since leaves them out"))
}
