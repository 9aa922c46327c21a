//! The crate of a module in Rust, and the cargo command that compiles it. `build.rs` has the steps of a whole build.
//!
//! Modules have their own target directory, because their compiler can differ from the one for
//! other code.

mod build;
mod cargo_run;
mod generators;
mod inputs;
mod outline;
mod outside_world;
mod own_sources;
mod package_overrides;
mod profile;
mod sdk_paths;
mod singleton;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cargo_metadata::{CrateType, Metadata, MetadataCommand, Package};
use clap::Args;
use quorate_core::stored_modules::hash_of;
use quorate_toolchain::{ensure_target, module_cargo};

pub(crate) use self::build::{BuiltCrate, CrateBuild};
pub(crate) use self::cargo_run::StopSwitch;
use self::inputs::BuildInputs;
use self::own_sources::OwnSources;
pub(crate) use self::profile::Profile;
use self::profile::ProfileSettings;
use self::singleton::Singleton;
use crate::error::{CliError, ErrorKind, Result, Slug};

/// Target directory of modules, inside cargo's own.
const TARGET_DIR: &str = "quorate";
/// The library on which modules depend.
const SDK: &str = "quorate-guest";
/// Stands for the directory of the workspace in the paths that the compiler prints.
const REMAPPED_WORKSPACE: &str = "workspace";

#[derive(Debug, Clone, Args)]
pub(crate) struct CrateArgs {
    /// Directory with Cargo.toml or package.json
    #[arg(default_value = ".", value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Crate to build, if the directory is a workspace
    #[arg(long, value_name = "NAME")]
    pub(crate) package: Option<String>,
    /// Do not download a compiler or crates
    #[arg(long)]
    pub(crate) offline: bool,
}

impl CrateArgs {
    /// Returns the path of `Cargo.toml`, which must exist.
    pub(crate) fn manifest(&self) -> Result<PathBuf> {
        let manifest = self.dir.join("Cargo.toml");
        if manifest.is_file() {
            return Ok(manifest);
        }
        let dir = self.dir.display();
        let text = match &self.package {
            Some(_) => format!("--package needs a Cargo.toml, and there is none in {dir}"),
            None => {
                format!("there is no project in {dir}: it has neither Cargo.toml nor package.json")
            }
        };
        let hint = match enclosing_project(&self.dir) {
            Some(project) => format!("the project is in {}", project.display()),
            None => "go to the directory of your module, or create one: quorate new DIR".to_owned(),
        };
        Err(no_module_crate(text).hint(hint))
    }
}

/// Returns the nearest directory, from `dir` upwards, with the sources of a module in Rust or TypeScript.
pub(crate) fn enclosing_project(dir: &Path) -> Option<PathBuf> {
    let absolute = dir.canonicalize().ok()?;
    absolute.ancestors().find(|ancestor| is_module_project(ancestor)).map(Path::to_owned)
}

/// Guesses from words in the project's files. The result only chooses a hint or a warning.
fn is_module_project(dir: &Path) -> bool {
    let read = |file| std::fs::read_to_string(dir.join(file)).unwrap_or_default();
    let manifest = read("Cargo.toml");
    let is_rust_module = manifest.contains(SDK) && manifest.contains("cdylib");
    if is_rust_module {
        return true;
    }
    crate::sdk::typescript::is_project(dir)
}

/// The options of a build that depend on the crate's code.
#[derive(Debug, Clone, Default)]
struct BuildOptions {
    /// The feature with which the module can return its schema, if it compiles with it.
    schema_feature: Option<String>,
    /// The singletons that the module has itself. The SDK supplies the others.
    own: Vec<Singleton>,
}

