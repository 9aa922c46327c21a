//! Checks a module on this machine, as a node does before it activates the module: admission,
//! compilation, and `quorate_init` with empty data. The limits are those of a new cluster, but see
//! [`limits_for`].
//!
//! *Admission* is the static check of a module's imports, exports and sizes. Each of its rules has a code, such as
//! `module-import`. The simulator (`Sim`) does the compilation, and runs `quorate_init`.
//!
//! The file also turns failed checks into errors with hints, and prints the report on an admitted module.

use std::fmt::Display;
use std::path::Path;

use quorate_core::module::{Manifest, ModuleHash, ModuleLimits, ModuleRejection};
use quorate_core::records::NotActivated;
use quorate_core::stored_modules::hash_of;
use quorate_engine::{Config, Engine, MEMORY_BYTES_CEILING, memory_bytes_max};
use quorate_sim::{Builder, Checks, Sim, StartError};
use serde::Serialize;

use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

/// The highest value of the limit `module-max`.
const MODULE_BYTES_CEILING: u64 = 32 << 20;

/// Turns off the extra checks of the simulator, such as running each operation twice.
pub(crate) const AS_ON_A_NODE: Checks = Checks { twice: false, snapshots: false, codec: false };

/// A module that a node would activate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdmittedModule {
    pub(crate) manifest: Manifest,
    pub(crate) bytes: usize,
    pub(crate) hash: ModuleHash,
    /// Fuel (the count of instructions) that `quorate_init` used.
    pub(crate) init_fuel: u64,
    /// Number of keys that `quorate_init` wrote.
    pub(crate) init_keys: usize,
}

/// Returns an engine that compiles in this process.
pub(crate) fn engine() -> Result<Engine> {
    Engine::new(Config::default()).map_err(|fault| CliError::host(fault.message))
}

/// Returns an engine for development, which shares machine code with the user's other processes.
pub(crate) fn reusing_engine() -> Result<Engine> {
    Ok(engine()?.with_shared_code())
}

/// Returns the settings of a simulation that admits `code`, if a cluster can.
pub(crate) fn simulator_for(code: &[u8]) -> Builder {
    Sim::builder().limits(|limits| limits.module = limits_for(code))
}

/// Returns the limits of a new cluster, raised to the size and the memory of the module if a cluster can allow these.
pub(crate) fn limits_for(code: &[u8]) -> ModuleLimits {
    let mut limits = ModuleLimits::default();
    limits.module_bytes_max =
        (code.len() as u64).clamp(limits.module_bytes_max, MODULE_BYTES_CEILING);
    if let Some(bytes) = memory_bytes_max(code) {
        limits.memory_bytes_max = bytes.clamp(limits.memory_bytes_max, MEMORY_BYTES_CEILING);
    }
    limits
}

/// Names each setting that a new cluster must raise before it accepts the module.
pub(crate) fn warn_of_raised_limits(code: &[u8]) {
    let needed = limits_for(code);
    let default = ModuleLimits::default();
    for (limit, needed, default) in [
        ("module-max", needed.module_bytes_max, default.module_bytes_max),
        ("memory-max", needed.memory_bytes_max, default.memory_bytes_max),
    ] {
        if needed > default {
            eprintln!(
                "warning: the module exceeds the limit `{limit}` of a new cluster\n  \
                 hint: before you deploy it, run `quorate limits set {limit}={}MiB`",
                needed.div_ceil(1 << 20)
            );
        }
    }
}

/// Checks only the rules of admission, which needs no compilation.
pub(crate) fn check_rules(
    engine: &Engine,
    file: &Path,
    code: &[u8],
    limits: &ModuleLimits,
) -> Result<()> {
    match engine.check(code, limits) {
        Ok(_) => Ok(()),
        Err(why) => Err(file_rejected(file, &why)),
    }
}

pub(crate) fn file_rejected(file: &Path, why: &ModuleRejection) -> CliError {
    rejected(why.code, format!("{}: {}", file.display(), why.detail))
}

/// Runs all three checks of the module `code`: the rules, compilation and `quorate_init`. `file` names it in errors.
pub(crate) fn admit(file: &Path, code: &[u8]) -> Result<AdmittedModule> {
    let started = simulator_for(code).checks(AS_ON_A_NODE).invariants(false).code(code);
    let sim = started.map_err(|error| init_error(file, error))?;
    let machine = sim.into_machine();
    Ok(AdmittedModule {
        manifest: machine.manifest().map_err(|problem| CliError::host(problem.to_string()))?,
        bytes: code.len(),
        hash: hash_of(code),
        init_fuel: machine.fuel().total,
        init_keys: machine.data().len(),
    })
}

