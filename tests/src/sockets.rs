//! Lists this machine's TCP connections from `/proc`, and raises the limit on open files.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result};

/// Returns the remote ports of all connections to a listener.
pub(crate) fn connections(listener: SocketAddr) -> Result<BTreeSet<u16>> {
    let table = fs::read_to_string("/proc/net/tcp").context("read /proc/net/tcp")?;
    // Skip the heading, and the number at the start of each line.
    let peers = table.lines().skip(1).filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let (local, remote, state) = (columns.next()?, columns.next()?, columns.next()?);
        const ESTABLISHED: &str = "01";
        let is_to_listener = state == ESTABLISHED && port(local)? == listener.port();
        if is_to_listener { port(remote) } else { None }
    });
    Ok(peers.collect())
}

/// Returns the port of an address such as `0100007F:1F90`.
fn port(address: &str) -> Option<u16> {
    let (_, port) = address.split_once(':')?;
    u16::from_str_radix(port, 16).ok()
}

/// Lets this process have as many connections as the system allows.
///
/// # Errors
/// Returns an error if the system refuses that.
pub fn raise_descriptor_limit() -> Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}
