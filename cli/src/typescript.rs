//! Builds a project in TypeScript. Node.js does the work, with `guest-sdk/typescript/runtime/build.mjs`.
//!
//! That script and the files it needs are embedded in this program. Each build writes them to a temporary directory,
//! and runs the script. The script leaves the modules and a file `result.json` there.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::{fs, io};

use serde::Deserialize;
use tempfile::TempDir;

use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::module_crate::CrateArgs;
use crate::module_file::admission::{limits_for, rejected, warn_of_raised_limits};
use crate::module_file::{read_module, schema};

/// The program of Node.js, not a node of a cluster.
pub(crate) const NODE: &str = "node";
pub(crate) const NODE_VERSION_MIN: u32 = 26;

macro_rules! runtime_files {
    ($($name:literal),*) => {
        &[$(($name, include_bytes!(concat!("../../guest-sdk/typescript/runtime/", $name)))),*]
    };
}

/// The file that Node.js runs.
const MAIN_SCRIPT: &str = "build.mjs";
/// The name and the content of each file that Node.js needs.
const SCRIPT_FILES: &[(&str, &[u8])] = runtime_files![
    "build.mjs",
    "bundle.mjs",
    "constants.mjs",
    "fingerprints.mjs",
    "formulas.mjs",
    "globals.mjs",
    "heap.mjs",
    "inputs.mjs",
    "lines.mjs",
    "missing-globals.mjs",
    "module.mjs",
    "positions.mjs",
    "prelude.mjs",
    "project.mjs",
    "snapshot.mjs",
    "tests.mjs",
    "vendor/clone.js",
    "vendor/text.js",
    "vendor/url.js",
    "runtime.wasm"
];

/// Returns true for a project in TypeScript. A crate may have a `package.json` for its clients.
pub(crate) fn is_project(args: &CrateArgs) -> bool {
    let has = |file| args.dir.join(file).is_file();
    has("package.json") && !has("Cargo.toml") && args.package.is_none()
}

/// The parts of a project that a build covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildScope {
    Module,
    ModuleAndTests,
}

/// The result of a build. Its paths are relative to the project.
#[derive(Debug, Deserialize)]
pub(crate) struct BuiltProject {
    /// The project's own module. `None` only in a build with tests, if the project has nothing but test modules.
    pub(crate) main: Option<BuiltModule>,
    /// Files of the generated clients.
    #[serde(default)]
    pub(crate) clients: Vec<PathBuf>,
    /// True if a new client imports its runtime from a file of its own.
    #[serde(default, rename = "separateRuntime")]
    pub(crate) has_separate_runtime: bool,
    /// The project's worker: a program that `quorate dev --watch` runs beside the cluster.
    pub(crate) worker: Option<PathBuf>,
    /// Modules that only the tests use.
    #[serde(default)]
    pub(crate) others: Vec<BuiltModule>,
    /// The tests, in JavaScript.
    #[serde(default)]
    pub(crate) tests: Vec<PathBuf>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct BuiltModule {
    /// The module with its schema. It has not passed a node's checks (admission) yet.
    #[serde(skip)]
    pub(crate) code: Vec<u8>,
    /// The path to which the caller writes the finished module.
    pub(crate) target: PathBuf,
    /// Temporary file with the module, without its schema.
    file: PathBuf,
    /// The JSON Schema of its payloads.
    schema: String,
    /// A sentence that names the packages and files with the most code.
    largest: String,
}

impl BuiltModule {
    /// Sets `code` to the built file with the schema appended. Fails if no cluster can allow that size.
    fn read_code(&mut self) -> Result<()> {
        let code = read_module(&self.file)?;
        self.code = schema::append(&self.target, &code, self.schema.as_bytes())?;
        let bytes = self.code.len() as u64;
        let bytes_max = limits_for(&self.code).module_bytes_max;
        if bytes <= bytes_max {
            warn_of_raised_limits(&self.code);
            return Ok(());
        }
        let file = self.target.display();
        let largest = &self.largest;
        let text = format!("{file} has {bytes} bytes, at most {bytes_max} are allowed; {largest}");
        Err(rejected("module-too-large", text).hint(
            "import only the parts that you use; data that top-level code creates counts too",
        ))
    }
}

/// The content of `result.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ScriptResult {
    Built(BuiltProject),
    Failed { slug: String, message: String, hint: String },
}

/// A run of the build script, with its temporary files.
#[derive(Debug)]
pub(crate) struct BuildScript {
    directory: TempDir,
}

