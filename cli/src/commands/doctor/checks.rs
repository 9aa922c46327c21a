//! The checks that `quorate doctor` makes of this machine. They change and download nothing.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use quorate_engine::Engine;
use quorate_node::config::Config;
use quorate_toolchain::{TARGET, cache_dir, has_target, process};
use rustix::process::{Resource, getrlimit};

use super::{Check, CheckState};
use crate::local_node::errors::ENGINE_HINT;
use crate::typescript::{NODE, NODE_VERSION_MIN};

/// File descriptors for the default of 10,000 connections, and 1,024 for files, other nodes and operators.
const OPEN_FILES_WANTED: u64 = 11_024;
/// With fewer file descriptors, a node can hardly serve any client.
const OPEN_FILES_MIN: u64 = 256;
/// A node refuses commands at about this free space: 128 MiB.
const DISK_BYTES_MIN: u64 = 128 << 20;
/// Less than 2 GiB gets a warning.
const DISK_BYTES_WANTED: u64 = 2 << 30;

pub(super) fn run_local(data_dir: &Path) -> Vec<Check> {
    let mut checks = vec![check_engine(), check_open_files(), check_disk(data_dir)];
    let cargo = check_cargo();
    let has_cargo = cargo.state == CheckState::Ok;
    checks.push(cargo);
    // Somebody without Rust needs one warning, and not three.
    if has_cargo {
        checks.extend([check_wasm_target(), check_linker()]);
    }
    checks.extend([check_node_js(), check_cache()]);
    let listen = Config::default().listen;
    checks.extend([
        check_port("port for clients", listen.client.0),
        check_port("port for nodes", listen.raft.0),
        check_port("port for operators", listen.admin),
    ]);
    checks
}

/// Starts wasmtime, which reserves much address space.
fn check_engine() -> Check {
    match Engine::new(quorate_engine::Config::default()) {
        Ok(_) => Check::ok("engine", "can run modules"),
        Err(fault) => Check::fail("engine", fault.to_string(), ENGINE_HINT),
    }
}

fn check_open_files() -> Check {
    let name = "open files";
    // A node raises the soft limit to the hard limit.
    let Some(max) = getrlimit(Resource::Nofile).maximum else {
        return Check::ok(name, "no limit");
    };
    let found = format!("at most {max}");
    let hint = "raise the hard limit: `ulimit -Hn`, `LimitNOFILE=` of systemd, or\n\
                `--ulimit nofile` of a container";
    match max {
        0..OPEN_FILES_MIN => Check::fail(name, found, hint),
        OPEN_FILES_MIN..OPEN_FILES_WANTED => {
            let found = format!("{found}, the default configuration needs {OPEN_FILES_WANTED}");
            Check::warn(name, found, hint)
        }
        _ => Check::ok(name, found),
    }
}

fn check_disk(data_dir: &Path) -> Check {
    // If the directory does not exist yet, it will be on the disk of the nearest parent.
    let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_path_buf());
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(data_dir);
    let path = existing.display();
    let free = match rustix::fs::statvfs(existing) {
        Ok(stat) => stat.f_bavail.saturating_mul(stat.f_frsize),
        Err(error) => {
            let found = format!("{path}: {}", io::Error::from(error));
            return Check::warn("disk", found, "choose another directory with --data-dir");
        }
    };
    if let Err(error) = tempfile::tempfile_in(existing) {
        let found = format!("cannot write to {path}: {error}");
        return Check::warn(
            "disk",
            found,
            "run this as the user of the node, or choose another --data-dir",
        );
    }
    let found = format!("{} MiB free at {path}", free >> 20);
    let hint = "a node refuses commands when its disk is almost full; free some space, or choose\n\
                another directory with --data-dir";
    match free {
        0..DISK_BYTES_MIN => Check::fail("disk", found, hint),
        DISK_BYTES_MIN..DISK_BYTES_WANTED => Check::warn("disk", found, hint),
        _ => Check::ok("disk", found),
    }
}

fn check_cargo() -> Check {
    match process::read(process::cargo(Path::new(".")).arg("--version")) {
        Ok(version) => Check::ok("cargo", version.trim_end()),
        Err(error) => {
            Check::warn("cargo", format!("{error}; cannot build modules in Rust"), error.hint())
        }
    }
}

fn check_wasm_target() -> Check {
    let name = "wasm target";
    match has_target(Path::new(".")) {
        Ok(true) => Check::ok(name, format!("rustc has {TARGET}")),
        Ok(false) => Check::warn(
            name,
            format!("rustc does not have {TARGET}"),
            format!("run `rustup target add {TARGET}`, or just `quorate module build`"),
        ),
        Err(error) => Check::warn(name, error.to_string(), error.hint()),
    }
}

/// Checks the linker for build scripts and native tests.
fn check_linker() -> Check {
    match process::read(Command::new("cc").arg("--version")) {
        Ok(version) => Check::ok("linker", version.lines().next().unwrap_or_default()),
        Err(error) => Check::warn(
            "linker",
            format!("{error}; cannot build or test modules in Rust"),
            "install a C compiler: on Debian, apt-get install gcc",
        ),
    }
}

fn check_node_js() -> Check {
    let name = "node.js";
    let major = |version: &str| version.strip_prefix('v')?.split('.').next()?.parse::<u32>().ok();
    let problem = match process::read(Command::new(NODE).arg("--version")) {
        Ok(version) if major(&version) >= Some(NODE_VERSION_MIN) => {
            return Check::ok(name, version.trim_end());
        }
        Ok(version) => format!("{} is too old", version.trim_end()),
        Err(error) => error.to_string(),
    };
    let hint = format!("install Node.js {NODE_VERSION_MIN} or later");
    Check::warn(name, format!("{problem}; cannot build modules in TypeScript"), hint)
}

/// Checks the directory into which compilers for modules are downloaded.
fn check_cache() -> Check {
    let name = "cache folder";
    let dir = match cache_dir() {
        Ok(dir) => dir,
        Err(error) => return Check::warn(name, error.to_string(), error.hint()),
    };
    // If the directory does not exist yet, it will be created in the nearest parent.
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    match tempfile::tempfile_in(existing) {
        Ok(_) => Check::ok(name, dir.display().to_string()),
        Err(error) => Check::warn(
            name,
            format!("cannot write to {}: {error}", dir.display()),
            "change its permissions, or set XDG_CACHE_HOME",
        ),
    }
}

fn check_port(name: &'static str, address: SocketAddr) -> Check {
    match TcpListener::bind(address) {
        Ok(_) => Check::ok(name, format!("{address} is free")),
        Err(error) => Check::warn(
            name,
            format!("{address}: {error}"),
            "`ss -ltnp` shows the process there, perhaps a node. The table [listen] of a node and\n\
             `quorate dev --client-port` choose other ports",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_port_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let check = check_port("port", address);
        assert_eq!(check.state, CheckState::Warn);
        assert!(check.found.starts_with(&address.to_string()), "{check:?}");
        drop(listener);
        assert_eq!(check_port("port", address).state, CheckState::Ok);
    }

    #[test]
    fn missing_data_directory_uses_the_disk_of_its_parent() {
        let dir = tempfile::tempdir().expect("a directory can be created");
        let check = check_disk(&dir.path().join("not/yet"));
        let ending = format!("at {}", dir.path().display());
        assert!(check.found.ends_with(&ending), "{check:?}");
    }
}
