//! `cargo xtask package`: builds the packages of a release, each with its script in `packaging/`.

pub(crate) mod macos;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, path, slice};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use quorate_toolchain::process;

use crate::workspace;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, clap::Args)]
pub(crate) struct PackageArgs {
    /// Package this program instead of building a release
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Build only this package
    #[arg(long, value_name = "KIND")]
    only: Option<PackageKind>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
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

    /// Returns the programs that the script needs, each with the Debian package that has it.
    fn tools(self) -> Vec<(&'static str, &'static str)> {
        let own: &[_] = match self {
            Self::Debian => &[("dpkg-shlibdeps", "dpkg-dev")],
            Self::Tarball | Self::Npm => &[],
            Self::Wheel => &[("zip", "zip")],
            Self::Image => &[("dpkg-query", "dpkg"), ("ldd", "libc-bin")],
        };
        [&[("git", "git"), ("jq", "jq"), ("readelf", "binutils")], own].concat()
    }
}

pub(crate) fn run(arguments: &PackageArgs) -> Result<()> {
    let kinds = arguments.only.as_ref().map_or_else(PackageKind::value_variants, slice::from_ref);
    // Check the tools before the build, which takes many minutes.
    kinds.iter().copied().try_for_each(check_tools)?;
    let program = match &arguments.binary {
        Some(binary) => path::absolute(binary)?,
        None => {
            let build = ["build", "--locked", "--profile", "dist", "--package", "quorate"];
            process::run(workspace::cargo().args(build))?;
            workspace::target_dir().join("dist/quorate")
        }
    };
    check_version(&program)?;
    fs::create_dir_all(workspace::target_dir())?;
    let mut packages = Vec::new();
    for kind in kinds {
        let name = kind.name();
        let mut script = Command::new(workspace::root().join(format!("packaging/{name}/build")));
        script.arg(&program).arg(VERSION).arg(workspace::target_dir());
        let package = process::read(&mut script).with_context(|| format!("build {name}"))?;
        eprint!("{name:<8} {package}");
        packages.push(package);
    }
    // Standard output has a single path, for scripts. Without `--only`, it is that of the Debian package.
    print!("{}", packages[0]);
    Ok(())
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

/// The packages get their version, manual and notices from this checkout, so the program must have its version.
fn check_version(program: &Path) -> Result<()> {
    let found = process::read(Command::new(program).arg("--version"))?;
    let expected = format!("quorate {VERSION}");
    ensure!(found.trim_end() == expected, "{} is not {expected}", program.display());
    Ok(())
}
