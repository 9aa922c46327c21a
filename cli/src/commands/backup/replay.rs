//! The parts that all commands share which replay an archive.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_backup::time::{self, Moment};
use quorate_backup::{Archive, Host, Origin, Stage};
use quorate_engine::Engine;
use quorate_node::THREAD_STACK_BYTES;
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
        let directory = temporary_directory()?;
        let (progress, shown) = (Progress::new(options), Cell::default());
        Ok(Self { driver: driver()?, engine: engine()?, directory, progress, shown })
    }
}

pub(super) fn temporary_directory() -> Result<TempDir> {
    let directory = tempfile::Builder::new().prefix("quorate-replay-").tempdir();
    directory
        .map_err(|error| CliError::host(format!("cannot create a temporary directory: {error}")))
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

pub(super) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

pub(super) fn parse_time(text: &str) -> Result<Moment, &'static str> {
    time::parse(text, now_us()).ok_or(
        "expected a time with a clear zone, such as 2026-12-26T09:10:00Z or 2026-12-26 10:10 +01, \
         or 2h for two hours ago",
    )
}

/// Names the damaged objects that a replay could do without.
pub(super) fn warn_of_damage(archive: &Archive<'_>) {
    for error in archive.take_passed_over() {
        tracing::warn!("{error}; the data comes from other objects");
    }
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
        let (time, index) = (time::show(time_us), index.to_string());
        Self { time, index, operation: position, caller, user, cause: cause.as_str(), command }
    }
}

impl OriginOutput {
    pub(super) const HEADER: &str =
        "TIME                         ENTRY         CALLER      COMMAND";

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

    const TIME_US: u64 = 1_705_680_000_000_000;

    #[test]
    fn times_of_other_tools_are_read() {
        for text in [
            "2024-01-19T16:00:00Z",
            "2024-01-19t16:00:00z",
            "2024-01-19T16:00Z",
            "20240119T160000Z",
            "2024-01-19T17:00:00+0100",
            "2024-01-19T17:00:00,000000000+01:00",
            "2024-01-19 17:00:00+01",
            "2024-01-19 21:30:00+05:30",
            "2024-01-19 17:00 +01",
            "2024-01-19 08:00:00 -0800",
            "2024-01-19 10:00:00 -0600 CST",
            "2024-01-19 16:00:00 UTC",
            "Fri 2024-01-19 17:00:00 CET",
            "Fri Jan 19 16:00:00 UTC 2024",
            "Fri Jan 19 20:00:00 +04 2024",
            "Fri Jan 19 04:00:00 PM UTC 2024",
            "Fri 19 Jan 2024 11:00:00 AM EST",
            "Fri 19 Jan 16:00:00 GMT 2024",
            "Fri Jan 19 17:00:00 2024 +0100",
            "Fri, 19 Jan 2024 17:00:00 +0100",
            "19/Jan/2024:16:00:00 +0000",
            "@1705680000",
        ] {
            assert_eq!(parse_time(text), Ok(TIME_US..=TIME_US), "{text}");
        }
        assert_eq!(parse_time("1000y"), Ok(0..=0));
        assert_eq!(time::parse("2 hours ago", 7_200_000_001), Some(1..=1));
    }

    #[test]
    fn time_needs_a_clear_zone() {
        for text in [
            "2024-01-19 16:00:00",
            "2024-01-19",
            "Jan 19 16:00:00",
            "Fri Jan 19 10:00:00 CST 2024",
            "2024-01-19 16:00:00 UTC+1",
            "16:00",
            "1705680000",
            "",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_time_includes_its_entry() {
        for time_us in [TIME_US, TIME_US + 123_000, TIME_US + 123_456] {
            assert_eq!(parse_time(&time::show(time_us)), Ok(time_us..=time_us));
            assert!(parse_time(&quorate_admin_api::rfc3339(time_us)).unwrap().contains(&time_us));
        }
    }
}
