//! Runs one call of a real cluster again, from a file of `quorate replay save`.
//!
//! The file has the input of the call, with its time, seed and caller, and the rows that the call has read. It has
//! no code, no other call, and none of the cluster's own records. [`replay()`] makes a test of it:
//!
//! ```no_run
//! # use quorate_guest::prelude::*;
//! # struct Shop;
//! # #[module]
//! # impl Shop {
//! #     #[query]
//! #     fn value(_: &ReadContext) -> Result<u64> { Ok(0) }
//! # }
//! quorate_sim::replay::<Shop>("tests/replay-59.json");
//! ```
//!
//! A row that the file lacks is unknown, and never absent: reading it ends the replay with [`ReplayError::Missing`].
//!
//! The file also fits later state versions of the module. Its rows go through the row upgrades, and through a migration
//! if it has all rows that the migration reads.

use std::path::Path;
use std::sync::Arc;

use quorate_core::module::{ModuleLimits, Trap};
use quorate_core::state::Fault;
use quorate_guest::Error;
use quorate_guest::native::ExportedModule;
use serde::{Deserialize, Serialize};

mod call;
mod conversion;
mod data;
#[cfg(feature = "wasm")]
mod description;
mod indexes;
mod key_writer;
mod outcome;
#[cfg(feature = "wasm")]
mod recording;
mod runner;
mod text;

pub use call::Call;
use call::Input;
use conversion::Conversion;
use data::{SavedData, SavedView};
pub(crate) use key_writer::KeyWriter;
pub use outcome::{CallResult, Outcome, Write};
#[cfg(feature = "wasm")]
pub use recording::{Deployment, LoggedCall, LoggedEntry, SaveOptions};
use runner::Runner;
pub use text::{StoredKey, Text};

/// The number of the file's format, which is the JSON of [`Replay`].
const FORMAT: u32 = 1;

/// A call of a cluster, with all that is needed to run it again.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Replay {
    quorate_replay: u32,
    /// Tells a reader that the file contains users' data.
    notice: String,
    module: SavedModule,
    call: Call,
    recorded: Outcome,
    /// The invariants that must hold after the call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    invariants: Vec<String>,
    data: SavedData,
    input: Input,
    #[serde(with = "SavedLimits")]
    limits: ModuleLimits,
}

/// The module for which the rows were saved: the cluster's, or a later version that was deployed on a copy of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct SavedModule {
    name: String,
    version: String,
    state_version: u32,
    sha256: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ModuleLimits", rename_all = "kebab-case", deny_unknown_fields)]
struct SavedLimits {
    module_bytes_max: u64,
    fuel_per_command: u64,
    memory_bytes_max: u64,
    write_bytes_max: u64,
    response_bytes_max: u64,
    effects_max: u64,
    effect_bytes_max: u64,
}

