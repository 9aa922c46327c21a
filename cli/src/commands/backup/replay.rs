//! The parts that all commands share which replay an archive.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use chrono::DateTime;
use humantime_serde::re::humantime::parse_duration;
use quorate_backup::{Host, Origin, Stage};
use quorate_engine::Engine;
use quorate_node::{THREAD_STACK_BYTES, rfc3339};
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::file_disk::FileDisk;
use serde::Serialize;
use tempfile::TempDir;

use crate::client::online;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::runtime::driver;
use crate::module_file::admission::engine;
use crate::options::GlobalArgs;
use crate::terminal::progress::Progress;
use crate::terminal::signals::Signals;

/// Runs a command on a thread that has the stack for modules. A signal cancels the command, which deletes its
/// temporary files.
pub(super) fn on_module_thread<F: Future<Output = Result>>(
    command: impl FnOnce() -> F + Send,
    options: &GlobalArgs,
) -> Result {
    let until_signal = async || {
        let mut signals = Signals::new()?;
        tokio::select! {
            result = Box::pin(command()) => result,
            exit = signals.next() => Ok(exit),
        }
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(THREAD_STACK_BYTES);
        let thread = thread.spawn_scoped(scope, || online(until_signal(), options));
        let thread = thread.map_err(|error| CliError::host(format!("cannot start: {error}")))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// This machine: states are in a temporary directory, and progress is on the terminal.
pub(super) struct ThisHost {
    driver: Driver,
    engine: Engine,
    directory: TempDir,
    pub(super) progress: Progress,
    /// The stage that the progress bar shows, and its number of steps.
    shown: Cell<Option<(Stage, u64)>>,
}

impl ThisHost {
    pub(super) fn new(options: &GlobalArgs) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("quorate-replay-").tempdir();
        let directory = directory.map_err(|error| {
            CliError::host(format!("cannot create a temporary directory: {error}"))
        })?;
        let (progress, shown) = (Progress::new(options), Cell::default());
        Ok(Self { driver: driver()?, engine: engine()?, directory, progress, shown })
    }
}

impl Drop for ThisHost {
    fn drop(&mut self) {
        self.progress.end();
    }
}

impl Host for ThisHost {
    fn driver(&self) -> &Driver {
        &self.driver
    }

    fn engine(&self) -> &Engine {
        &self.engine
    }

    fn new_disk(&self) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(FileDisk::open(TempDir::new_in(&self.directory)?.keep())?))
    }

    fn show_progress(&self, stage: Stage, done: u64, all: u64) {
        if self.shown.replace(Some((stage, all))) != Some((stage, all)) {
            let task = match stage {
                Stage::ReadingSnapshot => "reading the snapshot",
                Stage::InstallingSnapshot => "installing the snapshot",
                Stage::ApplyingEntries => "replaying the log",
                Stage::WritingSnapshot => "writing the snapshot",
            };
            self.progress.begin(all, task);
        }
        self.progress.set_position(done);
    }
}

/// Parses a moment, or a time ago. Returns microseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> Result<u64, &'static str> {
    if let Ok(ago) = parse_duration(text) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        return Ok(now.saturating_sub(ago).as_micros() as u64);
    }
    let moment = DateTime::parse_from_rfc3339(text).map_err(
        |_| "expected a time with its zone, such as 2026-12-26T09:10:00Z, or 2h for two hours ago",
    )?;
    Ok(moment.timestamp_micros().try_into().unwrap_or(0))
}

/// Describes the entries that a command has replayed.
pub(super) fn describe(searched: &[RangeInclusive<u64>]) -> String {
    let describe = |range: &RangeInclusive<u64>| format!("{}..{}", range.start(), range.end());
    match searched.iter().filter(|it| !it.is_empty()).map(describe).collect::<Vec<_>>() {
        ranges if ranges.is_empty() => "an archive without entries after --since".to_owned(),
        ranges => format!("entries {}", ranges.join(", ")),
    }
}

/// Fails if a gap in the archive may hide results.
pub(super) fn check_no_gap(searched: &[RangeInclusive<u64>]) -> Result {
    if searched.len() < 2 {
        return Ok(Exit::OK);
    }
    let text = "the result is incomplete, because the archive has a gap in this time";
    Err(CliError::new(Exit::REFUSED, Slug::ArchiveIncomplete, text)
        .hint("`quorate backup list` shows the gaps; a later --since leaves them out"))
}

/// The JSON of an [`Origin`].
#[derive(Debug, Serialize)]
pub(super) struct OriginOutput {
    pub(super) time: String,
    pub(super) index: String,
    pub(super) operation: u32,
    pub(super) caller: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    pub(super) cause: &'static str,
    pub(super) command: String,
}

impl From<Origin> for OriginOutput {
    fn from(Origin { time_us, index, position, caller, user, cause, command }: Origin) -> Self {
        let (time, index) = (rfc3339(time_us), index.to_string());
        Self { time, index, operation: position, caller, user, cause: cause.as_str(), command }
    }
}

impl OriginOutput {
    pub(super) const HEADER: &str = "TIME                      ENTRY         CALLER      COMMAND";

    /// Rows are printed as they are found, so the columns have fixed widths.
    pub(super) fn row(&self) -> String {
        let Self { time, index, operation, caller, user, command, .. } = self;
        let user = user.as_ref().map(|id| format!("user:{}", cell(id)));
        let caller = caller.as_deref().or(user.as_deref()).unwrap_or("-");
        let entry = format!("{index}:{operation}");
        format!("{time}  {entry:12}  {caller:10}  {}", cell(command))
    }
}

/// Returns the start of a user's text, on one line.
pub(super) fn cell(text: &str) -> String {
    const CHARS_MAX: usize = 200;
    let dots = if text.chars().nth(CHARS_MAX).is_some() { "…" } else { "" };
    crate::terminal::escape::one_line(&format!("{text:.CHARS_MAX$}{dots}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_a_zone() {
        assert_eq!(parse_time("2024-01-19T16:00:00.123Z"), Ok(1_705_680_000_123_000));
        assert_eq!(parse_time("2024-01-19 17:00:00+01:00"), Ok(1_705_680_000_000_000));
        assert_eq!(parse_time("1000y"), Ok(0));
        for text in ["2024-01-19 16:00:00", "16:00", "17", ""] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
