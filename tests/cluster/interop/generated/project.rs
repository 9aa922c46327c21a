//! A temporary directory in which a test generates clients, and checks and runs programs that use them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::{Cluster, quorate, succeed};
use tempfile::TempDir;

use super::super::environment::Environment;

/// Returns the path of a file of these tests. A program is beside the client for its language.
pub(super) fn source(file: &str) -> PathBuf {
    let directory = match file.rsplit('.').next() {
        Some("py") => "client/python/tests",
        Some("js" | "mjs" | "ts") => "client/typescript/tests",
        _ => "tests/cluster/interop/generated",
    };
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory).join(file)
}

/// Returns the text of a program.
pub(super) fn program(file: &str) -> String {
    fs::read_to_string(source(file)).unwrap()
}

/// The directory, with the tools for TypeScript and Python. It is kept if the test fails.
pub(super) struct Project {
    directory: TempDir,
    node: Environment,
    python: Environment,
}

impl Project {
    pub(super) fn new() -> Self {
        let project = Self {
            node: Environment::typescript(),
            python: Environment::mypy(),
            directory: TempDir::new().unwrap(),
        };
        project.copy(&["node.d.ts"]);
        project
    }

    /// Compiles `main.ts` and writes `main.py`. Both import the client of the cluster as `client`.
    pub(super) fn with_programs(cluster: &Cluster, typescript: &str, python: &str) -> Self {
        let project = Self::new();
        for (language, program) in [("ts", typescript), ("py", python)] {
            let client = succeed(&mut cluster.quorate_command(&["generate", language]));
            project.write(&format!("client.{language}"), client);
            project.write(&format!("main.{language}"), program);
        }
        project.compile("main.ts");
        project
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    pub(super) fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(file), content).unwrap();
    }

    /// Copies files from their [`source`].
    pub(super) fn copy(&self, files: &[&str]) {
        for file in files.iter().map(|file| source(file)) {
            let copy = self.directory.path().join(file.file_name().unwrap());
            fs::copy(file, copy).unwrap();
        }
    }

    /// Runs a command of the CLI in the directory. It must succeed.
    pub(super) fn quorate(&self, arguments: &[&str]) {
        succeed(quorate().args(arguments).current_dir(&self.directory));
    }

    /// Generates the clients `NAME.ts` and `NAME.py` for the module in a file.
    pub(super) fn generate(&self, name: &str, module: &str, flags: &[&str]) {
        for language in ["ts", "py"] {
            let out = format!("{name}.{language}");
            self.quorate(
                &[&["generate", language, "--module", module, "--out", &out], flags].concat(),
            );
        }
    }

    /// Like [`Self::generate`], for clients that share the runtime of their language.
    pub(super) fn generate_with_runtime(&self, name: &str, module: &str, flags: &[&str]) {
        for (language, import) in [("ts", "./runtime.js"), ("py", "runtime")] {
            let out = format!("{name}.{language}");
            let files = ["--module", module, "--out", &out, "--runtime", import];
            self.quorate(&[&["generate", language], &files[..], flags].concat());
        }
    }

    /// Checks a program in TypeScript, and writes it as JavaScript.
    pub(super) fn compile(&self, file: &str) {
        succeed(
            self.node
                .command()
                .arg(self.node.file("node_modules/typescript/bin/tsc"))
                .args(["--strict", "--skipLibCheck", "--target", "es2022", "--lib", "es2022,dom"])
                .args(["--module", "commonjs", "node.d.ts", file])
                .current_dir(&self.directory),
        );
    }

    pub(super) fn check_python(&self, file: &str) {
        let mypy = ["-m", "mypy", "--strict", file];
        succeed(self.python.command().args(mypy).current_dir(&self.directory));
    }

    /// Checks `NAME.ts` and `NAME.py`, and runs both.
    pub(super) fn check_and_run(&self, name: &str, arguments: &[String]) {
        let python = format!("{name}.py");
        self.compile(&format!("{name}.ts"));
        self.check_python(&python);
        succeed(self.command(&format!("{name}.js")).args(arguments));
        succeed(self.command(&python).args(arguments));
    }

    /// Returns a command that runs a file in JavaScript or Python.
    pub(super) fn command(&self, file: &str) -> Command {
        let environment = if file.ends_with(".py") { &self.python } else { &self.node };
        let mut command = environment.command();
        command.arg(self.path(file));
        command
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the programs were kept in {}", self.directory.path().display());
            self.directory.disable_cleanup(true);
        }
    }
}

/// Returns the path of a module in `modules/prebuilt/`.
pub(super) fn prebuilt(module: &str) -> String {
    format!("{}/../modules/prebuilt/{module}.wasm", env!("CARGO_MANIFEST_DIR"))
}
