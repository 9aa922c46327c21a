//! `cargo xtask modules`: builds the modules that ship.
//!
//! By default, it replaces the files in `modules/prebuilt`. With `--check`, it only compares each new build with the
//! prebuilt module. Their bytes may differ, because they depend on the compiler. But both must have the same imports,
//! exports, limits and manifest. They must also give the same answers to the module's *script*, the list of calls in
//! `behaviour.jsonl`.
//!
//! With or without `--check`, the command also compares `counter-c`, the one prebuilt module that is written in C
//! (`module_c.rs`). Finally it records a digest of the sources. `cargo xtask check` fails if they no longer match it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_toolchain::{TARGET, compiler_version, ensure_target, module_cargo, process};
use sha2::{Digest, Sha256};

use crate::{comments, module_c, workspace};

/// The prebuilt modules in Rust. The package of `NAME` is `quorate-module-NAME`.
const MODULES: [&str; 10] = [
    "counter",
    "hotel",
    "hotel-2",
    "kv",
    "probe",
    "shards",
    "shards-2",
    "ticker",
    "ticker-2",
    "work-queue",
];

/// File in `modules/prebuilt` with a digest of the sources that were built or compared last.
const SOURCES: &str = "SOURCES";

#[derive(Debug, clap::Args)]
pub(crate) struct ModulesArgs {
    /// Compare the modules with those in modules/prebuilt, and update only the file SOURCES
    #[arg(long)]
    check: bool,
}

/// Lets rustup add the target for modules, unless rustc has it.
pub(crate) fn set_up_compiler() -> Result<()> {
    let is_offline = false;
    ensure_target(&workspace::root(), is_offline)
        .map_err(|error| anyhow!("{error}\n  hint: {}", error.hint()))
}

/// Fails if the sources have changed since the prebuilt modules were last built or compared.
pub(crate) fn check_sources() -> Result<()> {
    ensure!(
        read(&prebuilt_dir().join(SOURCES))? == sources_digest()?.as_bytes(),
        "the sources of the prebuilt modules have changed: run `cargo xtask modules --check`, \
         and commit modules/prebuilt/{SOURCES}"
    );
    Ok(())
}

