//! Free ports for `quorate dev`.

use std::net::TcpListener;

/// Finds `count` free ports in a row, and returns the first. The ten ports from 50 after it are free too. The search begins after `start`, at a
/// place that depends on the process id, so that parallel tests use different ports. The ports are
/// below the range from which the system assigns ports itself.
pub(crate) fn free_ports(start: u16, count: u16) -> u16 {
    let start = start + (std::process::id() % 1000) as u16 * 10;
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    (start..)
        .step_by(10)
        .find(|first| (*first..first + count).chain(first + 50..first + 60).all(free))
        .unwrap()
}
