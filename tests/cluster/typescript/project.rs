//! Creates projects for modules in TypeScript, in temporary directories, and runs the CLI in them.
//!
//! Most projects do not run `npm install`. Their `node_modules` is a link to a shared installation in the user's
//! cache.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::{Probe, quorate_binary};
use tempfile::TempDir;

use super::guest_js;
use crate::interop::environment::Environment;

/// Starts the module that evaluates snippets of JavaScript, in the simulator.
pub(crate) fn probe() -> Probe {
    Probe::start(&node_modules()).unwrap()
}

/// Installs the packages of `guest-sdk/typescript/package.json` once, and returns their directory.
fn node_modules() -> PathBuf {
    let manifest = fs::read(guest_js().join("package.json")).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    let packages = manifest["devDependencies"].as_object().unwrap().iter();
    let packages = packages.map(|(name, version)| format!("{name}@{}", version.as_str().unwrap()));
    let packages = packages.collect::<Vec<_>>().join(" ");
    let name = format!("node-guest-js-{:.8}", blake3::hash(packages.as_bytes()).to_hex());
    // The second argument is a script that checks whether the installation works.
    Environment::node_with(&name, "require('esbuild')", &packages).file("node_modules")
}

/// Returns the exit code, and standard output followed by standard error.
pub(crate) fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

/// Runs a command that must succeed. Returns standard output followed by standard error.
#[track_caller]
pub(crate) fn succeeded(command: &mut Command) -> String {
    let (code, text) = run(command);
    assert_eq!(code, Some(0), "{command:?}\n{text}");
    text
}

/// A project in a temporary directory, which is deleted when this value is dropped.
pub(crate) struct Project {
    directory: TempDir,
    /// The `quorate` that builds the module.
    builder: PathBuf,
}

impl Project {
    pub(super) fn empty() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), builder: quorate_binary() }
    }

    /// Runs `quorate new`, and leaves out `node_modules`. The module is called `counter`, whatever the template is.
    pub(super) fn without_packages(template: &str) -> Self {
        Self::empty().filled(template)
    }

    fn filled(self, template: &str) -> Self {
        let new = ["new", ".", "--language", "ts", "--name", "counter", "--template", template];
        succeeded(self.command(&self.builder).args(new));
        self
    }

    /// Returns a counter that another release creates and builds.
    pub(super) fn counter_of(release: PathBuf) -> Self {
        Self { builder: release, ..Self::empty() }.filled("counter").with_packages()
    }

    pub(super) fn counter() -> Self {
        Self::of_template("counter")
    }

    /// Returns a counter that can replace the built-in one, whose query has no name.
    pub(crate) fn like_built_in_counter() -> Self {
        let project = Self::counter();
        let source = fs::read_to_string(project.path("src/module.ts")).unwrap();
        project.set_module(&source.replace("query({", "query({ unnamed: true,"));
        project
    }

    pub(crate) fn of_template(template: &str) -> Self {
        Self::without_packages(template).with_packages()
    }

    /// Copies `guest-sdk/typescript/`, so that its tests leave no files in the repository.
    pub(super) fn copy_of_guest_js() -> Self {
        let project = Self::empty();
        let entries = fs::read_dir(guest_js()).unwrap().map(|entry| entry.unwrap().path());
        let sources =
            entries.filter(|path| !path.ends_with("node_modules") && !path.ends_with("target"));
        succeeded(Command::new("cp").arg("-R").args(sources).arg(project.directory.path()));
        project.with_packages()
    }

    /// Unpacks a project that a release has created.
    pub(crate) fn unpack(archive: &Path) -> Self {
        let project = Self::empty();
        quorate_tests::release::unpack(archive, project.directory.path()).unwrap();
        project.with_packages()
    }

    /// Links the shared packages into the project.
    fn with_packages(self) -> Self {
        symlink(node_modules(), self.path("node_modules")).unwrap();
        self
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Writes a file, and creates its directory if necessary.
    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    /// Replaces the module. Removes the tests, which would have type errors.
    pub(crate) fn set_module(&self, source: &str) {
        let _ = fs::remove_dir_all(self.path("tests"));
        fs::write(self.path("src/module.ts"), source).unwrap();
    }

    /// Returns a command that runs in the project.
    pub(crate) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.directory);
        command
    }

    /// Returns a command that runs a program from `node_modules`, such as `tsc`.
    pub(crate) fn tool(&self, name: &str) -> Command {
        self.command(self.path("node_modules/.bin").join(name))
    }

    pub(crate) fn quorate(&self, arguments: &[&str]) -> Command {
        let mut quorate = self.command(quorate_binary());
        quorate.args(arguments);
        quorate
    }

    /// Builds the module, and returns the path of its file.
    pub(crate) fn build(&self) -> String {
        succeeded(self.command(&self.builder).args(["module", "build"]));
        self.path("target/counter.wasm").display().to_string()
    }
}
