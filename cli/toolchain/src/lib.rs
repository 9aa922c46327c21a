//! Runs the user's cargo for WebAssembly modules. Its rustc needs the target `wasm32-unknown-unknown`, which rustup
//! can add.
//!
//! Progress messages and the output of all programs go to standard error.

#![deny(missing_docs)]

mod error;
pub mod process;
mod rustup;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use error::Error;
pub use rustup::{compiler_version, ensure_target, has_target};

/// Compilation target of all modules.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// Cargo joins the flags of all tables that match the target, and then ignores `build.rustflags`. This table has an
/// unusual name, because cargo cannot merge a list with a string that the user has in the same table.
const FLAGS_KEY: &str = r#"target.'cfg(all(all(), target_arch = "wasm32"))'.rustflags"#;

/// Creates a command that runs `cargo SUBCOMMAND` for modules in `directory`, with its output
/// in `target_dir`. The caller may add arguments, but no target. `RUSTFLAGS` are ignored,
/// because they are for the user's own machine. Flags that cargo's configuration has for [`TARGET`] apply.
///
/// A module contains the paths of its source files, for the messages of panics. Its bytes would
/// therefore depend on where it was built. To prevent that, each pair in `remapped` has a directory,
/// and a fixed name that replaces it in these paths.
///
/// All crates are compiled with the options `cfgs`, such as `getrandom_backend="custom"`.
pub fn module_cargo(
    subcommand: &str,
    directory: &Path,
    target_dir: &Path,
    remapped: &[(&Path, &str)],
    cfgs: &[String],
) -> Command {
    let mut command = process::cargo(directory);
    command.args([subcommand, "--target", TARGET]).env("CARGO_TARGET_DIR", target_dir);
    // An incremental build needs more fuel. This variable overrides each profile, and cargo's configuration.
    command.env("CARGO_INCREMENTAL", "0");
    let mut mappings: Vec<String> =
        remapped.iter().map(|(folder, name)| format!("{}={name}", folder.display())).collect();
    if let Some(home) = cargo_home() {
        mappings.push(format!("{}/registry/src=crates", home.display()));
    }
    let mappings = mappings.iter().map(|mapping| format!("--remap-path-prefix={mapping}"));
    let flags: Vec<String> =
        mappings.chain(cfgs.iter().map(|cfg| format!("--cfg={cfg}"))).collect();
    // Either variable would replace all other flags.
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command.arg(format!("--config={FLAGS_KEY}={}", toml::Value::from(flags)));
    command
}

/// Returns the directory `quorate` in the user's cache directory. It may not exist yet.
///
/// # Errors
/// [`Error::NoCacheFolder`].
pub fn cache_dir() -> Result<PathBuf, Error> {
    Ok(xdg::BaseDirectories::new().cache_home.ok_or(Error::NoCacheFolder)?.join("quorate"))
}

/// Returns the directory with cargo's downloads and the user's configuration.
pub fn cargo_home() -> Option<PathBuf> {
    env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".cargo")))
}
