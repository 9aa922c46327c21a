//! Commands for developers of Quorate: `cargo xtask COMMAND`.

mod check;
mod executables;
mod js_runtime;
mod module_c;
mod modules;
mod package;
mod soak;
mod test;
mod workspace;

use std::process::Command;

use anyhow::Result;
use clap::{Parser, Subcommand};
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
    /// Check formatting and lints
    Check,
    /// Check formatting and lints, and run all tests but the long ones
    Test,
    /// Run the long tests, in random order and with random seeds
    Soak(soak::SoakArgs),
    /// Start three nodes, and kill the leader while a client uses its session
    Demo,
    /// Build the modules that ship, and put them into modules/prebuilt
    Modules(modules::ModulesArgs),
    /// Build the counter that is written in C, and put it into modules/prebuilt
    ModuleC(module_c::ModuleCArgs),
    /// Build the runtime of modules in TypeScript, and put it into guest-js/runtime
    JsRuntime,
    /// Check that the CLI compiles for macOS, without linking it
    CheckMacos,
    /// Build a release, and all packages of it
    Package(package::PackageArgs),
}

fn main() -> Result<()> {
    match XtaskArgs::parse().command {
        XtaskCommand::Check => check::run(),
        XtaskCommand::Test => test::run(),
        XtaskCommand::Soak(arguments) => soak::run(&arguments),
        XtaskCommand::Demo => demo(),
        XtaskCommand::Modules(arguments) => modules::run(&arguments),
        XtaskCommand::JsRuntime => js_runtime::run(),
        XtaskCommand::ModuleC(arguments) => module_c::run(&arguments),
        XtaskCommand::CheckMacos => package::macos::check(),
        XtaskCommand::Package(arguments) => package::run(&arguments),
    }
}

fn demo() -> Result<()> {
    // Build both programs with one command, so that their dependencies are compiled only once.
    let packages = ["-p", "quorate", "-p", "quorate-tests"];
    process::run(workspace::cargo().arg("build").args(packages).arg("--bins"))?;
    let demo = workspace::target_dir().join("debug/demo");
    process::run(Command::new(demo).env("QUORATE_BINARY", workspace::quorate()))?;
    Ok(())
}
