//! Finds a Rust compiler for WebAssembly modules, or installs one.
//!
//! The first choice is the user's own rustc, because users build and test with it. It needs the
//! target `wasm32-unknown-unknown`, which rustup can add. The second choice is Debian's package
//! `rustc-web`. It is unpacked into the user's cache directory, and not installed: an installation
//! needs root, and the package conflicts with an installed `rustc`.
//!
//! Progress messages and the output of all programs go to standard error.

#![deny(missing_docs)]

mod debian;
mod error;
pub mod process;
mod rustup;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use error::Error;

/// Compilation target of all modules.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// Cargo joins the flags of all tables that match the target, and then ignores `build.rustflags`. This table has an
/// unusual name, because cargo cannot merge a list with a string that the user has in the same table.
const FLAGS_KEY: &str = r#"target.'cfg(all(all(), target_arch = "wasm32"))'.rustflags"#;

/// Compiler for modules, which WebAssembly calls *guests*.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestToolchain {
    /// The user's cargo and rustc, which have the target.
    Rustup,
    /// The user's cargo with Debian's rustc.
    Debian {
        /// Directory with the unpacked packages.
        root: PathBuf,
        /// `rust-lld` of the user's rustc, or the system's `wasm-ld`.
        linker: PathBuf,
    },
}

impl GuestToolchain {
    /// Returns the compiler that is installed, if there is one. `directory` is where cargo will run. It matters
    /// because a `rust-toolchain.toml` there may select a toolchain.
    ///
    /// # Errors
    /// There is no rustc, no cache directory, or no linker for Debian's rustc.
    pub fn find(directory: &Path) -> Result<Option<Self>, Error> {
        if rustup::has_target(directory)? {
            return Ok(Some(Self::Rustup));
        }
        if debian::is_installed()? {
            return debian::toolchain(directory).map(Some);
        }
        Ok(None)
    }

    /// Returns the compiler that is installed. If there is none, downloads 30 MB with rustup, or
    /// 140 MB from Debian. Downloads nothing if `is_offline`.
    ///
    /// # Errors
    /// There is no compiler, and none could be installed.
    pub fn find_or_install(directory: &Path, is_offline: bool) -> Result<Self, Error> {
        if let Some(found) = Self::find(directory)? {
            return Ok(found);
        }
        rustup::install(directory, is_offline).or_else(|rustup| {
            debian::install(directory, is_offline).map_err(|debian| Error::Missing {
                rustup: Box::new(rustup),
                debian: Box::new(debian),
            })
        })
    }

    /// Creates a command that runs `cargo SUBCOMMAND` for modules in `directory`, with its output
    /// in `target_dir`. The caller may add arguments, but no target. `RUSTFLAGS` are ignored,
    /// because they are for the user's own machine. Flags that cargo's configuration has for [`TARGET`] apply.
    ///
    /// A module contains the paths of its source files, for the messages of panics. Its bytes would
    /// therefore depend on where it was built. To prevent that, each pair in `remapped` has a directory,
    /// and a fixed name that replaces it in these paths.
    ///
    /// All crates are compiled with the options `cfgs`, such as `getrandom_backend="custom"`.
    pub fn cargo(
        &self,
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
        if let Self::Debian { root, linker } = self {
            mappings.push(format!("{}=toolchain", root.display()));
            // The packages have the standard library for this target only as source, so cargo must
            // build it. `RUSTC_BOOTSTRAP` allows that unstable option with a stable compiler.
            command
                .arg("-Zbuild-std=std,panic_abort")
                .env("RUSTC", debian::rustc(root))
                .env("RUSTC_BOOTSTRAP", "1")
                .env("LD_LIBRARY_PATH", debian::libraries(root))
                .env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", linker);
        }
        let mappings = mappings.iter().map(|mapping| format!("--remap-path-prefix={mapping}"));
        let flags: Vec<String> =
            mappings.chain(cfgs.iter().map(|cfg| format!("--cfg={cfg}"))).collect();
        // Either variable would replace all other flags.
        command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
        command.arg(format!("--config={FLAGS_KEY}={}", toml::Value::from(flags)));
        command
    }

    /// Returns the output of `rustc --version`.
    ///
    /// # Errors
    /// The compiler does not run.
    pub fn compiler_version(&self, directory: &Path) -> Result<String, Error> {
        match self {
            Self::Rustup => rustup::version(directory),
            Self::Debian { root, .. } => process::read(
                Command::new(debian::rustc(root))
                    .arg("--version")
                    .env("LD_LIBRARY_PATH", debian::libraries(root)),
            ),
        }
    }
}

/// Returns the directory `quorate` in the user's cache directory. It may not exist yet.
///
/// # Errors
/// [`Error::NoCacheFolder`].
pub fn cache_dir() -> Result<PathBuf, Error> {
    Ok(xdg::BaseDirectories::new().cache_home.ok_or(Error::NoCacheFolder)?.join("quorate"))
}

fn cargo_home() -> Option<PathBuf> {
    env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".cargo")))
}
