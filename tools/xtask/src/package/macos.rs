//! `cargo xtask check-macos`: type-checks the CLI for macOS, on Linux.
//!
//! Installs Rust with its standard library for macOS from conda-forge, and Zig from PyPI, in the user's
//! cache directory. Zig compiles the C code of dependencies, because it has the headers of macOS.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use quorate_toolchain::{cache_dir, process};

use crate::{python, workspace};

const TARGET: &str = "aarch64-apple-darwin";
/// The standard library must be of exactly the compiler's version.
const RUST: &str = "1.96.0";
const ZIG: &str = "0.17";

pub(crate) fn check() -> Result<()> {
    let cache = cache_dir()?.with_file_name("quorate-tests");
    let (rust, python) = (install_rust(&cache)?, python::with_package("ziglang", ZIG)?);
    let zig = format!("{} -m ziglang", python.display());
    let mut cargo = Command::new(rust.join("cargo"));
    cargo
        .current_dir(workspace::root())
        .args(["check", "--locked", "--keep-going", "--package", "quorate", "--target", TARGET])
        // This compiler can reuse nothing of other builds, so it need not wait for their lock.
        .arg("--target-dir")
        .arg(workspace::target_dir().join(TARGET))
        .env("RUSTC", rust.join("rustc"))
        .env_remove("LD_LIBRARY_PATH")
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", "cc")
        .env(format!("CC_{TARGET}"), format!("{zig} cc -target aarch64-macos"))
        .env(format!("AR_{TARGET}"), format!("{zig} ar"))
        // Otherwise the crate `cc` looks for Xcode, and adds options that only Apple's compiler knows.
        .env("CRATE_CC_NO_DEFAULTS", "1");
    Ok(process::run(&mut cargo)?)
}

/// Returns the directory with cargo and rustc.
fn install_rust(cache: &Path) -> Result<PathBuf> {
    let prefix = cache.join(format!("rust-macos-{RUST}"));
    if !prefix.join("bin/cargo").exists() || !prefix.join("lib/rustlib").join(TARGET).exists() {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        create.args([format!("rust={RUST}"), format!("rust-std-{TARGET}={RUST}")]);
        process::run(&mut create).context("install Rust for macOS, which needs micromamba")?;
    }
    Ok(prefix.join("bin"))
}
