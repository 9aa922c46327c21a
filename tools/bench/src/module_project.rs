//! Builds the modules in `bank/`, `wholesale/` and `tasks/`, which `compare` measures.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use quorate_tests::succeed;
use tempfile::TempDir;

/// A temporary project from `quorate new`. It has the library for modules of that `quorate`.
pub(crate) struct ModuleProject {
    quorate: PathBuf,
    /// The name of the module.
    name: &'static str,
    directory: TempDir,
    /// The path of the module's source in the project.
    source_file: &'static str,
}

impl ModuleProject {
    pub(crate) fn typescript(quorate: &Path, name: &'static str) -> Result<Self> {
        let project = Self::new(quorate, name, "ts", "src/module.ts")?;
        project.run(Path::new("npm"), &["install", "--no-audit", "--prefer-offline"]);
        Ok(project)
    }

    pub(crate) fn rust(quorate: &Path, name: &'static str) -> Result<Self> {
        Self::new(quorate, name, "rust", "src/lib.rs")
    }

    fn new(
        quorate: &Path,
        name: &'static str,
        language: &str,
        source_file: &'static str,
    ) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let project = Self { quorate: quorate.canonicalize()?, name, directory, source_file };
        project.run(&project.quorate, &["new", ".", "--language", language, "--name", name]);
        // These tests belong to the template's module, which `build` replaces.
        fs::remove_dir_all(project.directory.path().join("tests"))?;
        Ok(project)
    }

    /// Returns true if the project's library has `#[derive(Row)]`, which is new in 0.1.6.
    pub(crate) fn has_row_derive(&self) -> bool {
        // Up to 0.1.6, a project had the sources of the library.
        let macros = self.directory.path().join("sdk/guest-sdk/macros/src");
        !macros.exists() || macros.join("row.rs").exists()
    }

    /// Builds `source`, and copies the module to `file`.
    pub(crate) fn build(&self, source: &str, file: &Path) -> Result<()> {
        let directory = self.directory.path();
        fs::write(directory.join(self.source_file), source)?;
        self.run(&self.quorate, &["module", "build"]);
        fs::copy(directory.join(format!("target/{}.wasm", self.name)), file)?;
        Ok(())
    }

    fn run(&self, program: &Path, arguments: &[&str]) {
        let mut command = Command::new(program);
        // With this variable, a module in Rust would be written outside the project.
        command.env_remove("CARGO_TARGET_DIR");
        succeed(command.args(arguments).current_dir(self.directory.path()));
    }
}
