//! `quorate module build`: compiles a module, and checks it as a node does.
//!
//! Modules have their own target directory, because their compiler can differ from the one for
//! other code. Only an admitted module is copied to `target/NAME.wasm`.
//!
//! The crate is compiled twice. The second build, with the feature `schema` of quorate-guest, can
//! return the schema of the payloads. It becomes a section of the first one, which does not contain
//! the code for that. If only the second build fails, the module has no schema.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cargo_metadata::{CrateType, Message, Metadata, MetadataCommand, Package};
use clap::Args;
use quorate_toolchain::GuestToolchain;

use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::module_file::admission::{admit, print_module};
use crate::module_file::{read_module, schema, write_atomically};
use crate::options::GlobalArgs;

pub(crate) const HELP: &str = "\
Needs cargo. If rustc cannot compile for wasm32-unknown-unknown, rustup adds that target. If rustup
fails, Debian's compiler is downloaded to the cache directory. The module is written to
target/NAME.wasm. If a node would reject the module, the exit code is 6.

Examples:
  quorate module build
  quorate module build ./mine --offline
  quorate module build -o json";

/// Target directory of modules, inside cargo's own.
const TARGET_DIR: &str = "quorate";
const SDK: &str = "quorate-guest";
const NO_SCHEMA: &str = "\
warning: the module is built, but without a schema; the errors above concern only the schema
  It has no typed clients, and `quorate module deploy` cannot tell whether it breaks clients.
  hint: derive JsonSchema for its payload types, and use the quorate-guest of this release";

#[derive(Debug, Args)]
pub(crate) struct ModuleBuildArgs {
    /// Directory of the crate
    #[arg(default_value = ".", value_name = "DIR")]
    dir: PathBuf,
    /// Crate to build, if the directory is a workspace
    #[arg(long, value_name = "NAME")]
    package: Option<String>,
    /// Do not download a compiler or crates
    #[arg(long)]
    offline: bool,
}

pub(crate) fn run(args: &ModuleBuildArgs, options: &GlobalArgs) -> Result {
    let metadata = metadata(args)?;
    let package = find_package(&metadata, args)?;
    let toolchain = GuestToolchain::find_or_install(&args.dir, args.offline).map_err(|error| {
        CliError::new(Exit::REFUSED, Slug::ToolchainMissing, error.to_string()).hint(error.hint())
    })?;
    let compiled = compile(&toolchain, &metadata, package, args, None)?;
    let mut code = read_module(&compiled)?;
    let sdk = package.dependencies.iter().find(|dependency| dependency.name == SDK);
    if let Some(sdk) = sdk {
        let feature = format!("{}/schema", sdk.rename.as_ref().unwrap_or(&sdk.name));
        match compile(&toolchain, &metadata, package, args, Some(&feature)) {
            Ok(described) => {
                let schema = schema::ask_module(&described, &read_module(&described)?)?;
                code = schema::append(&compiled, &code, &schema)?;
            }
            Err(error) if error.slug() == Slug::BuildFailed => eprintln!("{NO_SCHEMA}"),
            Err(error) => return Err(error),
        }
    }
    let module = admit(&compiled, &code)?;
    let file = metadata.target_directory.join(format!("{}.wasm", package.name)).into_std_path_buf();
    write_atomically(&file, &code)?;
    print_module(&relative(&file), &module, options)
}

fn metadata(args: &ModuleBuildArgs) -> Result<Metadata> {
    let manifest = args.dir.join("Cargo.toml");
    if !manifest.is_file() {
        let text = format!("there is no crate in {}", args.dir.display());
        return Err(CliError::new(Exit::USAGE, Slug::NoModuleCrate, text)
            .hint("name the directory with Cargo.toml, or create a crate: quorate new DIR"));
    }
    let mut command = MetadataCommand::new();
    command.manifest_path(manifest).no_deps();
    if args.offline {
        command.other_options(["--offline".to_owned()]);
    }
    command.exec().map_err(|error| match error {
        cargo_metadata::Error::CargoMetadata { stderr } => {
            let text = format!("cargo cannot read the crate\n{}", stderr.trim_end());
            CliError::new(Exit::USAGE, Slug::NoModuleCrate, text)
        }
        other => {
            let text = format!("cannot run cargo: {other}");
            CliError::new(Exit::REFUSED, Slug::ToolchainMissing, text)
                .hint("install Rust (https://rustup.rs), or add cargo to PATH")
        }
    })
}

