//! Gives a replay what it needs from this machine: a thread that can run modules, an engine, temporary files and a
//! progress bar. A replay installs an archived snapshot, and applies the later log entries to it.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use quorate_backup::{Archive, Host, Stage};
use quorate_engine::{Diagnostic, DiagnosticOrigin, DiagnosticSink, Engine};
use quorate_node::THREAD_STACK_BYTES;
use quorate_operator::Progress as _;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::file_disk::FileDisk;
use tempfile::TempDir;

use crate::error::{CliError, Result};
use crate::local_node::runtime::driver;
use crate::module_file::admission::{engine, reusing_engine};
use crate::online::online;
use crate::options::GlobalArgs;
use crate::terminal::progress::ProgressBar;
use crate::terminal::signals::Signals;

/// Runs a command on a thread whose stack is large enough for modules. A signal cancels the command, which deletes its
/// temporary files.
pub(crate) fn on_module_thread<F: Future<Output = Result>>(
    command: impl FnOnce() -> F + Send,
    options: &GlobalArgs,
) -> Result {
    let until_signal = async || {
        let mut signals = Signals::new()?;
        tokio::select! {
            result = command() => result,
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

/// Keeps the replayed data in a temporary directory, and shows progress on the terminal.
pub(crate) struct ThisHost {
    driver: Driver,
    engine: Engine,
    directory: TempDir,
    pub(crate) progress: ProgressBar,
    /// The progress bar restarts when this changes.
    shown_stage: Cell<Option<ShownStage>>,
}

/// The stage of the replay that the progress bar shows, and the length of the bar.
#[derive(Clone, Copy, PartialEq)]
struct ShownStage {
    stage: Stage,
    steps: u64,
}

impl ThisHost {
    pub(crate) fn new(options: &GlobalArgs) -> Result<Self> {
        Self::with_engine(engine()?.with_diagnostics(Arc::new(NoDiagnostics)), options)
    }

    /// Like [`Self::new`], but logs the lines and traps of modules, for a replay that tries a new module.
    pub(super) fn with_module_log(options: &GlobalArgs) -> Result<Self> {
        Self::with_engine(engine()?, options)
    }

    /// Returns a host for a developer's commands, which reuses machine code, and passes all diagnostics to `sink`.
    pub(crate) fn reporting_to(
        sink: Arc<dyn DiagnosticSink>,
        options: &GlobalArgs,
    ) -> Result<Self> {
        Self::with_engine(reusing_engine()?.with_diagnostics(sink), options)
    }

    fn with_engine(engine: Engine, options: &GlobalArgs) -> Result<Self> {
        Ok(Self {
            directory: temporary_directory()?,
            driver: driver()?,
            engine,
            progress: ProgressBar::new(options),
            shown_stage: Cell::default(),
        })
    }
}

/// Drops the log lines and traps of replayed calls. In the log of this process, they would seem to happen now.
#[derive(Debug)]
pub(crate) struct NoDiagnostics;

impl DiagnosticSink for NoDiagnostics {
    fn report(&self, _origin: DiagnosticOrigin, _diagnostic: Diagnostic) {}
}

pub(crate) fn temporary_directory() -> Result<TempDir> {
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
        // The subdirectory is deleted together with `self.directory`.
        let subdirectory = TempDir::new_in(&self.directory)?.keep();
        Ok(Arc::new(FileDisk::open(subdirectory)?))
    }

    fn show_progress(&self, stage: Stage, done: u64, all: u64) {
        let current = Some(ShownStage { stage, steps: all });
        if self.shown_stage.get() != current {
            self.shown_stage.set(current);
            let description = match stage {
                Stage::ReadingSnapshot => "reading the snapshot",
                Stage::InstallingSnapshot => "installing the snapshot",
                Stage::ApplyingEntries => "replaying the log",
                Stage::WritingSnapshot => "writing the snapshot",
            };
            self.progress.begin(all, description);
        }
        self.progress.set_position(done);
    }
}

/// Warns of each damaged object that a replay has worked around.
pub(crate) fn warn_of_damage(archive: &Archive<'_>) {
    for error in archive.take_passed_over() {
        tracing::warn!("{error}; the data comes from other objects");
    }
}
