//! `quorate module test`: builds a module in TypeScript, and runs its tests.

use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use super::build::admit_and_write;
use crate::error::{CliError, ErrorKind, Exit, Result, Slug};
use crate::module_crate::CrateArgs;
use crate::module_file::admission::{check_rules, engine, limits_for};
use crate::module_file::write_atomically;
use crate::typescript::{self, BuildScope, BuildScript, BuiltProject, NODE, node_error};

pub(crate) const HELP: &str = "\
`npm test` runs this command. It builds the module, and runs the tests with `node --test`: each file
of the project with a name such as NAME.test.ts, NAME.spec.ts or NAME.test.js.
For tests of upgrades, each file in tests/modules becomes a module in target/tests.
For a module in Rust, use `cargo test`.

Examples:
  quorate module test
  quorate module test ./bank -- --test-name-pattern=transfer";

#[derive(Debug, Args)]
pub(crate) struct ModuleTestArgs {
    /// Directory of the project
    #[arg(default_value = ".", value_name = "DIR")]
    dir: PathBuf,
    /// Options for `node --test`
    #[arg(last = true, value_name = "OPTION")]
    node_options: Vec<String>,
}

pub(crate) fn run(args: &ModuleTestArgs) -> Result {
    let dir = &args.dir;
    if !typescript::is_project(&CrateArgs { dir: dir.clone(), package: None, offline: false }) {
        let text = format!("there is no TypeScript project in {}", dir.display());
        return Err(CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
            .hint("use the directory with package.json; test a module in Rust with `cargo test`"));
    }
    let project = BuildScript::run(dir, BuildScope::ModuleAndTests)?;
    if let Some(main) = &project.main {
        admit_and_write(&dir.join(&main.target), &main.code)?;
    }
    let engine = engine()?;
    // These are the modules in tests/modules. Their `init` function is not tried, because a test may expect it to fail.
    for module in &project.others {
        check_rules(&engine, &module.target, &module.code, &limits_for(&module.code))?;
        write_atomically(&dir.join(&module.target), &module.code)?;
    }
    run_tests(args, &project)
}

/// Runs `node --test`. Two environment variables tell the library's simulator where this program and the module are.
fn run_tests(args: &ModuleTestArgs, project: &BuiltProject) -> Result {
    let failed = |error| CliError::host(format!("cannot find a path: {error}"));
    // A project may have only test modules. The first of them is then the default of the simulator.
    let module = project.main.as_ref().or_else(|| project.others.first());
    let module = module.ok_or_else(typescript::no_module)?;
    let module_file = args.dir.join(&module.target);
    let status = Command::new(NODE)
        .args(["--enable-source-maps", "--test"])
        .args(&args.node_options)
        .args(&project.tests)
        .env("QUORATE_BINARY", std::env::current_exe().map_err(failed)?)
        .env("QUORATE_MODULE", std::path::absolute(module_file).map_err(failed)?)
        .current_dir(&args.dir)
        .status();
    if status.map_err(|error| node_error(&error))?.success() {
        return Ok(Exit::OK);
    }
    Err(CliError::refused(Slug::ScriptFailed, "the tests have failed")
        .hint("see their messages above"))
}