/// Finds the package that `--package` names, or the package of the directory.
fn find_package<'a>(metadata: &'a Metadata, args: &ModuleBuildArgs) -> Result<&'a Package> {
    let no_crate = |text: String| CliError::new(Exit::USAGE, Slug::NoModuleCrate, text);
    let packages = metadata.workspace_packages();
    let manifest = args.dir.join("Cargo.toml").canonicalize().ok();
    let package = packages.iter().find(|package| match &args.package {
        Some(name) => package.name == name.as_str(),
        None => package.manifest_path.as_std_path().canonicalize().ok() == manifest,
    });
    if let Some(package) = package {
        if is_module(package) {
            return Ok(package);
        }
        let text = format!("the crate {} has no library of the type cdylib", package.name);
        return Err(no_crate(text)
            .hint("add to its Cargo.toml\n[lib]\ncrate-type = [\"cdylib\", \"rlib\"]"));
    }
    let dir = args.dir.display();
    let text = match &args.package {
        Some(name) => format!("{dir} has no crate {name}"),
        None => format!("{dir} is a workspace without a crate of its own"),
    };
    let modules = packages.iter().filter(|package| is_module(package));
    let modules: Vec<&str> = modules.map(|package| package.name.as_str()).collect();
    Err(no_crate(text).hint(match modules[..] {
        [] => "no crate in it has a library of the type cdylib".to_owned(),
        _ => format!("choose a crate with --package: {}", modules.join(", ")),
    }))
}

fn is_module(package: &Package) -> bool {
    package.targets.iter().any(|target| target.crate_types.contains(&CrateType::CDyLib))
}

/// Runs cargo, which prints its messages to standard error. Returns the compiled file.
fn compile(
    toolchain: &GuestToolchain,
    metadata: &Metadata,
    package: &Package,
    args: &ModuleBuildArgs,
    feature: Option<&str>,
) -> Result<PathBuf> {
    let root = metadata.workspace_root.as_std_path();
    let target_dir = metadata.target_directory.join(TARGET_DIR);
    let mut cargo =
        toolchain.cargo("rustc", root, target_dir.as_std_path(), &[(root, package.name.as_str())]);
    // Build only the cdylib: with an rlib beside it, the linker cannot optimise the whole module.
    cargo
        .args(["--release", "--lib", "--crate-type", "cdylib"])
        .args(["--package", &package.id.repr])
        .args(["--message-format", "json-render-diagnostics"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    if let Some(feature) = feature {
        cargo.args(["--features", feature]);
    }
    if args.offline {
        cargo.arg("--offline");
    }
    match run_cargo(&mut cargo, package) {
        Ok(Some(file)) => Ok(file),
        Ok(None) => {
            let text = format!("cargo did not build the module {}", package.name);
            let hint = if args.offline {
                "see its messages above; if a crate is missing, build once without --offline"
            } else {
                "see its messages above"
            };
            Err(CliError::new(Exit::REFUSED, Slug::BuildFailed, text).hint(hint))
        }
        Err(error) => Err(CliError::host(format!("cannot run cargo: {error}"))),
    }
}

/// Returns the wasm file that cargo built from `package`, or `None` if cargo failed.
fn run_cargo(cargo: &mut Command, package: &Package) -> io::Result<Option<PathBuf>> {
    let mut child = cargo.spawn()?;
    let messages = child.stdout.take().expect("the output is piped");
    let mut file = None;
    for message in Message::parse_stream(BufReader::new(messages)) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.package_id == package.id
        {
            let mut files = artifact.filenames.into_iter();
            let wasm = files.find(|file| file.extension() == Some("wasm"));
            file = wasm.map(Into::into).or(file);
        }
    }
    let status = child.wait()?;
    Ok(file.filter(|_| status.success()))
}

/// Returns the path relative to the current directory, if the file is below it.
fn relative(file: &Path) -> PathBuf {
    let current = std::env::current_dir().and_then(|current| current.canonicalize());
    let below = current.and_then(|current| {
        let absolute = file.canonicalize()?;
        Ok(absolute.strip_prefix(current).map(Path::to_path_buf).ok())
    });
    below.ok().flatten().unwrap_or_else(|| file.to_path_buf())
}