/// Like [`start_error`], with a hint for debugging if the module's `init` has failed.
fn init_error(file: &Path, error: StartError) -> CliError {
    match error {
        StartError::NotActivated { why, text, .. } if matches!(*why, NotActivated::Failed(_)) => {
            let text = format!("{}: {text}", file.display());
            CliError::new(ErrorKind::ModuleRejected, Slug::ModuleInitFailed, text).hint(
                "a cluster runs the module's `init` once, with empty data; to debug it in Rust, use\n\
                 `Sim::native` of quorate-sim",
            )
        }
        error => start_error(file, error),
    }
}

/// Converts the error of a simulator that could not start with the module in `file`.
pub(crate) fn start_error(file: &Path, error: StartError) -> CliError {
    match error {
        StartError::NotActivated { slug, text, why } => {
            if let NotActivated::Rejected(why) = *why {
                return file_rejected(file, &why);
            }
            let file = file.display();
            let slug = Slug::of(slug).unwrap_or(Slug::ModuleRejected);
            CliError::new(ErrorKind::ModuleRejected, slug, format!("{file}: {text}"))
        }
        StartError::Read { .. } | StartError::Snapshot(_) => CliError::input(error.to_string()),
        error => CliError::refused(Slug::ScriptFailed, error.to_string()),
    }
}

/// Returns the error for a module that breaks the admission rule `code`.
pub(crate) fn rejected(code: &str, text: impl Display) -> CliError {
    let text = format!("{text} ({code})");
    CliError::new(ErrorKind::ModuleRejected, Slug::ModuleRejected, text).hint(hint(code))
}

/// Returns advice for a module that breaks the admission rule `code`.
pub(crate) fn hint(code: &str) -> &'static str {
    match code {
        "module-import" => {
            "a module can import only functions of Quorate, which has no clock and no\n\
             files; build it for wasm32-unknown-unknown, without WASI; `quorate module build` names a\n\
             dependency that needs another import, or removes that code if it never runs"
        }
        "module-limit" => {
            "split up a large function, or turn off features of dependencies that you do not need;\n\
             \"Module ABI\" in the manual lists the limits"
        }
        "module-feature" => "build it without `-C target-feature`",
        "module-component" | "module-text" | "module-not-wasm" | "module-truncated"
        | "module-empty" | "module-invalid" => {
            "use the file that `quorate module build` writes to target/"
        }
        "module-export" | "module-abi" | "module-manifest" => {
            "both libraries create the exports and the manifest; \"Module ABI\" in the manual lists them"
        }
        "module-stack" | "module-memory" => {
            "in Rust, build.rs passes these sizes to the linker; copy it from a crate of `quorate new`"
        }
        _ => "\"Module ABI\" in the manual lists the rules for modules",
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct AdmittedOutput<'a> {
    path: String,
    name: &'a str,
    version: &'a str,
    bytes: usize,
    sha256: String,
    state_version: u32,
    migrates_from: &'a [u32],
    migrates_down_to: &'a [u32],
    codec: &'a str,
    init_fuel: u64,
    init_keys: usize,
}

pub(crate) fn print_module(file: &Path, module: &AdmittedModule, options: &GlobalArgs) -> Result {
    let Manifest { name, version, state_version, migrates_from, migrates_down_to, codec, .. } =
        &module.manifest;
    let output = AdmittedOutput {
        path: file.display().to_string(),
        name,
        version,
        bytes: module.bytes,
        sha256: module.hash.to_string(),
        state_version: *state_version,
        migrates_from,
        migrates_down_to,
        codec,
        init_fuel: module.init_fuel,
        init_keys: module.init_keys,
    };
    print_result(&output, AdmittedOutput::text, options)
}

impl AdmittedOutput<'_> {
    fn text(&self) -> String {
        let Self { path, name, version, bytes, sha256, state_version, .. } = self;
        let Self { init_fuel, init_keys, .. } = self;
        format!(
            "{path}: admitted\n  \
             module         {name} {version}\n  \
             size           {bytes} bytes\n  \
             sha256         {sha256}\n  \
             state version  {state_version}\n  \
             init           {init_fuel} fuel, {init_keys} keys written"
        )
    }
}
