//! The user's own rustc, to which rustup can add the target for modules.
//!
//! Each program runs in `directory`, the project, because a `rust-toolchain.toml` there may select a toolchain.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::{Error, GuestToolchain, TARGET, process};

/// Time for `rustup target add`, which downloads 30 MB. Without a network, rustup would try for
/// minutes.
const RUSTUP_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn install(directory: &Path, is_offline: bool) -> Result<GuestToolchain, Error> {
    if is_offline {
        return Err(Error::Offline { missing: "the target of the rustc in use" });
    }
    eprintln!("the rustc in use has no {TARGET}; asking rustup to add it");
    add_target(directory)?;
    Ok(GuestToolchain::Rustup)
}

pub(crate) fn version(directory: &Path) -> Result<String, Error> {
    process::read(rustc(directory).arg("--version"))
}

pub(crate) fn has_target(directory: &Path) -> Result<bool, Error> {
    Ok(targets_directory(directory)?.join(TARGET).join("lib").is_dir())
}

/// Returns the path of `rust-lld`. Not every distribution of Rust has this file.
pub(crate) fn linker(directory: &Path) -> Result<PathBuf, Error> {
    let mut command = rustc(directory);
    let output = process::read(command.arg("-vV"))?;
    let host = output.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.ok_or_else(|| process::unexpected_output(&command, &output))?;
    Ok(targets_directory(directory)?.join(host).join("bin/rust-lld"))
}

/// Returns the directory that has a subdirectory for each installed target.
fn targets_directory(directory: &Path) -> Result<PathBuf, Error> {
    let sysroot = process::read(rustc(directory).args(["--print", "sysroot"]))?;
    Ok(Path::new(sysroot.trim_end()).join("lib/rustlib"))
}

fn rustc(directory: &Path) -> Command {
    let mut command = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    command.current_dir(directory);
    command
}

fn add_target(directory: &Path) -> Result<(), Error> {
    let mut command = Command::new("rustup");
    command
        .args(["target", "add", TARGET])
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let rustup = command.spawn().map_err(|source| process::not_started(&command, source))?;
    wait(&command, rustup, RUSTUP_TIMEOUT)
}

/// Waits until `child` has ended. Kills it at the timeout.
fn wait(command: &Command, mut child: Child, timeout: Duration) -> Result<(), Error> {
    let failed = |source| process::not_started(command, source);
    let deadline = Instant::now() + timeout;
    loop {
        match child.try_wait().map_err(failed)? {
            Some(status) => return process::check(command, status, ""),
            None if Instant::now() < deadline => sleep(Duration::from_millis(100)),
            None => {
                child.kill().map_err(failed)?;
                child.wait().map_err(failed)?;
                return Err(Error::Timeout { command: process::describe(command), timeout });
            }
        }
    }
}