/// Returns a digest of the prebuilt modules and of their sources.
///
/// The comments of the library do not count. Those of a module do, because they become the descriptions in its schema.
fn sources_digest() -> Result<String> {
    let root = workspace::root();
    let mut files =
        ["prebuilt/SHA256SUMS", "examples/counter-c/counter.c", "examples/counter-c/quorate.h"]
            .map(|file| root.join("modules").join(file))
            .to_vec();
    let library = ["guest-sdk", "protocol/layout"].map(|folder| root.join(folder));
    for folder in &library {
        add_files(folder, &mut files)?;
    }
    for module in MODULES {
        add_files(&sources_dir(module), &mut files)?;
    }
    files.sort();
    let mut hasher = Sha256::new();
    for file in files {
        let mut bytes = read(&file)?;
        if library.iter().any(|folder| file.starts_with(folder)) {
            bytes = comments::remove(&file, str::from_utf8(&bytes)?)?.into_bytes();
        }
        hasher.update(file.strip_prefix(&root)?.to_string_lossy().as_bytes());
        hasher.update((bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    }
    Ok(hex::encode(hasher.finalize()) + "\n")
}

/// Adds all files in a directory, except for tests and the library for TypeScript.
fn add_files(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let path = entry?.path();
        if !path.is_dir() {
            files.push(path);
        } else if !path.ends_with("tests") && !path.ends_with("guest-sdk/typescript") {
            add_files(&path, files)?;
        }
    }
    Ok(())
}

pub(crate) fn run(arguments: &ModulesArgs) -> Result<()> {
    set_up_compiler()?;
    let compiler = compiler_version(&workspace::root())?;
    build_tools()?;
    eprintln!("building for {TARGET} with {}", compiler.trim_end());
    let built: Vec<PathBuf> = MODULES.iter().map(|module| build(module)).collect::<Result<_>>()?;
    for (module, built) in MODULES.iter().zip(&built) {
        if arguments.check { compare(module, module, built)? } else { replace(module, built)? }
    }
    if !arguments.check {
        // Record which compiler has built the new files.
        write(&prebuilt_dir().join("COMPILER"), compiler.as_bytes())?;
    }
    module_c::check()?;
    write(&prebuilt_dir().join(SOURCES), sources_digest()?.as_bytes())
}

/// Builds a module with its schema, and returns its file.
fn build(module: &str) -> Result<PathBuf> {
    let built = workspace::target_dir().join("guest").join(format!("{module}.wasm"));
    fs::copy(compile(module, &[])?, &built)
        .with_context(|| format!("write {}", built.display()))?;
    // A module can describe its types only if it is built with the feature `schema`. So build it a second time with
    // that feature. The CLI reads the schema from this build, and puts it into the first one.
    let described = compile(module, &["--features", "quorate-guest/schema"])?;
    let mut schema = Command::new(workspace::quorate());
    schema.args(["module", "schema"]).arg(&built).arg("--from").arg(described);
    process::read(&mut schema)?;
    Ok(built)
}

/// Compiles a module and returns its file. The next compilation of the module replaces it.
fn compile(module: &str, features: &[&str]) -> Result<PathBuf> {
    let root = workspace::root();
    // The modules have other flags than the workspace, so they get their own directory.
    let target_dir = workspace::target_dir().join("guest");
    let package = format!("quorate-module-{module}");
    // Each crate is both a cdylib and, for tests, an rlib. If cargo builds both, it skips link-time optimisation. So
    // ask only for the cdylib.
    process::run(
        // The paths of the sources that a module contains begin with `workspace`.
        module_cargo("rustc", &root, &target_dir, &[(&root, "workspace")], &[])
            .args(["--locked", "--profile", "guest", "--lib"])
            .args(["--crate-type", "cdylib", "--package", &package])
            .args(features),
    )?;
    let file = format!("{}.wasm", package.replace('-', "_"));
    Ok(target_dir.join(TARGET).join("guest").join(file))
}

/// Replaces a prebuilt module and its digest.
pub(crate) fn replace(module: &str, built: &Path) -> Result<()> {
    let code = read(built)?;
    println!("{module}: {} bytes", code.len());
    write(&prebuilt(module), &code)?;
    let name_suffix = format!("  {module}.wasm");
    let old_sums = fs::read_to_string(sums())?;
    let others = old_sums.lines().filter(|line| !line.ends_with(&name_suffix));
    let mut lines: Vec<String> = others.map(str::to_owned).collect();
    lines.push(sum_line(module, &code));
    // Sort by the name of the file, which follows the digest.
    lines.sort_by(|a, b| a.split_once("  ").map(|a| a.1).cmp(&b.split_once("  ").map(|b| b.1)));
    write(&sums(), (lines.join("\n") + "\n").as_bytes())
}

/// Compares a prebuilt module with a new build, by running a script with both. Also checks the prebuilt file's digest.
///
/// `script_owner` is the module whose script runs. That is `module` itself, except that `counter-c` uses `counter`.
pub(crate) fn compare(module: &str, script_owner: &str, built: &Path) -> Result<()> {
    let prebuilt = prebuilt(module);
    let line = sum_line(module, &read(&prebuilt)?);
    if !fs::read_to_string(sums())?.lines().any(|other| other == line) {
        bail!("SHA256SUMS has another digest for {module}");
    }
    // The error names the command that rebuilds this module.
    let command = if module == script_owner { "modules" } else { "module-c" };
    let script = sources_dir(script_owner).join("behaviour.jsonl");
    build_tools()?;
    let program = workspace::target_dir().join("debug/examples/compare_modules");
    let compared = process::read(Command::new(program).args([script.as_path(), &prebuilt, built]))
        .with_context(|| {
            format!("the prebuilt module {module} is out of date: run `cargo xtask {command}`")
        })?;
    println!("{module}: {}", compared.trim_end());
    Ok(())
}

/// Returns the crate of a module.
fn sources_dir(module: &str) -> PathBuf {
    let parent = match module {
        "probe" => "modules",
        "hotel" | "hotel-2" | "shards" | "shards-2" | "ticker" | "ticker-2" => "modules/examples",
        _ => "modules/built-in",
    };
    workspace::root().join(parent).join(module)
}

fn prebuilt_dir() -> PathBuf {
    workspace::root().join("modules/prebuilt")
}

fn prebuilt(module: &str) -> PathBuf {
    prebuilt_dir().join(format!("{module}.wasm"))
}

/// Builds the program that compares two builds of a module, and the program `quorate`.
///
/// They are separate from this program, because the engine takes minutes to compile, and no other
/// command needs it. They share all compiled crates with the tests.
fn build_tools() -> Result<()> {
    let targets = ["--example", "compare_modules", "--bin", "quorate"];
    process::run(workspace::cargo().arg("build").args(targets))?;
    Ok(())
}

fn sums() -> PathBuf {
    prebuilt_dir().join("SHA256SUMS")
}

/// Returns a line in the format of `sha256sum`.
fn sum_line(module: &str, code: &[u8]) -> String {
    let digest = hex::encode(Sha256::digest(code));
    format!("{digest}  {module}.wasm")
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("read {}", path.display()))
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    fs::write(path, bytes).with_context(|| format!("write {}", path.display()))
}
