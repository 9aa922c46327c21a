//! Settings of a simulation, and the ways to start one: with native code, with WebAssembly, or from a snapshot.
//!
//! A *native* module is Rust code that is compiled into the test itself. Each start creates a [`SimMachine`], the
//! simulated node, and a [`Library`], in which that machine finds modules by their hash. The machine runs each
//! operation twice and compares the runs, to find behaviour that is not deterministic.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use quorate_core::limits::Limits;
#[cfg(feature = "wasm")]
use quorate_core::module::ModuleHash;
use quorate_core::snapshot::{SeekableSource, SnapshotDecodeError};
#[cfg(feature = "wasm")]
use quorate_guest::Module;
use quorate_guest::Timestamp;
use quorate_guest::native::ExportedModule;

use crate::divergence::Compare;
use crate::failure::{Problem, StartError};
use crate::library::Library;
#[cfg(feature = "wasm")]
use crate::library::{Replacement, replacement};
use crate::machine::snapshots::{self, Restored};
use crate::machine::{Checks, MachineConfig, START_US, SimMachine};
use crate::sim::Sim;
#[cfg(feature = "wasm")]
use crate::sim::Untyped;

/// Settings of a simulation. The defaults are those of a new cluster.
///
/// ```
/// use quorate_guest::prelude::*;
/// use quorate_sim::Sim;
///
/// struct Echo;
///
/// #[module]
/// impl Echo {
///     #[command]
///     fn echo(_: &mut Context<Self>, text: String) -> Result<String> {
///         Ok(text)
///     }
/// }
///
/// let mut sim = Sim::builder()
///     .limits(|limits| limits.module.response_bytes_max = 10)
///     .native::<Echo>()?;
/// assert_eq!(sim.echo("short")?, "short");
/// let failed = sim.echo("much too long").unwrap_err();
/// assert_eq!(failed.trap().map(|trap| trap.slug()), Some("response-limit"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Builder {
    limits: Limits,
    argument: Vec<u8>,
    seed: u64,
    start: Timestamp,
    checks: Checks,
    checks_invariants: bool,
    #[cfg(feature = "wasm")]
    second_run: SecondRun,
    #[cfg(feature = "wasm")]
    engine: Option<Arc<quorate_engine::Engine>>,
    /// For each call of [`Builder::stand_in`], the hash of the name, and the code that runs in its place.
    #[cfg(feature = "wasm")]
    stand_ins: Vec<(ModuleHash, Replacement)>,
}

/// The module and engine for the second run of each operation.
#[cfg(feature = "wasm")]
#[derive(Clone, Default)]
enum SecondRun {
    /// The same module and engine.
    #[default]
    Same,
    /// Another build of the module.
    OtherBuild(Vec<u8>),
    /// The engines for the first and the second run.
    TwoEngines(Arc<quorate_engine::Engine>, Arc<quorate_engine::Engine>),
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("limits", &self.limits)
            .field("seed", &self.seed)
            .field("start", &self.start)
            .field("checks", &self.checks)
            .finish_non_exhaustive()
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            argument: Vec::new(),
            seed: 0,
            start: Timestamp::from_micros(START_US),
            checks: Checks::default(),
            checks_invariants: true,
            #[cfg(feature = "wasm")]
            second_run: SecondRun::Same,
            #[cfg(feature = "wasm")]
            engine: None,
            #[cfg(feature = "wasm")]
            stand_ins: Vec::new(),
        }
    }
}

impl Builder {
    /// Changes the limits of the cluster.
    #[must_use]
    pub fn limits(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(&mut self.limits);
        self
    }

    /// Sets the argument of `Module::init`, which is empty by default.
    #[must_use]
    pub fn argument(mut self, argument: impl Into<Vec<u8>>) -> Self {
        self.argument = argument.into();
        self
    }

    /// Sets the seed for the module's random numbers. Simulations with the same seed behave
    /// identically.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the replicated time at the start, by default 2025-01-01.
    #[must_use]
    pub fn start(mut self, start: Timestamp) -> Self {
        self.start = start;
        self
    }

    /// Chooses the additional checks. By default, all are on.
    #[must_use]
    pub fn checks(mut self, checks: Checks) -> Self {
        self.checks = checks;
        self
    }

