//! Builds a module in TypeScript for `quorate dev --watch`. It equals that of `quorate module build`.

use std::path::{Path, PathBuf};

use quorate_engine::Engine;

use super::background::{ProcessGroup, blocking};
use super::sources::Sources;
use super::watch::{Build, Project};
use crate::error::{CliError, Result};
use crate::module_file::admission::check_rules;
use crate::typescript::{BuildScript, node_error};

/// tsc also checks the tests. `npm install` writes the last file.
const WATCHED: [&str; 6] =
    ["package.json", "tsconfig.json", "src", "sdk", "tests", "node_modules/.package-lock.json"];

pub(super) struct TypeScriptProject {
    directory: PathBuf,
    engine: Engine,
    /// The files that the last successful build read.
    bundled: Vec<PathBuf>,
}

impl TypeScriptProject {
    pub(super) fn new(directory: PathBuf, engine: Engine) -> Self {
        Self { directory, engine, bundled: Vec::new() }
    }

    /// Returns the path of a file of the project, from the working directory.
    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        let path = self.directory.join(file);
        path.strip_prefix(".").unwrap_or(&path).to_owned()
    }
}

impl Project for TypeScriptProject {
    fn sources(&self) -> Sources {
        let paths = WATCHED.iter().map(PathBuf::from).chain(self.bundled.iter().cloned());
        Sources {
            paths: paths.map(|it| self.path(it)).collect(),
            extensions: &["ts", "mts", "js", "mjs", "json"],
        }
    }

    async fn build(&mut self) -> Result<Build> {
        let script = BuildScript::new()?;
        let mut node = tokio::process::Command::from(script.command(&self.directory));
        let node = node.process_group(0).spawn().map_err(|error| node_error(&error))?;
        let status = ProcessGroup(node).0.wait().await;
        let project = blocking(move || script.result(status)).await?;
        let module = project.main.ok_or_else(|| CliError::host("the build has no module"))?;
        self.bundled = module.sources;
        check_rules(&self.engine, &module.target, &module.code)?;
        let clients = project.clients.iter().map(|it| self.path(it)).collect();
        let worker = project.worker.map(|it| self.path(it));
        Ok(Build { code: module.code.into(), clients, worker })
    }
}
