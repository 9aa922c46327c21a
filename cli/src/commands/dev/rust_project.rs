//! Builds a module in Rust for `quorate dev --watch`.
//!
//! The build is quicker and less optimised than that of `quorate module build`. The module is not written to
//! `target/NAME.wasm`, so nobody deploys it to production by mistake.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_engine::Engine;
use serde::Deserialize;

use super::background::blocking;
use super::build::Build;
use super::sources::Sources;
use crate::error::{CliError, Result};
use crate::module_crate::{BuiltCrate, CrateArgs, CrateBuild, ModuleCrate, Profile, StopSwitch};

/// The table `[package.metadata.quorate]` of `Cargo.toml`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProjectSettings {
    /// Files of generated clients, relative to the crate.
    #[serde(default)]
    clients: Vec<PathBuf>,
    /// True if a new client imports its runtime from a file of its own.
    #[serde(default, rename = "separate-runtime")]
    has_separate_runtime: bool,
    /// The program that `quorate dev --watch` runs, relative to the crate.
    worker: Option<PathBuf>,
}

pub(super) struct RustProject {
    args: CrateArgs,
    /// Shares its compiled code with the nodes.
    engine: Arc<Engine>,
    is_colored: bool,
    /// The usual files of the crate, of its workspace, and of the crates that it depends on by path.
    declared: Vec<PathBuf>,
    /// The files that the last build read, such as those of `include_str!`. A failed build may have stopped early, so it
    /// only adds to them.
    inputs: BTreeSet<PathBuf>,
}

/// Stops a build when its future is dropped.
struct StopOnDrop(StopSwitch);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl RustProject {
    pub(super) fn new(args: CrateArgs, engine: Engine, is_colored: bool) -> Result<Self> {
        // Fails at once if the directory has no crate.
        args.manifest()?;
        let declared = crate_files(&args.dir.canonicalize().unwrap_or_default());
        let engine = Arc::new(engine);
        Ok(Self { args, engine, is_colored, declared, inputs: BTreeSet::new() })
    }

    pub(super) fn sources(&self) -> Sources {
        let paths = self.declared.iter().chain(&self.inputs).cloned().collect();
        Sources { paths, extensions: &["rs"] }
    }

    /// Compiles and checks the module, and updates the list of files to watch.
    pub(super) async fn build(&mut self) -> Result<Build> {
        let args = self.args.clone();
        let module = Arc::new(blocking(move || ModuleCrate::open(&args)).await?);
        self.declared = declared_files(&module);
        let settings = read_settings(&module)?;

        let built = self.run_build(Arc::clone(&module)).await;
        if let Ok(built) = &built {
            self.inputs = built.sources.iter().cloned().collect();
        } else {
            let module = Arc::clone(&module);
            self.inputs.extend(blocking(move || Ok(module.files_of_failed_build())).await?);
        }
        self.inputs.extend(module.local_packages().iter().flat_map(|path| crate_files(path)));
        // Files in `target/` come from the build itself. Watching them could start one build after another.
        self.inputs.retain(|path| !path.starts_with(module.target()));
        let code = built?.code;
        let directory = module.directory();
        Ok(Build {
            code: code.into(),
            clients: settings.clients.iter().map(|client| directory.join(client)).collect(),
            has_separate_runtime: settings.has_separate_runtime,
            worker: settings.worker.map(|worker| directory.join(worker)),
        })
    }

    /// Dropping the future ends cargo and its children.
    async fn run_build(&self, module: Arc<ModuleCrate>) -> Result<BuiltCrate> {
        let engine = Arc::clone(&self.engine);
        let is_colored = self.is_colored;
        let stop = StopSwitch::default();
        let _stop_on_drop = StopOnDrop(stop.clone());
        let run = move || {
            let build =
                CrateBuild { module: &module, engine: &engine, is_colored, stop: Some(&stop) };
            build.run(&Profile::FOR_WATCHING)
        };
        blocking(run).await
    }
}

fn read_settings(module: &ModuleCrate) -> Result<ProjectSettings> {
    let table = &module.package.metadata["quorate"];
    let settings = Option::<ProjectSettings>::deserialize(table).map_err(|error| {
        CliError::input(format!("[package.metadata.quorate] of Cargo.toml: {error}")).hint(
            "it may have the list `clients = [\"web/client.ts\", \"client.py\"]`, `separate-runtime = true`, and `worker = \"worker/main.py\"`",
        )
    })?;
    Ok(settings.unwrap_or_default())
}

fn declared_files(module: &ModuleCrate) -> Vec<PathBuf> {
    let mut files = crate_files(module.directory());
    files.extend(crate_files(module.workspace()));
    for dependency in &module.package.dependencies {
        if let Some(path) = &dependency.path {
            files.extend(crate_files(path.as_std_path()));
        }
    }
    files
}

fn crate_files(directory: &Path) -> Vec<PathBuf> {
    let names = ["Cargo.toml", "Cargo.lock", "build.rs", "src", ".cargo/config.toml"];
    names.map(|name| directory.join(name)).into()
}