/// Reason why a call cannot be saved or replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The file cannot be read, or is not a saved call.
    #[error("{0}")]
    File(String),
    /// The module does not fit the call, or a node would not admit it.
    #[error("{0}")]
    Module(String),
    /// The module reads something that the file lacks, so its result is unknown.
    #[error(
        "the module reads {read}, which the file lacks\n  hint: save the call again, with `{save} --module FILE.wasm` \
         for the rows that this module reads, or with `--whole-state` for all rows"
    )]
    #[non_exhaustive]
    Missing {
        /// The row, range or session, in words.
        read: String,
        /// Log index of the call.
        entry: u64,
        /// The command that saves the call again, with the same invariants.
        save: String,
    },
    /// The call cannot be saved.
    #[error("{0}")]
    NotSaved(String),
    /// The state cannot be read, or the engine has failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl Replay {
    /// Reads a file of `quorate replay save`.
    ///
    /// # Errors
    /// [`ReplayError::File`] if that fails.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, ReplayError> {
        let path = path.as_ref();
        let failed = |error: &dyn std::fmt::Display| {
            ReplayError::File(format!("cannot read {}: {error}", path.display()))
        };
        let json = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        Self::from_json(&json).map_err(|error| failed(&error))
    }

    /// Reads the content of a file.
    ///
    /// # Errors
    /// [`ReplayError::File`] if it is not a saved call, or has a newer format.
    pub fn from_json(json: &str) -> Result<Self, ReplayError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Format {
            quorate_replay: u32,
        }

        // Editors on Windows add a byte order mark.
        let json = json.trim_start_matches('\u{feff}');
        let invalid = |error| {
            ReplayError::File(format!("it is not a file of `quorate replay save`: {error}"))
        };
        let Format { quorate_replay: format } = serde_json::from_str(json).map_err(invalid)?;
        if format != FORMAT {
            let text =
                format!("it has the format {format}, which needs a newer release of Quorate");
            return Err(ReplayError::File(text));
        }
        serde_json::from_str(json).map_err(invalid)
    }

    /// Returns the content of the file.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("all keys of the maps are strings") + "\n"
    }

    /// Returns the function, the arguments, the caller and the time.
    pub fn call(&self) -> &Call {
        &self.call
    }

    /// Returns the outcome that the call had in the cluster.
    pub fn recorded(&self) -> &Outcome {
        &self.recorded
    }

    /// Returns the number of rows in the file.
    pub fn rows(&self) -> usize {
        self.data.rows()
    }

    /// Runs the call once, with `M` as native code. Fuel, memory and stack are unlimited.
    ///
    /// # Errors
    /// [`ReplayError::Missing`] if `M` reads more than the file has. [`ReplayError::Module`] if it has a different name,
    /// or cannot convert the saved rows to its state version. A trap or an error of the call is an [`Outcome`].
    pub fn run<M: ExportedModule>(&self) -> Result<Outcome, ReplayError> {
        self.run_in(&Runner::native::<M>(&self.limits)?)
    }

    /// Runs the call once in the WebAssembly module `code`, with the limits of the cluster.
    ///
    /// # Errors
    /// As [`Replay::run`].
    #[cfg(feature = "wasm")]
    pub fn run_wasm(&self, code: &[u8]) -> Result<Outcome, ReplayError> {
        self.run_in(&Runner::wasm(code, &self.limits)?)
    }

    fn run_in(&self, runner: &Runner) -> Result<Outcome, ReplayError> {
        runner.check_name(&self.module.name)?;
        let view = Arc::new(SavedView::new(self.data_for(runner)?, runner.keys.clone()));
        let scene = runner::Scene {
            call: &self.call,
            input: &self.input,
            state: view.clone(),
            ended_sessions: self.data.ended_sessions(),
        };
        let outcome = runner.call(&scene).and_then(|ran| {
            let broken = runner.broken_invariants(&scene, &ran.writes, &self.invariants)?;
            Ok(Outcome::of(&ran, broken, &self.input, runner))
        });
        match view.missing() {
            Some(read) => Err(ReplayError::Missing {
                read,
                entry: self.call.entry,
                save: self.save_command(),
            }),
            None => outcome,
        }
    }

    /// Returns the saved data as `module` would find it after its deployment.
    fn data_for(&self, module: &Runner) -> Result<SavedData, ReplayError> {
        let version = self.module.state_version;
        let is_converted = version != module.manifest.state_version;
        let mut data = self.data.clone();
        if is_converted {
            self.convert(&mut data, module, |conversion| conversion.migrate(module, version, &[]))?;
        }
        if !data.is_whole_state {
            for range in indexes::outdated(&data, version, module)? {
                data.forget(&range);
            }
        } else if is_converted || !indexes::outdated(&data, version, module)?.is_empty() {
            self.convert(&mut data, module, |conversion| conversion.prepare(module))?;
        }
        Ok(data)
    }

    fn convert(
        &self,
        data: &mut SavedData,
        module: &Runner,
        work: impl FnOnce(&mut Conversion) -> Result<(), ReplayError>,
    ) -> Result<(), ReplayError> {
        let view = Arc::new(SavedView::new(data.clone(), module.keys.clone()));
        let mut conversion = Conversion::new(view.clone(), self.call.time_us);
        let converted = work(&mut conversion);
        let cause = match (view.missing(), converted) {
            (Some(read), _) => format!("the module's migration reads {read}, which the file lacks"),
            (None, Err(ReplayError::Module(cause))) => cause,
            (None, converted) => return converted.map(|()| data.write(conversion.changes())),
        };
        Err(ReplayError::Module(format!(
            "{cause}\n  hint: save the call again, with `{} --module FILE.wasm`, which deploys that module on a copy of \
             the data. To pass several migrations, repeat --module for each",
            self.save_command()
        )))
    }

    fn save_command(&self) -> String {
        let mut command =
            format!("quorate replay save {}:{}", self.call.entry, self.call.operation);
        if self.data.is_whole_state {
            command.push_str(" --whole-state");
        }
        for name in &self.invariants {
            command.extend([" --invariant ", name.as_str()]);
        }
        command
    }

    /// Returns the reason why a test with this outcome fails, if it does.
    ///
    /// A trap, a broken invariant and an error are failures. But a fix may refuse a command or a new session, if the
    /// call has trapped or has broken an invariant in the cluster.
    pub fn failure(&self, outcome: &Outcome) -> Option<String> {
        let has_failed = match &outcome.result {
            CallResult::Ok(_) => false,
            CallResult::Error { code, .. } => !self.may_be_refused_with(*code),
            CallResult::Trap { .. } => true,
        };
        let Call { function, entry, .. } = &self.call;
        if has_failed {
            return Some(format!("the {function} of entry {entry} fails: {}", outcome.result));
        }
        let broken = outcome.broken_invariants.first()?;
        Some(format!(
            "the invariant {} fails after the {function} of entry {entry}: {}",
            broken.name, broken.message
        ))
    }

    fn may_be_refused_with(&self, code: u32) -> bool {
        let was_bug = self.recorded.result.is_trap() || !self.recorded.broken_invariants.is_empty();
        // With these errors, the module has not understood the call or the rows, so the fix has not run.
        let is_misread = matches!(code, Error::MALFORMED_PAYLOAD | Error::MALFORMED_STATE);
        was_bug && !is_misread && self.input.can_be_refused()
    }

    /// Returns true if the call has trapped at a limit that native code does not have.
    fn needs_wasm(&self) -> bool {
        let limits = [Trap::OutOfFuel, Trap::StackOverflow, Trap::AllocFailed, Trap::Wasm];
        matches!(&self.recorded.result, CallResult::Trap { name, .. } if limits.iter().any(|trap| trap.slug() == name))
    }
}

