//! `cargo xtask module-c`: builds the counter that is written in C.
//!
//! By default, it replaces `modules/prebuilt/counter-c.wasm`. With `--check`, it only compares the new build with that
//! file: both must give the same answers to the calls in the Rust counter's `behaviour.jsonl`. It does nothing if there
//! is no clang for WebAssembly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_toolchain::process;

use crate::{modules, workspace};

const MODULE: &str = "counter-c";
const CLANG: &str = "clang";
/// Options for any module in C. docs/reference/other-languages.md explains them.
const OPTIONS: [&str; 13] = [
    "--target=wasm32-unknown-unknown",
    "-std=c11",
    "-O2",
    "-Wall",
    "-Wextra",
    "-Werror",
    "-ffreestanding",
    "-nostdlib",
    "-Wl,--no-entry",
    "-Wl,--stack-first",
    "-Wl,-z,stack-size=65536",
    "-Wl,--max-memory=67108864",
    "-Wl,--strip-debug",
];

#[derive(Debug, clap::Args)]
pub(crate) struct ModuleCArgs {
    /// Compare the module with the one in modules/prebuilt, and change nothing
    #[arg(long)]
    check: bool,
    /// Compiler, with wasm-ld in the same directory or on the PATH
    #[arg(long, env = "QUORATE_CLANG", value_name = "FILE", default_value = CLANG)]
    clang: PathBuf,
}

pub(crate) fn check() -> Result<()> {
    run(&ModuleCArgs { check: true, clang: CLANG.into() })
}

pub(crate) fn run(arguments: &ModuleCArgs) -> Result<()> {
    if !supports_wasm(&arguments.clang) {
        println!("SKIPPED {MODULE}: no clang for wasm32; on Debian, apt-get install clang lld");
        return Ok(());
    }
    let built = build(&arguments.clang)?;
    if arguments.check {
        modules::compare(MODULE, "counter", &built)
    } else {
        modules::replace(MODULE, &built)
    }
}

fn supports_wasm(clang: &Path) -> bool {
    let targets = Command::new(clang).arg("--print-targets").output();
    targets.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("wasm32"))
}

fn build(clang: &Path) -> Result<PathBuf> {
    let folder = workspace::target_dir().join("guest-c");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let built = folder.join(format!("{MODULE}.wasm"));
    let source = workspace::root().join("modules/examples/counter-c/counter.c");
    let mut compiler = Command::new(clang);
    compiler.args(OPTIONS).arg("-o").arg(&built).arg(source);
    process::run(&mut compiler)?;
    Ok(built)
}
