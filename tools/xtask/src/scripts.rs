//! Lints all scripts: shell with ShellCheck, Python with Ruff, and JavaScript and TypeScript with Biome.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_toolchain::{cache_dir, process};

use crate::{python, sources, workspace};

const RUFF_VERSION: &str = "0.17.9";

/// These files are not linted.
const EXCEPTIONS: [&str; 9] = [
    // Biome cannot parse AssemblyScript.
    "modules/examples/counter-assemblyscript/counter.ts",
    // Old scripts of tests. Add no others.
    "cli/tests/cli/templates/walkthrough.sh",
    "tests/cluster/interop/cluster_client.js",
    "tests/cluster/interop/wire.js",
    "tests/cluster/interop/zio_client.js",
    "tests/cluster/production/package.sh",
    "tests/cluster/production/scp",
    "tests/cluster/production/ssh",
    "tests/cluster/production/systemctl",
];

pub(crate) fn lint() -> Result<()> {
    let mut linters = Linters::new()?;
    for name in sources::list()? {
        if !EXCEPTIONS.contains(&name.as_str()) {
            linters.add(&name);
        }
    }
    linters.run()
}

/// The commands of the linters, which collect their files as arguments.
struct Linters {
    root: PathBuf,
    shellcheck: Command,
    ruff: Command,
    biome_program: PathBuf,
    /// Biome runs once in each directory with a `biome.json`, and once in the root for all other files.
    biome_runs: BTreeMap<PathBuf, Command>,
}

impl Linters {
    fn new() -> Result<Self> {
        let root = workspace::root();
        let mut shellcheck = Command::new("shellcheck");
        shellcheck.arg("--external-sources").current_dir(&root);
        let mut ruff = Command::new(python::with_package("ruff", RUFF_VERSION)?);
        ruff.args(["-m", "ruff", "check", "--no-cache", "--quiet"]).current_dir(&root);
        // Ruff's default rules change with its releases.
        ruff.args(["--select", "E4,E7,E9,F"]);
        let biome_program = install_biome()?;
        Ok(Self { root, shellcheck, ruff, biome_program, biome_runs: BTreeMap::new() })
    }

    /// Gives a file to its linter, if it is a script. `name` is relative to the root.
    fn add(&mut self, name: &str) {
        let file = self.root.join(name);
        let linter = match file.extension().and_then(|extension| extension.to_str()) {
            Some("py") => &mut self.ruff,
            Some("sh") => &mut self.shellcheck,
            None if is_shell_script(&file) => &mut self.shellcheck,
            Some("js" | "mjs" | "cjs" | "ts" | "mts") => return self.add_to_biome(&file),
            _ => return,
        };
        linter.arg(&file);
    }

    fn add_to_biome(&mut self, file: &Path) {
        if let Some(directory) = biome_directory(file, &self.root) {
            // The `biome.json` chooses the files, so `file` is not passed, and all files there share one command.
            // Unlike `lint` below, `check` also checks the formatting.
            let check = biome_command(&self.biome_program, directory, "check");
            self.biome_runs.insert(directory.to_owned(), check);
            return;
        }
        let with_default_rules = || biome_command(&self.biome_program, &self.root, "lint");
        self.biome_runs.entry(self.root.clone()).or_insert_with(with_default_rules).arg(file);
    }

    /// Runs all linters even if one fails, so that one run shows all problems.
    fn run(self) -> Result<()> {
        let linters = [self.shellcheck, self.ruff].into_iter().chain(self.biome_runs.into_values());
        let mut all_passed = true;
        for mut linter in linters {
            if process::run(&mut linter).is_err() {
                all_passed = false;
            }
        }
        ensure!(all_passed, "the linters have found problems in scripts");
        Ok(())
    }
}

fn biome_command(program: &Path, directory: &Path, verb: &str) -> Command {
    let mut biome = Command::new(program);
    biome.args([verb, "--error-on-warnings", "--diagnostic-level=warn"]).current_dir(directory);
    biome
}

/// Returns the nearest directory above `file` that has a `biome.json`. The root does not count.
fn biome_directory<'a>(file: &'a Path, root: &Path) -> Option<&'a Path> {
    let mut directories = file.ancestors().take_while(|directory| *directory != root);
    directories.find(|directory| directory.join("biome.json").exists())
}

fn is_shell_script(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("sh"))
}

/// Installs the version of Biome that `guest-sdk/typescript/package.json` names, in the user's cache directory. Returns the
/// program's path.
fn install_biome() -> Result<PathBuf> {
    let manifest = fs::read(workspace::root().join("guest-sdk/typescript/package.json"))?;
    let manifest: serde_json::Value = serde_json::from_slice(&manifest)?;
    let version = manifest["devDependencies"]["@biomejs/biome"].as_str().context("no Biome")?;
    let directory = cache_dir()?.join(format!("biome-{version}"));
    let biome = directory.join("node_modules/.bin/biome");
    if process::read(Command::new(&biome).arg("--version")).is_err() {
        let mut npm = Command::new("npm");
        npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]);
        process::run(npm.arg(&directory).arg(format!("@biomejs/biome@{version}")))?;
    }
    Ok(biome)
}
