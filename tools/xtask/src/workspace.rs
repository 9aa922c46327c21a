//! Paths in this workspace, and its cargo.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_toolchain::process;

pub(crate) fn root() -> PathBuf {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.ancestors().nth(2).expect("xtask is in tools/ of the workspace").to_path_buf()
}

pub(crate) fn target_dir() -> PathBuf {
    let directory = env::var_os("CARGO_TARGET_DIR").filter(|directory| !directory.is_empty());
    root().join(directory.unwrap_or_else(|| "target".into()))
}

/// Returns the path of the program `quorate`, which exists once the workspace was built.
pub(crate) fn quorate() -> PathBuf {
    target_dir().join("debug/quorate")
}

/// Creates a command that runs cargo in the root of the workspace.
pub(crate) fn cargo() -> Command {
    let mut cargo = process::cargo(&root());
    hide_xtask(&mut cargo);
    cargo
}

/// Removes the variables that `cargo run` sets for this program. The build script of the crate `ring` watches
/// them. If they stayed, cargo would rebuild half of the workspace after each switch between xtask and plain cargo.
pub(crate) fn hide_xtask(command: &mut Command) {
    let describes_xtask =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(describes_xtask)) {
        command.env_remove(name);
    }
}
