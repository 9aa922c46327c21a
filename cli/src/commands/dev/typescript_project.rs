//! Builds a module in TypeScript for `quorate dev --watch`. The result is the same module that
//! `quorate module build` produces.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_engine::Engine;

use super::background::{ProcessGroup, blocking};
use super::build::Build;
use super::sources::Sources;
use crate::error::Result;
use crate::module_file::admission::{check_rules, limits_for};
use crate::typescript::{BuildScript, no_module, node_error};

/// The tests are watched because the build checks their types too. `npm install` writes `.package-lock.json`.
const WATCHED: [&str; 5] =
    ["package.json", "tsconfig.json", "src", "tests", "node_modules/.package-lock.json"];

pub(super) struct TypeScriptProject {
    directory: PathBuf,
    engine: Engine,
    /// The files that the last build read. A failed build may have stopped early, so it only adds to them.
    inputs: BTreeSet<PathBuf>,
}

impl TypeScriptProject {
    pub(super) fn new(directory: PathBuf, engine: Engine) -> Self {
        Self { directory, engine, inputs: BTreeSet::new() }
    }

    /// Turns a path in the project into a path from the current directory, without a leading `./`.
    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        let path = self.directory.join(file);
        path.strip_prefix(".").unwrap_or(&path).to_owned()
    }

    pub(super) fn sources(&self) -> Sources {
        let mut paths: Vec<PathBuf> = WATCHED.iter().map(|file| self.path(file)).collect();
        paths.extend(self.inputs.iter().cloned());
        Sources { paths, extensions: &["ts", "mts", "js", "mjs", "json"] }
    }

    pub(super) async fn build(&mut self) -> Result<Build> {
        let directory = self.directory.clone();
        let script = blocking(move || BuildScript::new(&directory)).await?;
        let mut command = tokio::process::Command::from(script.command(&self.directory));
        let node = command.process_group(0).spawn().map_err(|error| node_error(&error))?;
        // If this future is dropped, the group ends Node.js and its children.
        let mut group = ProcessGroup(node);
        let status = group.0.wait().await;
        drop(group);
        let inputs = script.inputs();
        let root = self.directory.canonicalize().unwrap_or_default();
        self.inputs.extend(inputs.iter().cloned());
        self.inputs.extend(directories_outside(&inputs, &root));
        let project = blocking(move || script.result(status)).await?;
        let module = project.main.ok_or_else(no_module)?;
        // The loop writes the generated clients itself.
        let is_client =
            |file: &PathBuf| project.clients.iter().any(|name| root.join(name) == *file);
        self.inputs = inputs.into_iter().filter(|file| !is_client(file)).collect();
        // Check the module as a node would. `target` is the path of its file, and names it in errors.
        check_rules(&self.engine, &module.target, &module.code, &limits_for(&module.code))?;
        // `clients` are the files of the generated clients that the project asks for. `worker` is the main file of a
        // program that does the module's jobs.
        Ok(Build {
            code: module.code.into(),
            clients: project.clients.iter().map(|client| self.path(client)).collect(),
            has_separate_runtime: project.has_separate_runtime,
            worker: project.worker.map(|worker| self.path(worker)),
        })
    }
}

/// Returns the directories of the author's files outside the project `root`. A failed build may be waiting for a new
/// file there.
fn directories_outside(files: &[PathBuf], root: &Path) -> Vec<PathBuf> {
    let is_outside = |directory: &&Path| {
        let is_installed = directory.iter().any(|name| name == "node_modules");
        !is_installed && !directory.starts_with(root) && !root.starts_with(directory)
    };
    files.iter().filter_map(|file| file.parent()).filter(is_outside).map(Path::to_owned).collect()
}
