//! Builds a module in Rust for `quorate dev --watch`.
//!
//! The build is quicker and less optimised than that of `quorate module build`. The module is not written to
//! `target/NAME.wasm`, so nobody deploys it to production by mistake.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use quorate_core::module::ModuleLimits;
use quorate_engine::Engine;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::background::{ProcessGroup, blocking};
use super::build::Build;
use super::sources::Sources;
use crate::error::{CliError, Result};
use crate::library::warn_if_outdated;
use crate::module_crate::{CargoOutcome, CargoRun, CrateArgs, ModuleCrate, NO_SCHEMA, Profile};
use crate::module_file::admission::check_rules;
use crate::module_file::{read_module, schema};

/// The error code with which a node rejects a module whose functions are too large.
const LIMIT_RULE: &str = "module-limit";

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
    /// The files that the last successful build read, such as those of `include_str!`.
    read_by_compiler: Vec<PathBuf>,
}

struct CompiledCrate {
    file: PathBuf,
    /// True if the module was built with the code that returns its schema.
    can_return_schema: bool,
}

impl RustProject {
    pub(super) fn new(args: CrateArgs, engine: Engine, is_colored: bool) -> Result<Self> {
        // Fails at once if the directory has no crate.
        args.manifest()?;
        let declared = crate_files(&args.dir.canonicalize().unwrap_or_default());
        let engine = Arc::new(engine);
        Ok(Self { args, engine, is_colored, declared, read_by_compiler: Vec::new() })
    }

    pub(super) fn sources(&self) -> Sources {
        let paths = [&self.declared[..], &self.read_by_compiler].concat();
        Sources { paths, extensions: &["rs"] }
    }

    /// Compiles and checks the module, and updates the list of files to watch.
    ///
    /// A quick build with few optimisations comes first. If its functions are too large for a node, a release build
    /// replaces it.
    pub(super) async fn build(&mut self) -> Result<Build> {
        let args = self.args.clone();
        let module = blocking(move || ModuleCrate::open(&args)).await?;
        self.declared = declared_files(&module);
        let settings = read_settings(&module)?;

        let mut compiled = self.compile(&module, Profile::Quick).await?;
        self.read_by_compiler = files_read_for(&compiled.file);
        // Files in `target/` come from the build itself. Watching them could start one build after another.
        self.read_by_compiler.retain(|path| !path.starts_with(module.target()));
        let mut code = read_module(&compiled.file)?;
        if self.exceeds_limit(&code) {
            eprintln!(
                "the quick build exceeds a limit for modules; building with all optimisations"
            );
            compiled = self.compile(&module, Profile::Release).await?;
            code = read_module(&compiled.file)?;
        }

        // Errors name the crate, because the path of the compiled file means nothing to the user.
        let name = PathBuf::from(module.package.name.as_str());
        check_rules(&self.engine, &name, &code)?;
        warn_if_outdated(&code);
        if compiled.can_return_schema {
            code = self.append_schema(name, code).await?;
        }
        let directory = module.directory();
        Ok(Build {
            code: code.into(),
            clients: settings.clients.iter().map(|client| directory.join(client)).collect(),
            has_separate_runtime: settings.has_separate_runtime,
            worker: settings.worker.map(|worker| directory.join(worker)),
        })
    }

    fn exceeds_limit(&self, code: &[u8]) -> bool {
        let verdict = self.engine.check(code, &ModuleLimits::default());
        verdict.is_err_and(|rejection| rejection.code == LIMIT_RULE)
    }

    /// Runs the module to get its schema, and returns the module with that schema.
    async fn append_schema(&self, name: PathBuf, code: Vec<u8>) -> Result<Vec<u8>> {
        let engine = Arc::clone(&self.engine);
        let append = move || {
            let json = schema::ask_module(&engine, &name, &code)?;
            schema::append(&name, &code, &json)
        };
        blocking(append).await
    }

    /// Compiles the crate with the code for its schema. If only that code has errors, compiles it again without.
    async fn compile(&self, module: &ModuleCrate, profile: Profile) -> Result<CompiledCrate> {
        let feature = module.schema_feature();
        match self.run_cargo(module, module.cargo(profile, feature.as_deref())).await? {
            CargoOutcome::Compiled(file) => {
                return Ok(CompiledCrate { file, can_return_schema: feature.is_some() });
            }
            CargoOutcome::MayLackSchema if feature.is_some() => {}
            _ => return Err(module.build_failed()),
        }
        let outcome = self.run_cargo(module, module.cargo(profile, None)).await?;
        let CargoOutcome::Compiled(file) = outcome else { return Err(module.build_failed()) };
        eprintln!("{NO_SCHEMA}");
        Ok(CompiledCrate { file, can_return_schema: false })
    }

    /// Prints the compiler's messages. Dropping the future ends cargo and its children.
    async fn run_cargo(&self, module: &ModuleCrate, mut cargo: Command) -> Result<CargoOutcome> {
        let failed = |error| CliError::host(format!("cannot run cargo: {error}"));
        cargo.arg(CargoRun::message_format(self.is_colored));
        let child = tokio::process::Command::from(cargo).process_group(0).spawn();
        let mut group = ProcessGroup(child.map_err(failed)?);
        let mut lines = BufReader::new(group.0.stdout.take().expect("the output is piped")).lines();
        let mut run = CargoRun::default();
        while let Some(line) = lines.next_line().await.map_err(failed)? {
            run.read_line(module, &line);
        }
        Ok(run.end(group.0.wait().await.map_err(failed)?))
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

/// Returns the sources of a compiled file, from the rule for `make` that cargo writes beside it.
fn files_read_for(compiled: &Path) -> Vec<PathBuf> {
    let rule = fs::read_to_string(compiled.with_extension("d")).unwrap_or_default();
    // The rule is `TARGET: SOURCE SOURCE`. A space within a path is escaped, and is hidden as NUL during the split.
    let rule = rule.replace("\\ ", "\0");
    let sources = rule.split_whitespace().skip(1);
    sources.map(|path| path.replace('\0', " ").into()).collect()
}