    /// Chooses whether the module's invariants and rules run after each step, as they do by default.
    ///
    /// An invariant may read all data, so turn them off in a test with many rows. At its end, call
    /// [`SimMachine::broken_invariants`].
    #[must_use]
    pub fn invariants(mut self, after_each_step: bool) -> Self {
        self.checks_invariants = after_each_step;
        self
    }

    /// Runs modules in this engine, instead of the one that all simulations of the process share.
    #[cfg(feature = "wasm")]
    #[must_use]
    pub fn engine(mut self, engine: Arc<quorate_engine::Engine>) -> Self {
        self.engine = Some(engine);
        self
    }

    /// Lets the bytes `name` stand for the module `code`. A simulation then stores and hashes only `name`, which
    /// makes thousands of deployments of a large module affordable.
    #[cfg(feature = "wasm")]
    #[doc(hidden)]
    #[must_use]
    pub fn stand_in(mut self, name: &[u8], code: &[u8]) -> Self {
        self.stand_ins.push((quorate_core::stored_modules::hash_of(name), replacement(code)));
        self
    }

    /// Uses another build of the module for the second run of each operation. Both builds must have
    /// equal results, but may use different fuel.
    #[cfg(feature = "wasm")]
    #[must_use]
    pub fn beside(mut self, code: impl Into<Vec<u8>>) -> Self {
        self.second_run = SecondRun::OtherBuild(code.into());
        self
    }

    /// Uses one engine for the first run of each operation, and the other one for the second run.
    /// Both must have equal results and use equal fuel.
    #[cfg(feature = "wasm")]
    #[must_use]
    pub fn on_engines(
        mut self,
        first: Arc<quorate_engine::Engine>,
        second: Arc<quorate_engine::Engine>,
    ) -> Self {
        self.second_run = SecondRun::TwoEngines(first, second);
        self
    }

    /// Starts a simulation of `M` as native code. `M` must be exported with `export_module!`.
    ///
    /// # Errors
    /// [`StartError::NotActivated`] if `Module::init` fails.
    pub fn native<M: ExportedModule>(self) -> Result<Sim<M>, StartError> {
        let library = Arc::new(Library::native());
        let code = native_code::<M>();
        register::<M>(&library, &code)?;
        let mut machine = self.machine_with_one_library(library);
        machine.install(&code, &self.argument)?;
        Ok(Sim::of(machine, self.checks))
    }

    /// Starts a simulation of the WebAssembly module in a file. `M` defines the types of its
    /// payloads.
    ///
    /// # Errors
    /// [`StartError::Read`] if the file cannot be read, [`StartError::NotActivated`] if a node
    /// would refuse the module.
    #[cfg(feature = "wasm")]
    pub fn wasm<M: Module>(self, path: impl AsRef<Path>) -> Result<Sim<M>, StartError> {
        let code = crate::sim::read(path.as_ref())?;
        self.start_wasm(&code)
    }

    /// Starts a simulation of the WebAssembly module `code`. Its payloads are bytes.
    ///
    /// # Errors
    /// [`StartError::NotActivated`] if a node would refuse the module.
    #[cfg(feature = "wasm")]
    pub fn code(self, code: &[u8]) -> Result<Sim<Untyped>, StartError> {
        self.start_wasm(code)
    }

    /// Starts a simulation with the data, the active module and the limits of a real cluster.
    ///
    /// `path` is a snapshot file of `quorate snapshot save`. `M` defines the types of the module's
    /// payloads.
    ///
    /// # Errors
    /// [`StartError::Read`] if the file cannot be read, [`StartError::Snapshot`] if it is not a
    /// valid snapshot.
    #[cfg(feature = "wasm")]
    pub fn from_snapshot<M>(self, path: impl AsRef<Path>) -> Result<Sim<M>, StartError> {
        let library = Arc::new(Library::with_engine(self.chosen_engine()?));
        let mut machine = self.machine_with_one_library(library);
        machine.restore(read_snapshot(path.as_ref())?)?;
        machine.load_active()?;
        machine.tolerate_broken_invariants()?;
        machine.end_restored_split()?;
        Ok(Sim::of(machine, self.checks))
    }

