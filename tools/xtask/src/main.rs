//! Commands for developers of Quorate: `cargo xtask COMMAND`.

mod check;
mod comments;
mod coverage;
mod dependencies;
mod executables;
mod features;
mod js_runtime;
mod layers;
mod module_c;
mod modules;
mod package;
mod python;
#[cfg(test)]
mod reserved_names;
mod scripts;
mod soak;
mod sources;
mod spellings;
mod workspace;

use std::process::{Command, ExitCode};

use anyhow::Result;
use clap::{Parser, Subcommand};
// `quorate_features` has no code, so cargo would warn that it is unused.
#[cfg(test)]
use quorate_features as _;
use quorate_toolchain::process;

/// Commands for developers of Quorate.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct XtaskArgs {
    #[command(subcommand)]
    command: XtaskCommand,
}

#[derive(Subcommand)]
enum XtaskCommand {
    /// Check formatting, lints, banned spellings, dependencies, and that the prebuilt modules are current
    Check,
    /// Run the tests that `cargo test` leaves out: those that need other tools, and the long ones
    Soak(soak::SoakArgs),
    /// Run tests, and report which lines they reach
    Coverage(coverage::CoverageArgs),
    /// Start three nodes, and kill the leader while a client uses its session
    Demo,
    /// Build the modules that ship, and put them into modules/prebuilt
    Modules(modules::ModulesArgs),
    /// Build the counter that is written in C, and put it into modules/prebuilt
    ModuleC(module_c::ModuleCArgs),
    /// Build the runtime of modules in TypeScript, and put it into guest-sdk/typescript/runtime
    JsRuntime(js_runtime::JsRuntimeArgs),
    /// Build a release, and all packages of it
    Package(package::PackageArgs),
    /// Record what a released commit writes and offers, in tests/releases/VERSION
    Freeze {
        /// Number of the release, such as 0.1.3
        version: String,
        /// The released commit
        commit: String,
    },
}

fn main() -> Result<ExitCode> {
    match XtaskArgs::parse().command {
        XtaskCommand::Check => check::run(),
        XtaskCommand::Soak(arguments) => return soak::run(&arguments),
        XtaskCommand::Coverage(arguments) => coverage::run(&arguments),
        XtaskCommand::Demo => run_test_program("demo", &[]),
        XtaskCommand::Modules(arguments) => modules::run(&arguments),
        XtaskCommand::JsRuntime(arguments) => js_runtime::run(&arguments),
        XtaskCommand::ModuleC(arguments) => module_c::run(&arguments),
        XtaskCommand::Package(arguments) => package::run(&arguments),
        XtaskCommand::Freeze { version, commit } => {
            run_test_program("freeze", &[&version, &commit])
        }
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a program of `tests/src/bin/`.
fn run_test_program(name: &str, arguments: &[&str]) -> Result<()> {
    process::run(workspace::cargo().args(["build", "--bin", "quorate", "--bin", name]))?;
    let program = workspace::target_dir().join("debug").join(name);
    process::run(
        Command::new(program).args(arguments).env("QUORATE_BINARY", workspace::quorate()),
    )?;
    Ok(())
}
