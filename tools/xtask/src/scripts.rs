//! Lints all scripts: shell with ShellCheck, Python with Ruff, and JavaScript and TypeScript with Biome.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_toolchain::{cache_dir, process};

use crate::{python, workspace};

const RUFF: &str = "0.14.14";

/// These files have no linter, and neither have those below a directory `releases` or `golden`.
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
    let root = workspace::root();
    let mut shellcheck = Command::new("shellcheck");
    shellcheck.arg("--external-sources").current_dir(&root);
    let mut ruff = Command::new(python::with_package("ruff", RUFF)?);
    ruff.args(["-m", "ruff", "check", "--no-cache", "--quiet"]).current_dir(&root);
    let (program, mut biomes) = (install_biome()?, BTreeMap::new());
    let biome = |directory: &Path, verb: &str| {
        let mut biome = Command::new(&program);
        biome.args([verb, "--error-on-warnings", "--diagnostic-level=warn"]).current_dir(directory);
        biome
    };
    for file in files()? {
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("py") => _ = ruff.arg(&file),
            Some("js" | "mjs" | "cjs" | "ts" | "mts") => {
                // A configuration chooses its files and their format. Other files get the default rules.
                let mut directories = file.ancestors().take_while(|it| *it != root);
                let configured = directories.find(|it| it.join("biome.json").exists());
                match configured.map(Path::to_owned) {
                    Some(it) => _ = biomes.insert(it.clone(), biome(&it, "check")),
                    None => {
                        _ = biomes
                            .entry(root.clone())
                            .or_insert_with(|| biome(&root, "lint"))
                            .arg(&file)
                    }
                }
            }
            Some("sh") => _ = shellcheck.arg(&file),
            None if is_shell_script(&file) => _ = shellcheck.arg(&file),
            _ => {}
        }
    }
    let linters = [shellcheck, ruff].into_iter().chain(biomes.into_values());
    let failed = linters.filter_map(|mut linter| process::run(&mut linter).err()).count();
    ensure!(failed == 0, "the linters have found problems in scripts");
    Ok(())
}

/// Lists the files that git does not ignore, without the exceptions.
fn files() -> Result<Vec<PathBuf>> {
    // For an empty repository, all files are "others". So this also works in a copy without a history.
    let (root, empty) = (workspace::root(), workspace::target_dir().join("empty.git"));
    let git = || {
        let mut git = Command::new("git");
        git.env("GIT_DIR", &empty).env_remove("GIT_INDEX_FILE").current_dir(&root);
        git
    };
    fs::create_dir_all(&empty)?;
    process::read(git().args(["init", "--bare"]))?;
    let list = ["--work-tree=.", "ls-files", "-z", "--others", "--exclude-standard"];
    let names = process::read(git().args(list).arg("--exclude=node_modules"))?;
    let is_frozen = |name: &str| name.split('/').any(|part| ["releases", "golden"].contains(&part));
    let names =
        names.split_terminator('\0').filter(|it| !is_frozen(it) && !EXCEPTIONS.contains(it));
    Ok(names.map(|name| root.join(name)).collect())
}

fn is_shell_script(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("sh"))
}

/// Installs the version of `guest-js/package.json` in the user's cache directory. Returns the program.
fn install_biome() -> Result<PathBuf> {
    let manifest = fs::read(workspace::root().join("guest-js/package.json"))?;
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