impl BuildScript {
    /// Writes the script, and unpacks the library of `project`. Blocks.
    pub(crate) fn new(project: &Path) -> Result<Self> {
        crate::sdk::typescript::unpack(project)?;
        let failed = |error| CliError::host(format!("cannot write temporary files: {error}"));
        let directory = tempfile::Builder::new().prefix("quorate-build-").tempdir();
        let directory = directory.map_err(failed)?;
        fs::create_dir(directory.path().join("vendor")).map_err(failed)?;
        for (name, bytes) in SCRIPT_FILES {
            fs::write(directory.path().join(name), bytes).map_err(failed)?;
        }
        // `cargo xtask js-runtime --checked` lets the tests build their modules on a runtime with assertions.
        if cfg!(debug_assertions)
            && let Some(runtime) = std::env::var_os("QUORATE_JS_RUNTIME")
        {
            fs::copy(runtime, directory.path().join("runtime.wasm")).map_err(failed)?;
        }
        Ok(Self { directory })
    }

    /// Builds a project. Blocks.
    pub(crate) fn run(project: &Path, scope: BuildScope) -> Result<BuiltProject> {
        let script = Self::new(project)?;
        let mut node = script.command(project);
        if scope == BuildScope::ModuleAndTests {
            node.arg("--tests");
        }
        script.result(node.status())
    }

    /// Returns the command that builds the module. It prints only to standard error.
    pub(crate) fn command(&self, project: &Path) -> Command {
        let directory = self.directory.path();
        let mut node = Command::new(NODE);
        node.arg(directory.join(MAIN_SCRIPT)).arg(directory);
        node.current_dir(project).stdin(Stdio::null()).stdout(io::stderr());
        node
    }

    /// Returns the absolute paths of the files that the command has read, even if the build has failed. Empty if Node.js
    /// has crashed.
    pub(crate) fn inputs(&self) -> Vec<PathBuf> {
        let json = fs::read(self.directory.path().join("inputs.json")).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// Reads the result, after the command has ended.
    pub(crate) fn result(self, status: io::Result<ExitStatus>) -> Result<BuiltProject> {
        let status = status.map_err(|error| node_error(&error))?;
        let json = fs::read(self.directory.path().join("result.json")).unwrap_or_default();
        match serde_json::from_slice(&json) {
            Ok(ScriptResult::Built(mut project)) => {
                for module in project.main.iter_mut().chain(&mut project.others) {
                    module.read_code()?;
                    crate::library::warn_if_outdated(&module.code);
                }
                Ok(project)
            }
            Ok(ScriptResult::Failed { slug, message, hint }) => {
                let slug = Slug::of(&slug).unwrap_or(Slug::BuildFailed);
                let kind =
                    if slug == Slug::NoModuleCrate { ErrorKind::Usage } else { ErrorKind::Refused };
                Err(CliError::new(kind, slug, message).hint(hint))
            }
            Err(_) => {
                let text = format!("Node.js did not finish the build ({status})");
                Err(CliError::refused(Slug::BuildFailed, text).hint(format!(
                    "see its messages above; the build needs Node.js {NODE_VERSION_MIN} or later"
                )))
            }
        }
    }
}

/// Returns the error for a build that has succeeded without producing a module.
pub(crate) fn no_module() -> CliError {
    CliError::host("the build has no module")
}

/// Converts the error of starting Node.js.
pub(crate) fn node_error(error: &io::Error) -> CliError {
    if error.kind() != io::ErrorKind::NotFound {
        return CliError::host(format!("cannot run {NODE}: {error}"));
    }
    let text = "a module in TypeScript needs Node.js, but `node` is not on the PATH";
    CliError::refused(Slug::ToolchainMissing, text)
        .hint(format!("install Node.js {NODE_VERSION_MIN} or later, and run `npm install`"))
}

#[cfg(test)]
mod tests {
    /// `runtime.wasm` is QuickJS, on which every module in TypeScript is built. Before level 10, a node refuses a
    /// function if its number of locals times its number of blocks (`function_joins`) exceeds 65,536. The interpreter of
    /// QuickJS is one large function, so it comes close.
    #[test]
    fn runtime_keeps_its_distance_from_the_limits_of_admission() {
        let runtime = include_bytes!("../../guest-sdk/typescript/runtime/runtime.wasm");
        let runtime = quorate_engine::inspect(runtime).expect("it is valid");
        assert!(runtime.function_joins < 60_000, "{}", runtime.function_joins);
        // snapshot.mjs assumes a stack of 256 KiB, and saves only the memory after it.
        assert_eq!(runtime.shadow_stack_bytes, Some(256 << 10));
        // A module may import only the functions of Quorate.
        assert!(runtime.imports.iter().all(|import| import.name.starts_with("quorate.")));
    }
}
