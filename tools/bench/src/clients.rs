//! Installs and prepares the load programs in `clients/`, which are written in TypeScript and Python.
//!
//! Each language has two: one calls Quorate through its generated client, and one calls etcd through a library.
//! Both run the same loops, so the comparison is between the clients and servers alone. The parts `bank`,
//! `wholesale` and `tasks` of `compare` have further programs.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_tests::Cluster;

use crate::driver::Driver;
use crate::load_program::LoadProgram;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients");
const ESBUILD: &str = "node_modules/.bin/esbuild";
/// The package that was added last. An installation without it is outdated.
const NEWEST_PACKAGE: &str = "node_modules/pg";
const PYTHON: &str = ".venv/bin/python";
/// Time under load until the just-in-time compiler of Node.js has done its work.
const NODE_WARM_UP: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    TypeScript,
    Python,
}

/// Installs the packages that the programs of a language need, if they are missing.
pub(crate) fn install(language: Language) -> Result<()> {
    let directory = Path::new(DIRECTORY);
    match language {
        Language::TypeScript if directory.join(NEWEST_PACKAGE).exists() => Ok(()),
        Language::TypeScript => run(Command::new("npm").args(["ci", "--ignore-scripts"])),
        Language::Python => {
            if !directory.join(PYTHON).exists() {
                run(Command::new("python3").args(["-m", "venv", ".venv"]))?;
            }
            let pip = "-m pip install --quiet --disable-pip-version-check -r requirements.txt";
            run(Command::new(directory.join(PYTHON)).args(pip.split(' ')))
        }
    }
}

/// Generates the client of the cluster's module with the cluster's own CLI, as `module.ts` or `module.py`.
pub(crate) fn generate(language: Language, module: &str, cluster: &Cluster) -> Result<()> {
    let extension = match language {
        Language::TypeScript => "ts",
        Language::Python => "py",
    };
    let file = format!("{DIRECTORY}/{module}.{extension}");
    run(&mut cluster.quorate_command(&["generate", extension, "--exact", "--out", &file]))
}

/// Generates the client of the module kv, and returns the load program that uses it.
pub(crate) fn generated(language: Language, cluster: &Cluster) -> Result<Driver> {
    generate(language, "kv", cluster)?;
    driver(language, "quorate_load")
}

/// Like [`generated`] in TypeScript, for a cluster that runs the module `bank` or `wholesale`.
pub(crate) fn generated_for(module: &str, cluster: &Cluster) -> Result<Driver> {
    generate(Language::TypeScript, module, cluster)?;
    driver(Language::TypeScript, &format!("quorate_{module}"))
}

/// Returns the load program for etcd.
pub(crate) fn etcd(language: Language) -> Result<Driver> {
    driver(language, "etcd_load")
}

/// Returns the load program `name.ts` or `name.py`.
pub(crate) fn driver(language: Language, name: &str) -> Result<Driver> {
    program(language, name).map(Driver::Program)
}

/// Returns the program `name.ts` or `name.py`. A program in TypeScript is valid until the next call.
pub(crate) fn program(language: Language, name: &str) -> Result<LoadProgram> {
    let directory = Path::new(DIRECTORY);
    Ok(match language {
        Language::TypeScript => {
            let options = "--bundle --packages=external --platform=node --target=node26 \
                           --format=esm --log-level=warning --outfile=bundle.mjs";
            let mut esbuild = Command::new(directory.join(ESBUILD));
            run(esbuild.arg(format!("{name}.ts")).args(options.split(' ')))?;
            let mut program = LoadProgram::new("node", directory.join("bundle.mjs"));
            program.warm_up = NODE_WARM_UP;
            program
        }
        Language::Python => {
            LoadProgram::new(directory.join(PYTHON), directory.join(format!("{name}.py")))
        }
    })
}

/// Runs a command in `clients/`. Its output goes to standard error, so that it does not mix with the results.
fn run(command: &mut Command) -> Result<()> {
    let status = command.current_dir(DIRECTORY).stdout(io::stderr()).status();
    let status = status.with_context(|| format!("run {command:?}"))?;
    ensure!(status.success(), "{command:?} has failed");
    Ok(())
}