    /// Starts a simulation with the data and the limits of a real cluster, but with `M` as native
    /// code in place of the active module.
    ///
    /// # Errors
    /// As [`Builder::from_snapshot`]. Also [`StartError::Snapshot`] if `M` differs from the active
    /// module in its name or state version.
    pub fn native_from_snapshot<M: ExportedModule>(
        self,
        path: impl AsRef<Path>,
    ) -> Result<Sim<M>, StartError> {
        let library = Arc::new(Library::native());
        let mut machine = self.machine_with_one_library(library);
        machine.restore(read_snapshot(path.as_ref())?)?;
        machine.replace_active_module::<M>()?;
        machine.tolerate_broken_invariants()?;
        machine.end_restored_split()?;
        Ok(Sim::of(machine, self.checks))
    }

    #[cfg(feature = "wasm")]
    fn start_wasm<M>(self, code: &[u8]) -> Result<Sim<M>, StartError> {
        let mut machine = self.wasm_machine(code)?;
        machine.install(code, &self.argument)?;
        Ok(Sim::of(machine, self.checks))
    }

    #[cfg(feature = "wasm")]
    fn chosen_engine(&self) -> Result<Arc<quorate_engine::Engine>, StartError> {
        match &self.engine {
            Some(engine) => Ok(Arc::clone(engine)),
            None => Ok(crate::wasm::shared_engine()?),
        }
    }

    /// Returns an empty machine whose second run is as [`SecondRun`] says. `code` is the module that the caller will
    /// install. With `OtherBuild`, the second run finds the other build under the hash of `code`.
    #[cfg(feature = "wasm")]
    fn wasm_machine(&self, code: &[u8]) -> Result<SimMachine, StartError> {
        let new_library = |engine: &Arc<quorate_engine::Engine>| {
            let library = Library::with_engine(Arc::clone(engine));
            for (hash, real_code) in &self.stand_ins {
                library.replace(*hash, real_code.clone());
            }
            Arc::new(library)
        };
        Ok(match &self.second_run {
            SecondRun::Same => self.machine_with_one_library(new_library(&self.chosen_engine()?)),
            SecondRun::OtherBuild(other) => {
                let engine = self.chosen_engine()?;
                let second_library = new_library(&engine);
                second_library
                    .replace(quorate_core::stored_modules::hash_of(code), replacement(other));
                self.machine(new_library(&engine), second_library, Compare::Effects)
            }
            SecondRun::TwoEngines(first, second) => {
                self.machine(new_library(first), new_library(second), Compare::EffectsAndFuel)
            }
        })
    }

    /// Returns an empty machine that uses the same modules for both runs of each operation.
    fn machine_with_one_library(&self, library: Arc<Library>) -> SimMachine {
        self.machine(Arc::clone(&library), library, Compare::Effects)
    }

    /// Returns an empty machine, with a [`Library`] for each of the two runs.
    fn machine(
        &self,
        library: Arc<Library>,
        second_library: Arc<Library>,
        compare: Compare,
    ) -> SimMachine {
        let mut machine = SimMachine::new(MachineConfig {
            library,
            second_library,
            compare,
            checks: self.checks,
            limits: self.limits.clone(),
            seed: self.seed,
            start_us: self.start.as_micros(),
        });
        machine.set_checks_invariants(self.checks_invariants);
        machine
    }
}

pub(crate) fn read_snapshot(path: &Path) -> Result<Restored, StartError> {
    let failed = |error| StartError::Read { path: path.display().to_string(), error };
    let file = File::open(path).map_err(failed)?;
    snapshots::restore(SeekableSource(file)).map_err(|error| match error {
        SnapshotDecodeError::Io(error) => failed(error),
        other => StartError::Snapshot(other.to_string()),
    })
}

/// Returns bytes that stand for the code of a native module, so that it has a hash of its own.
pub(crate) fn native_code<M: ExportedModule>() -> Vec<u8> {
    let name = std::any::type_name::<M>();
    [b"native ", name.as_bytes(), b" ", M::MANIFEST].concat()
}

/// Makes `library` run the native module `M` for `code`, the result of [`native_code`].
pub(crate) fn register<M: ExportedModule>(
    library: &Library,
    code: &[u8],
) -> Result<(), StartError> {
    library
        .insert::<M>(quorate_core::stored_modules::hash_of(code))
        .map_err(|text| StartError::Problem(Problem::Inconsistent(text)))
}
