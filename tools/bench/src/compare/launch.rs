//! Prepares a comparison, and then runs this program again (`exec`) in the environment that the comparison needs.
//!
//! Restate, one of the compared systems, must run in a network namespace without the internet, and `--delayed` runs
//! everything under strace, which slows down the syncs to disk. Builds cannot run there. So they happen first, and the
//! new process gets `--launched`, and the files that it cannot find by itself.

use std::convert::Infallible;
use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{
    Arguments, Part, SystemName, bank, delays, ledger, postgres, restate, tasks, wholesale,
};
use crate::{clients, cluster};

/// Options of `unshare` that run a command in a network that has only loopback.
const OWN_NETWORK: [&str; 5] = ["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"];
/// Options that allow this without root. The user keeps their id, because PostgreSQL does not run as root.
const WITHOUT_ROOT: [&str; 2] = ["--map-current-user", "--keep-caps"];

/// Replaces this process. Returns only if that fails.
pub(super) fn exec(binary: Option<&Path>, arguments: &Arguments) -> Result<Infallible> {
    // The command line: the wrappers first, and then this program with its own arguments.
    let mut line: Vec<OsString> = Vec::new();
    if arguments.systems.contains(&SystemName::Restate) {
        // Fail early if Restate is not installed.
        restate::server()?;
        // Restate asks the internet for its newest version, even without telemetry.
        line.push("unshare".into());
        if !postgres::is_root()? {
            line.extend(WITHOUT_ROOT.map(Into::into));
        }
        line.extend(OWN_NETWORK.map(Into::into));
    }
    if arguments.delayed {
        line.extend(delays::slow_syncs().map(Into::into));
    }
    line.push(env::current_exe()?.into());
    line.extend(env::args_os().skip(1));
    line.push("--launched".into());

    // Build everything now, because builds may need the network, and must not be slowed down. Unless the user has given
    // a file, such as `--binary`, the new process gets the one that was built here.
    let quorate = cluster::program(binary)?;
    if binary.is_none() {
        line.extend(["--binary".into(), quorate.clone().into()]);
    }
    let needs_ledger = arguments.systems.contains(&SystemName::Quorate)
        && arguments.parts.contains(&Part::Transfers);
    if needs_ledger && arguments.ledger.is_none() {
        line.extend(["--ledger".into(), ledger::build(&quorate)?.into()]);
    }
    let needs_postgres = arguments.systems.iter().any(|system| system.is_postgres())
        && arguments.parts.iter().any(|part| part.is_application());
    if needs_postgres {
        // Fail early if PostgreSQL is not installed.
        postgres::programs()?;
    }
    if arguments.parts.contains(&Part::Bank) {
        bank::build_modules(&quorate, arguments)?;
    }
    if arguments.parts.contains(&Part::Wholesale) {
        wholesale::build_modules(&quorate, arguments)?;
    }
    if arguments.parts.contains(&Part::Tasks) {
        tasks::build_modules(&quorate, arguments)?;
    }
    // The separate program in `peers/` makes the load for etcd, ZooKeeper and NATS.
    let needs_peers = arguments.systems.iter().any(|system| system.is_in_peers());
    if needs_peers && arguments.peers.is_none() {
        line.extend(["--peers".into(), build_peers()?.into()]);
    }
    for language in arguments.systems.iter().filter_map(|system| system.language()) {
        clients::install(language)?;
    }

    let error = Command::new(&line[0]).args(&line[1..]).exec();
    Err(error).with_context(|| format!("run {}", line[0].display()))
}

/// Builds the program in `peers/`, and returns its file.
fn build_peers() -> Result<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--release", "--locked", "--target-dir", "target"]).current_dir(&package);
    let status = cargo.status().context("run cargo")?;
    ensure!(status.success(), "cannot build {}, which needs protoc", package.display());
    Ok(package.join("target/release/quorate-bench-peers"))
}
