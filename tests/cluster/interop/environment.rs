//! Environments of Python and Node.js with the libraries that tests need.
//!
//! Each is installed once, in the user's cache directory. If the installation fails, so does the test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::succeed;
use quorate_toolchain::cache_dir;

/// An interpreter with its installed libraries.
pub(crate) struct Environment {
    folder: PathBuf,
    language: Language,
}

#[derive(Clone, Copy, PartialEq)]
enum Language {
    Python,
    Node,
}

impl Environment {
    /// Installs pyzmq, which contains libzmq.
    pub(crate) fn python() -> Self {
        Self::python_with("python-pyzmq-27", "import zmq", "pyzmq>=27,<28")
    }

    /// Installs mypy, which checks types.
    pub(crate) fn mypy() -> Self {
        Self::python_with("python-mypy-2", "import mypy", "mypy>=2.5,<3")
    }

    /// Installs a program that checks OpenAPI documents.
    pub(crate) fn openapi() -> Self {
        let name = "python-openapi-spec-validator-0.9";
        Self::python_with(name, "import openapi_spec_validator", "openapi-spec-validator>=0.9,<1")
    }

    /// Installs OpenTelemetry's own decoder of OTLP.
    pub(crate) fn opentelemetry() -> Self {
        let check = "import opentelemetry.proto.collector.trace.v1.trace_service_pb2";
        Self::python_with("python-opentelemetry-proto-1", check, "opentelemetry-proto>=1.46,<2")
    }

    /// Installs the compiler of Zig.
    pub(crate) fn zig() -> Self {
        Self::python_with("python-ziglang-0.17", "import ziglang", "ziglang>=0.17,<0.18")
    }

    /// Installs a package from PyPI in a virtual environment. See [`Self::prepare`] for `name` and `check`.
    fn python_with(name: &str, check: &str, package: &str) -> Self {
        Self::prepare(name, Language::Python, check, |folder| {
            succeed(Command::new("python3").args(["-m", "venv"]).arg(folder));
            let pip = ["-m", "pip", "install", "--quiet", "--only-binary", ":all:"];
            succeed(Command::new(folder.join("bin/python")).args(pip).arg(package));
        })
    }

    /// Installs zeromq for Node.js. Its libzmq has CLIENT sockets.
    pub(crate) fn node() -> Self {
        Self::node_with("node-zeromq-6", "require('zeromq/draft').Client", "zeromq@6")
    }

    /// Installs the compiler of TypeScript.
    pub(crate) fn typescript() -> Self {
        Self::node_with("node-tsc-7", "require('typescript')", "typescript@7")
    }

    /// Installs Playwright for Node.js. Chromium must be installed already.
    pub(crate) fn browser() -> Self {
        succeed(Command::new("chromium").arg("--version"));
        Self::node_with("node-playwright-1", "require('playwright-core')", "playwright-core@1")
    }

    /// Installs the dependencies of the web page in the template `ledger`, an OpenID Connect provider, and Playwright.
    pub(crate) fn web() -> Self {
        succeed(Command::new("chromium").arg("--version"));
        let packages = "oidc-client-ts@3 typescript@7 vite@8 oidc-provider@9 playwright-core@1";
        Self::node_with("node-web-2", "require('oidc-provider'); require('vite')", packages)
    }

    /// Installs the dependencies of the template `shop`, an OpenID Connect provider, and Playwright.
    pub(crate) fn react() -> Self {
        succeed(Command::new("chromium").arg("--version"));
        let packages = "esbuild@0.28 typescript@7 @types/node@26 react@19 react-dom@19 @types/react@19 \
                        @types/react-dom@19 oidc-client-ts@3 vite@8 oidc-provider@9 playwright-core@1";
        Self::node_with("node-react-2", "require('oidc-provider'); require('react-dom')", packages)
    }

    /// Installs the compiler of AssemblyScript.
    pub(crate) fn assemblyscript() -> Self {
        let check = "require.resolve('assemblyscript/bin/asc.js')";
        Self::node_with("node-assemblyscript-0.28", check, "assemblyscript@0.28")
    }

    /// Installs packages from npm, whose names are separated by spaces. See [`Self::prepare`] for `name` and
    /// `check`.
    pub(crate) fn node_with(name: &str, check: &str, packages: &str) -> Self {
        Self::prepare(name, Language::Node, check, |folder| {
            let npm = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
            succeed(Command::new("npm").args(npm).arg(folder).args(packages.split(' ')));
        })
    }

    /// Calls `set_up` to install the environment `name`, unless it exists and works. `check` is a line of code that
    /// fails if a library is missing.
    fn prepare(name: &str, language: Language, check: &str, set_up: impl Fn(&Path)) -> Self {
        let cache = cache_dir().unwrap().with_file_name("quorate-tests");
        fs::create_dir_all(&cache).unwrap();
        // Tests in other processes wait until the installation has finished.
        let lock = File::create(cache.join(format!("{name}.lock"))).unwrap();
        lock.lock().unwrap();
        let environment = Self { folder: cache.join(name), language };
        let mut load = environment.command();
        load.args([if language == Language::Python { "-c" } else { "-e" }, check]);
        if !load.output().is_ok_and(|output| output.status.success()) {
            // Remove a broken installation, if there is one.
            let _ = fs::remove_dir_all(&environment.folder);
            fs::create_dir_all(&environment.folder).unwrap();
            set_up(&environment.folder);
            succeed(&mut load);
        }
        environment
    }

    /// Returns the path of an installed file, given its path inside the environment.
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
