//! `cargo xtask package`: builds the packages of a release, each with its script in `packaging/`.
//!
//! For each target system, it compiles `quorate` or takes a program from `--binary`, and builds each kind of package
//! that this system has. If that gives several container images, it also merges them into one image for all their CPUs.

mod target;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, path};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use quorate_toolchain::process;

use crate::workspace;
use target::Target;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, clap::Args)]
pub(crate) struct PackageArgs {
    /// Compile for this system instead of this machine's. Can be repeated
    #[arg(long)]
    target: Vec<Target>,
    /// Package this program instead of compiling one. Can be repeated
    #[arg(long, value_name = "FILE", conflicts_with = "target")]
    binary: Vec<PathBuf>,
    /// Build only this package
    #[arg(long, value_name = "KIND")]
    only: Option<PackageKind>,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum PackageKind {
    Debian,
    Tarball,
    Npm,
    Wheel,
    Image,
}

impl PackageKind {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn exists_for(self, target: Target) -> bool {
        target != Target::Macos || !matches!(self, Self::Debian | Self::Image)
    }

    /// Returns the programs that the build script of this kind needs, each with the Debian package that has it.
    fn tools(self) -> Vec<(&'static str, &'static str)> {
        let own: &[_] = match self {
            Self::Debian => &[("dpkg-gencontrol", "dpkg-dev")],
            Self::Tarball | Self::Npm => &[],
            Self::Wheel => &[("zip", "zip")],
            Self::Image => &[("dpkg-query", "dpkg")],
        };
        [&[("git", "git"), ("jq", "jq"), ("readelf", "binutils")], own].concat()
    }
}

pub(crate) fn run(arguments: &PackageArgs) -> Result<()> {
    let targets = targets(arguments)?;
    let kinds = wanted_kinds(arguments.only, &targets);
    ensure!(!kinds.is_empty(), "macOS has only the packages tarball, npm and wheel");
    // Check the tools before the build, which takes many minutes.
    kinds.iter().copied().try_for_each(check_tools)?;
    fs::create_dir_all(workspace::target_dir())?;

    let mut packages = Vec::new();
    let mut images = Vec::new();
    for (index, &target) in targets.iter().enumerate() {
        let program = match arguments.binary.get(index) {
            Some(binary) => path::absolute(binary)?,
            None => compile(target)?,
        };
        // A program for another system cannot tell its version here.
        if Some(target) == Target::native() {
            check_version(&program)?;
        }
        for &kind in kinds.iter().filter(|kind| kind.exists_for(target)) {
            let mut build = script(&format!("{}/build", kind.name()));
            build.arg(&program).arg(VERSION).arg(workspace::target_dir());
            let package = make_package(kind, &mut build)?;
            if kind == PackageKind::Image {
                images.push(package.clone());
            }
            packages.push(package);
        }
    }
    if images.len() > 1 {
        let mut merge = script("image/merge");
        merge.arg(VERSION).arg(workspace::target_dir()).args(&images);
        make_package(PackageKind::Image, &mut merge)?;
    }
    // All paths have gone to standard error. Standard output gets only the first, so that a script can use it. For
    // Linux without `--only`, this is the Debian package.
    println!("{}", packages[0].display());
    Ok(())
}

/// Returns the systems that get packages. With `--binary`, they are in the order of the programs.
fn targets(arguments: &PackageArgs) -> Result<Vec<Target>> {
    if !arguments.binary.is_empty() {
        return arguments.binary.iter().map(|program| Target::of_program(program)).collect();
    }
    if !arguments.target.is_empty() {
        return Ok(arguments.target.clone());
    }
    Ok(vec![Target::native().context("packages are built on Linux, on x86-64 or AArch64")?])
}

/// Returns the kinds of package that at least one of `targets` has. With `only`, all other kinds are left out.
fn wanted_kinds(only: Option<PackageKind>, targets: &[Target]) -> Vec<PackageKind> {
    let mut kinds = match only {
        Some(kind) => vec![kind],
        None => PackageKind::value_variants().to_vec(),
    };
    kinds.retain(|kind| targets.iter().any(|target| kind.exists_for(*target)));
    kinds
}

/// Creates a command that runs a script of `packaging/`.
fn script(name: &str) -> Command {
    let mut script = Command::new(workspace::root().join("packaging").join(name));
    // Remove the variables that `cargo run` has set for xtask, or a cargo inside the script would rebuild many crates.
    workspace::hide_xtask(&mut script);
    script
}

/// Compiles `quorate` for `target`, and returns the path of the program.
fn compile(target: Target) -> Result<PathBuf> {
    let program = process::read(script("compile").arg(target.triple()).stderr(Stdio::inherit()))?;
    Ok(program.trim_end().into())
}

/// Runs a script that prints the path of its package. Shows this path, and returns it.
fn make_package(kind: PackageKind, script: &mut Command) -> Result<PathBuf> {
    let name = kind.name();
    let package = process::read(script).with_context(|| format!("build {name}"))?;
    eprint!("{name:<8} {package}");
    Ok(package.trim_end().into())
}

fn check_tools(kind: PackageKind) -> Result<()> {
    let path = env::var_os("PATH").unwrap_or_default();
    for (tool, debian) in kind.tools() {
        if !env::split_paths(&path).any(|directory| directory.join(tool).is_file()) {
            bail!(
                "the package `{}` needs the program {tool}; on Debian, apt-get install {debian}. \
                 --only KIND builds a single package",
                kind.name()
            );
        }
    }
    Ok(())
}

/// Fails unless the program has the version of this checkout, which gives packages their version, manual and notices.
fn check_version(program: &Path) -> Result<()> {
    let found = process::read(Command::new(program).arg("--version"))?;
    let expected = format!("quorate {VERSION}");
    ensure!(found.trim_end() == expected, "{} is not {expected}", program.display());
    Ok(())
}
