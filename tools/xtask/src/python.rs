//! Installs tools from PyPI, each in a virtual environment in the user's cache directory.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use quorate_toolchain::{cache_dir, process};

/// Returns the path of a Python interpreter that can import `package`. The package's version begins with `version`.
pub(crate) fn with_package(package: &str, version: &str) -> Result<PathBuf> {
    let environment = cache_dir()?.join(format!("python-{package}-{version}"));
    let python = environment.join("bin/python");
    let import = format!("import {package}");
    let is_installed = process::read(Command::new(&python).arg("-c").arg(import)).is_ok();
    if !is_installed {
        process::run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
        let install = ["-m", "pip", "install", "--quiet", "--only-binary", ":all:"];
        process::run(Command::new(&python).args(install).arg(format!("{package}=={version}.*")))?;
    }
    Ok(python)
}
