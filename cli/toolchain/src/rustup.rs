//! The user's own rustc, to which rustup can add the target for modules.
//!
//! Each program runs in `directory`, the project, because a `rust-toolchain.toml` there may select a toolchain.

use std::env;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::{Error, TARGET, process};

/// Time for `rustup target add`, which downloads 30 MB. Without a network, rustup would try for
/// minutes.
const RUSTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Lets rustup add the target, unless rustc has it. Downloads nothing if `is_offline`.
///
/// # Errors
/// There is no rustc, or it still lacks the target.
pub fn ensure_target(directory: &Path, is_offline: bool) -> Result<(), Error> {
    if has_target(directory)? {
        return Ok(());
    }
    if is_offline {
        return Err(Error::Offline);
    }
    eprintln!("the rustc in use has no {TARGET}; asking rustup to add it");
    add_target(directory).map_err(|error| Error::NotAdded(Box::new(error)))
}

/// Returns the output of `rustc --version`.
///
/// # Errors
/// There is no rustc.
pub fn compiler_version(directory: &Path) -> Result<String, Error> {
    process::read(rustc(directory).arg("--version"))
}

/// Returns true if rustc can compile modules.
///
/// # Errors
/// There is no rustc.
pub fn has_target(directory: &Path) -> Result<bool, Error> {
    let sysroot = process::read(rustc(directory).args(["--print", "sysroot"]))?;
    Ok(Path::new(sysroot.trim_end()).join("lib/rustlib").join(TARGET).join("lib").is_dir())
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
