//! Runs cargo for a module, and reads its messages.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cargo_metadata::Message;
use cargo_metadata::diagnostic::DiagnosticLevel;
use rustix::process::{Pid, Signal, kill_process_group};

use super::ModuleCrate;

/// The trait that payload types need for the schema. Only rustc's message says which trait an error is about.
const SCHEMA_TRAIT: &str = "JsonSchema";

pub(super) enum CargoOutcome {
    Compiled(PathBuf),
    /// Cargo has failed, but a build without the feature `schema` may succeed.
    MayLackSchema,
    Failed,
}

/// The messages of the compiler that a run prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown {
    All,
    /// An earlier run has shown the warnings.
    Errors,
    /// The run is a trial, and a later run shows the messages.
    Nothing,
}

pub(super) struct CargoRun<'a> {
    pub(super) module: &'a ModuleCrate,
    pub(super) shown: Shown,
    /// Without a switch, cargo shares the process group of this program, so that Ctrl-C reaches it.
    pub(super) stop: Option<&'a StopSwitch>,
}

impl CargoRun<'_> {
    /// Blocks until cargo has ended. `cargo` must print its messages as JSON.
    pub(super) fn run(&self, mut cargo: Command) -> io::Result<CargoOutcome> {
        let mut child = match self.stop {
            Some(stop) => stop.spawn(&mut cargo)?,
            None => cargo.spawn()?,
        };
        let outcome = self.read_messages(&mut child);
        if let Some(stop) = self.stop {
            // The id of the group may be reused once the process was waited for.
            stop.state().group = None;
        }
        let status = child.wait()?;
        Ok(match outcome? {
            CargoOutcome::Compiled(_) if !status.success() => CargoOutcome::Failed,
            outcome => outcome,
        })
    }

    fn read_messages(&self, child: &mut Child) -> io::Result<CargoOutcome> {
        let mut outcome = CargoOutcome::MayLackSchema;
        for line in BufReader::new(child.stdout.take().expect("the output is piped")).lines() {
            let Ok(message) = serde_json::from_str::<Message>(&line?) else { continue };
            self.module.inputs().note(&message);
            match message {
                Message::CompilerMessage(message) => {
                    let text = message.message.rendered.unwrap_or_default();
                    let is_error = message.message.level == DiagnosticLevel::Error;
                    if is_error && !text.contains(SCHEMA_TRAIT) {
                        outcome = CargoOutcome::Failed;
                    }
                    if self.shown == Shown::All || (self.shown == Shown::Errors && is_error) {
                        let _ = io::stderr().write_all(text.as_bytes());
                    }
                }
                Message::CompilerArtifact(artifact)
                    if artifact.package_id == self.module.package.id =>
                {
                    let mut files = artifact.filenames.into_iter();
                    if let Some(file) = files.find(|file| file.extension() == Some("wasm")) {
                        outcome = CargoOutcome::Compiled(file.into());
                    }
                }
                _ => {}
            }
        }
        Ok(outcome)
    }
}

/// Stops a build from another thread. Clones control the same build.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopSwitch(Arc<Mutex<StopState>>);

#[derive(Debug, Default)]
struct StopState {
    is_stopped: bool,
    /// The process group of the running cargo.
    group: Option<Pid>,
}

impl StopSwitch {
    /// Ends cargo and its children, and keeps the build from starting cargo again.
    pub(crate) fn stop(&self) {
        let mut state = self.state();
        state.is_stopped = true;
        if let Some(group) = state.group.take() {
            let _ = kill_process_group(group, Signal::TERM);
        }
    }

    fn spawn(&self, cargo: &mut Command) -> io::Result<Child> {
        let mut state = self.state();
        if state.is_stopped {
            return Err(io::Error::other("the build was stopped"));
        }
        let child = cargo.process_group(0).spawn()?;
        state.group = Some(Pid::from_child(&child));
        Ok(child)
    }

    fn state(&self) -> MutexGuard<'_, StopState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
