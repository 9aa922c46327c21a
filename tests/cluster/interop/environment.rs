//! Python and Node.js with libraries, installed once in the user's cache folder.
//!
//! If they cannot be installed, the tests are skipped.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use quorate_tests::skipped;
use quorate_toolchain::{cache_dir, process};

/// An interpreter with its library.
pub(crate) struct Environment {
    folder: PathBuf,
    language: Language,
    /// Code that fails without the library.
    check: &'static str,
}

#[derive(Clone, Copy)]
enum Language {
    Python,
    Node,
}

impl Environment {
    /// Calls one of the functions below. If it fails, reports that `test` is skipped, and returns
    /// `None`.
    pub(crate) fn install(set_up: fn() -> Result<Self>, test: &str) -> Option<Self> {
        set_up().inspect_err(|why| skipped(format_args!("{test}: {why:#}"))).ok()
    }

    /// Installs pyzmq, which contains libzmq.
    pub(crate) fn python() -> Result<Self> {
        Self::python_with("python-pyzmq-27", "import zmq", "pyzmq>=27,<28")
    }

    /// Installs mypy, which checks types.
    pub(crate) fn mypy() -> Result<Self> {
        Self::python_with("python-mypy-1", "import mypy", "mypy>=1.18,<2")
    }

    /// Installs Ruff, which lints Python.
    pub(crate) fn ruff() -> Result<Self> {
        Self::python_with("python-ruff-0.14", "import ruff", "ruff>=0.14,<0.15")
    }

    /// Installs a program that checks OpenAPI documents.
    pub(crate) fn openapi() -> Result<Self> {
        let name = "python-openapi-spec-validator-0";
        Self::python_with(name, "import openapi_spec_validator", "openapi-spec-validator>=0.7,<1")
    }

    /// Installs the compiler of Zig.
    pub(crate) fn zig() -> Result<Self> {
        Self::python_with("python-ziglang-0.17", "import ziglang", "ziglang>=0.17,<0.18")
    }

    fn python_with(name: &str, check: &'static str, package: &str) -> Result<Self> {
        Self::prepare(name, Language::Python, check, |folder| {
            process::read(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
            let pip = ["-m", "pip", "install", "--quiet", "--only-binary", ":all:"];
            process::read(Command::new(folder.join("bin/python")).args(pip).arg(package))?;
            Ok(())
        })
    }

    /// Installs zeromq for Node.js. Its libzmq has CLIENT sockets.
    pub(crate) fn node() -> Result<Self> {
        Self::node_with("node-zeromq-6", "require('zeromq/draft').Client", "zeromq@6")
    }

    /// Installs the compiler of TypeScript.
    pub(crate) fn typescript() -> Result<Self> {
        Self::node_with("node-typescript-5", "require('typescript')", "typescript@5")
    }

    /// Installs Biome, which lints JavaScript.
    pub(crate) fn biome() -> Result<Self> {
        let check = "require.resolve('@biomejs/biome/bin/biome')";
        Self::node_with("node-biome-2.6", check, "@biomejs/biome@2.6")
    }

    /// Installs Playwright for Node.js. Chromium must be installed already.
    pub(crate) fn browser() -> Result<Self> {
        process::read(Command::new("chromium").arg("--version"))?;
        Self::node_with("node-playwright-1", "require('playwright-core')", "playwright-core@1")
    }

    /// Installs the dependencies of the ledger's page, an OpenID Connect provider, and Playwright.
    pub(crate) fn web() -> Result<Self> {
        process::read(Command::new("chromium").arg("--version"))?;
        let packages = "oidc-client-ts@3 typescript@5 vite@8 oidc-provider@9 playwright-core@1";
        Self::node_with("node-web-1", "require('oidc-provider'); require('vite')", packages)
    }

    /// Installs the compiler of AssemblyScript.
    pub(crate) fn assemblyscript() -> Result<Self> {
        let check = "require.resolve('assemblyscript/bin/asc.js')";
        Self::node_with("node-assemblyscript-0.28", check, "assemblyscript@0.28")
    }

    /// `packages` has spaces between the names.
    pub(crate) fn node_with(name: &str, check: &'static str, packages: &str) -> Result<Self> {
        Self::prepare(name, Language::Node, check, |folder| {
            process::read(Command::new("node").arg("--version"))?;
            let npm = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
            process::read(Command::new("npm").args(npm).arg(folder).args(packages.split(' ')))?;
            Ok(())
        })
    }

    /// Installs the environment `name`, unless it exists and works.
    fn prepare(
        name: &str,
        language: Language,
        check: &'static str,
        set_up: impl Fn(&Path) -> Result<()>,
    ) -> Result<Self> {
        let cache = cache_dir()?.with_file_name("quorate-tests");
        fs::create_dir_all(&cache)?;
        // Other processes wait.
        let lock = File::create(cache.join(format!("{name}.lock")))?;
        lock.lock()?;
        let folder = cache.join(name);
        let environment = Self { folder, language, check };
        if environment.loads_library().is_err() {
            if environment.folder.exists() {
                fs::remove_dir_all(&environment.folder)?;
            }
            fs::create_dir_all(&environment.folder)?;
            set_up(&environment.folder)?;
            environment.loads_library()?;
        }
        Ok(environment)
    }

    fn loads_library(&self) -> Result<()> {
        let option = match self.language {
            Language::Python => "-c",
            Language::Node => "-e",
        };
        process::read(self.command().args([option, self.check]))?;
        Ok(())
    }

    /// Returns the path of a file that the library has installed.
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.folder.join(path)
    }

    /// Returns a command that starts the interpreter.
    pub(crate) fn command(&self) -> Command {
        match self.language {
            Language::Python => Command::new(self.folder.join("bin/python")),
            Language::Node => {
                let mut node = Command::new("node");
                node.env("NODE_PATH", self.folder.join("node_modules"));
                node
            }
        }
    }
}