impl BuildOptions {
    fn cfgs(&self) -> Vec<String> {
        let provided = Singleton::ALL.into_iter().filter(|singleton| !self.own.contains(singleton));
        let provided =
            provided.map(|singleton| format!(r#"quorate_provides="{}""#, singleton.name()));
        [r#"getrandom_backend="custom""#.to_owned()].into_iter().chain(provided).collect()
    }
}

#[derive(Debug)]
pub(crate) struct ModuleCrate {
    pub(crate) package: Package,
    /// Cargo features to turn on.
    pub(crate) features: Vec<String>,
    metadata: Metadata,
    is_offline: bool,
    profile_settings: ProfileSettings,
    sources: OwnSources,
    inputs: Mutex<BuildInputs>,
}

impl ModuleCrate {
    /// Reads the manifest, and lets rustup add the target for modules if necessary. Blocks.
    pub(crate) fn open(args: &CrateArgs) -> Result<Self> {
        let metadata = metadata(args)?;
        let package = find_package(&metadata, args)?.clone();
        ensure_target(&args.dir, args.offline).map_err(|error| {
            CliError::refused(Slug::ToolchainMissing, error.to_string()).hint(error.hint())
        })?;
        let is_root = package.manifest_path.parent() == Some(&*metadata.workspace_root);
        let profile_settings =
            ProfileSettings::read(metadata.workspace_root.as_std_path(), is_root);
        let sources = OwnSources::read(&package);
        Ok(Self {
            package,
            features: Vec::new(),
            metadata,
            is_offline: args.offline,
            profile_settings,
            sources,
            inputs: Mutex::default(),
        })
    }

    /// Returns the directory with the crate's `Cargo.toml`.
    pub(crate) fn directory(&self) -> &Path {
        self.package.manifest_path.parent().map_or_else(|| self.workspace(), AsRef::as_ref)
    }

    pub(crate) fn workspace(&self) -> &Path {
        self.metadata.workspace_root.as_std_path()
    }

    /// Returns cargo's own target directory.
    pub(crate) fn target(&self) -> &Path {
        self.metadata.target_directory.as_std_path()
    }

    fn inputs(&self) -> MutexGuard<'_, BuildInputs> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the directories of the local packages that the builds so far have reached.
    pub(crate) fn local_packages(&self) -> Vec<PathBuf> {
        self.inputs().packages.iter().cloned().collect()
    }

    /// Returns the files that a failed build has read. Blocks.
    pub(crate) fn files_of_failed_build(&self) -> Vec<PathBuf> {
        self.inputs().files(self.workspace(), &self.build_directory())
    }

    /// Each set of features has its own directory. Cargo keeps only one build of a cdylib, so a test that needs two
    /// versions of a module would otherwise compile both in each run.
    fn build_directory(&self) -> PathBuf {
        let mut directory = self.target().join(TARGET_DIR);
        // Other workspaces may share this target directory. The options of the compiler name the workspace, and cargo
        // keeps only the build with the newest options.
        if !self.target().starts_with(self.workspace()) {
            let hash = hash_of(self.workspace().as_os_str().as_encoded_bytes());
            directory.push(format!("workspace-{}", &hash.to_string()[..8]));
        }
        if self.features.is_empty() {
            return directory;
        }
        directory.join(format!("features-{}", self.features.join("+").replace('/', "-")))
    }

    /// Returns the directory in which cargo compiles. A module with singletons of its own changes the options of all
    /// dependencies, so it must not replace those of the other modules.
    fn cargo_directory(&self, options: &BuildOptions) -> PathBuf {
        let mut directory = self.build_directory();
        directory.extend(options.own.iter().map(|singleton| format!("own-{}", singleton.name())));
        directory
    }

    /// Returns the file in which the linker lists the statics that it has kept. Cargo links again if another feature
    /// is asked for, so the file belongs to the newest build with this profile.
    fn link_map(&self, profile: Profile, options: &BuildOptions) -> PathBuf {
        self.cargo_directory(options).join(format!("{}-{profile:?}.map", self.package.name))
    }

    /// Waits for other builds of this crate, and keeps them out until the result is dropped. Tests build in
    /// parallel, and cargo's own lock ends before the compiled file is read.
    pub(crate) fn lock(&self) -> Result<File> {
        let directory = self.build_directory();
        let path = directory.join(format!("{}.lock", self.package.name));
        let failed = |error| CliError::host(format!("cannot lock {}: {error}", path.display()));
        fs::create_dir_all(&directory).map_err(failed)?;
        let file = File::create(&path).map_err(failed)?;
        file.lock().map_err(failed)?;
        Ok(file)
    }

    /// Returns the cargo feature with which the module can return its schema (the JSON Schema of its payloads).
    /// `None` if the crate does not depend on quorate-guest.
    fn schema_feature(&self) -> Option<String> {
        let sdk = self.package.dependencies.iter().find(|dependency| dependency.name == SDK)?;
        Some(format!("{}/schema", sdk.rename.as_ref().unwrap_or(&sdk.name)))
    }

    /// Returns the command that compiles the module.
    fn cargo(&self, profile: Profile, options: &BuildOptions, is_colored: bool) -> Command {
        let root = self.workspace();
        let target = self.cargo_directory(options);
        // Panic messages contain source paths. The compiler replaces `root` in these paths, so that the module is the
        // same in whichever directory it is built. All modules of the workspace use one name, and so share a build.
        let remapped_paths = [(root, REMAPPED_WORKSPACE)];
        let cfgs = options.cfgs();
        let mut cargo = module_cargo("rustc", root, &target, &remapped_paths, &cfgs);
        if profile.is_incremental() {
            cargo.env("CARGO_INCREMENTAL", "1");
        }
        // Build only the cdylib: with an rlib beside it, the linker cannot optimise the whole module.
        cargo
            .args(["--lib", "--crate-type", "cdylib"])
            .args(["--package", &self.package.id.repr])
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        self.profile_settings.apply(profile, &mut cargo);
        for feature in self.features.iter().chain(&options.schema_feature) {
            cargo.args(["--features", feature]);
        }
        if self.is_offline {
            cargo.arg("--offline");
        }
        cargo.arg(if is_colored {
            "--message-format=json-diagnostic-rendered-ansi"
        } else {
            "--message-format=json"
        });
        let link_map = self.link_map(profile, options);
        cargo.arg("--").arg(format!("-Clink-arg=-Map={}", link_map.display()));
        cargo
    }

    /// Returns the command that lists the crates of the module.
    fn cargo_tree(&self) -> Command {
        let mut cargo = quorate_toolchain::process::cargo(self.workspace());
        // The build has already downloaded these crates.
        cargo.args(["tree", "--offline", "--package", &self.package.id.repr]);
        for feature in &self.features {
            cargo.args(["--features", feature]);
        }
        cargo
    }

    fn build_failed(&self) -> CliError {
        let text = format!("cargo did not build the module {}", self.package.name);
        CliError::refused(Slug::BuildFailed, text).hint(if self.is_offline {
            "see its messages above; if a crate is missing, build once without --offline"
        } else {
            "see its messages above"
        })
    }
}

/// Runs `cargo metadata` for the workspace, without its dependencies.
fn metadata(args: &CrateArgs) -> Result<Metadata> {
    let mut command = MetadataCommand::new();
    args.manifest()?;
    // Cargo looks for its configuration, which names the registry with the SDK, from its current directory.
    command.current_dir(&args.dir).no_deps();
    if args.offline {
        command.other_options(["--offline".to_owned()]);
    }
    command.exec().map_err(|error| match error {
        cargo_metadata::Error::CargoMetadata { stderr } => {
            let text = format!("cargo cannot read the crate\n{}", stderr.trim_end());
            no_module_crate(text)
        }
        other => {
            let text = format!("cannot run cargo: {other}");
            CliError::refused(Slug::ToolchainMissing, text)
                .hint("install Rust (https://rustup.rs), or add cargo to PATH")
        }
    })
}

/// Finds the package that `--package` names, or the package of the directory.
fn find_package<'a>(metadata: &'a Metadata, args: &CrateArgs) -> Result<&'a Package> {
    let packages = metadata.workspace_packages();
    let manifest = args.dir.join("Cargo.toml").canonicalize().ok();
    let package = packages.iter().find(|package| match &args.package {
        Some(name) => package.name == name.as_str(),
        None => package.manifest_path.as_std_path().canonicalize().ok() == manifest,
    });
    let Some(package) = package else { return Err(package_not_found(&packages, args)) };
    if !is_module(package) {
        let text = format!("the crate {} has no library of the type cdylib", package.name);
        return Err(no_module_crate(text)
            .hint("add to its Cargo.toml\n[lib]\ncrate-type = [\"cdylib\", \"rlib\"]"));
    }
    Ok(package)
}

/// Returns an error that lists those of the workspace's `packages` that are modules.
fn package_not_found(packages: &[&Package], args: &CrateArgs) -> CliError {
    let dir = args.dir.display();
    let text = match &args.package {
        Some(name) => format!("{dir} has no crate {name}"),
        None => format!("{dir} is a workspace without a crate of its own"),
    };
    let modules = packages.iter().filter(|package| is_module(package));
    let modules: Vec<&str> = modules.map(|package| package.name.as_str()).collect();
    no_module_crate(text).hint(match modules[..] {
        [] => "no crate in it has a library of the type cdylib".to_owned(),
        _ => format!("choose a crate with --package: {}", modules.join(", ")),
    })
}

fn no_module_crate(text: String) -> CliError {
    CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
}

fn is_module(package: &Package) -> bool {
    package.targets.iter().any(|target| target.crate_types.contains(&CrateType::CDyLib))
}