/// Runs the call in a file of `quorate replay save` once, with `M` as native code, and returns its outcome.
///
/// # Panics
/// If [the call fails](Replay::failure), or at any [`ReplayError`]. Also if the call has run out of fuel, memory or
/// stack in the cluster, because native code would pass without a fix.
#[track_caller]
pub fn replay<M: ExportedModule>(path: impl AsRef<Path>) -> Outcome {
    expect_success(path.as_ref(), |replay| {
        if replay.needs_wasm() {
            return Err(ReplayError::Module(format!(
                "the call has ended with {}, but native code has no limits of fuel, memory or stack\n  hint: test it \
                 with `quorate_sim::replay_wasm`, and debug it with `Replay::run`",
                replay.recorded.result
            )));
        }
        replay.run::<M>()
    })
}

/// Like [`replay()`], but runs the WebAssembly module in the file `module`, with all limits of the cluster.
///
/// # Panics
/// If [the call fails](Replay::failure), or at any [`ReplayError`].
#[cfg(feature = "wasm")]
#[track_caller]
pub fn replay_wasm(path: impl AsRef<Path>, module: impl AsRef<Path>) -> Outcome {
    expect_success(path.as_ref(), |replay| {
        let code = crate::sim::read(module.as_ref());
        replay.run_wasm(&code.map_err(|error| ReplayError::File(error.to_string()))?)
    })
}

#[track_caller]
fn expect_success(
    path: &Path,
    run: impl FnOnce(&Replay) -> Result<Outcome, ReplayError>,
) -> Outcome {
    let ran = Replay::open(path).and_then(|replay| Ok((run(&replay)?, replay)));
    let (outcome, replay) = match ran {
        Ok(ran) => ran,
        Err(error) => panic!("{error}"),
    };
    if let Some(failure) = replay.failure(&outcome) {
        panic!("{failure}\n{}\n{outcome}", replay.call);
    }
    outcome
}
