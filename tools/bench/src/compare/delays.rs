//! Slows down the network between the servers and their syncs to disk, for `compare --delayed`.
//!
//! A single write then needs at least one round trip and one sync. [`Limit`] measures this lower bound.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::results::{Row, Table};
use crate::closed_loop::{Latencies, Record as _};
use crate::disk;

/// Delay of each direction.
const NETWORK_DELAY: Duration = Duration::from_millis(1);
const SYNC_DELAY: Duration = Duration::from_millis(2);
/// Round trips of [`Limit::measure`].
const ROUND_TRIPS: usize = 200;

/// Returns the start of a command line that delays each sync of a program and its children.
/// `LD_PRELOAD` would miss the servers that do not use the system's C library.
pub(super) fn slow_syncs() -> [String; 8] {
    [
        "strace",
        "--follow-forks",
        "--seccomp-bpf",
        "-qq",
        "--output=/dev/null",
        "--signal=none",
        // strace stops a new thread at every system call, which is slow, until the thread makes a call from this list.
        // Each new thread calls `set_robust_list` or `sigaltstack` at its start, so these two end that phase at once.
        "--trace=fsync,fdatasync,set_robust_list,sigaltstack",
        &format!("--inject=fsync,fdatasync:delay_exit={}", SYNC_DELAY.as_micros()),
    ]
    .map(str::to_owned)
}

/// Starts a TCP proxy that delays all traffic to and from `target`, and returns its address. The proxy runs until this
/// process ends.
pub(super) fn relay(target: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            // If the server does not listen yet, the caller sees a closed connection, and tries again.
            let _ = connect(caller, target);
        }
    });
    Ok(address)
}

/// Connects to `target`, and forwards the traffic in both directions.
fn connect(caller: TcpStream, target: SocketAddr) -> Result<()> {
    let server = TcpStream::connect(target)?;
    forward(caller.try_clone()?, server.try_clone()?)?;
    forward(server, caller)
}

/// Copies bytes in one direction, each after [`NETWORK_DELAY`]. One thread reads and another one writes, so that the
/// delays of successive packets do not add up.
fn forward(mut from: TcpStream, mut to: TcpStream) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + NETWORK_DELAY;
            if sender.send((due, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The other side may have closed already.
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}

/// The lower bound for a replicated write: the medians of a round trip between servers and of a sync.
pub(super) struct Limit {
    round_trip_ms: f64,
    sync_ms: f64,
}

impl Limit {
    pub(super) fn measure() -> Result<Self> {
        let echo = TcpListener::bind("127.0.0.1:0")?;
        let mut caller = TcpStream::connect(relay(echo.local_addr()?)?)?;
        let (mut server, _) = echo.accept()?;
        let mut round_trips = Latencies::default();
        for _ in 0..ROUND_TRIPS {
            let started = Instant::now();
            caller.write_all(&[0])?;
            server.read_exact(&mut [0])?;
            server.write_all(&[0])?;
            caller.read_exact(&mut [0])?;
            round_trips.add(started.elapsed());
        }
        let syncs = disk::fdatasync(disk::temporary_folder()?.path())?;
        let median_ms = |times: &Latencies| {
            let [median_us, _, _] = times.quantiles();
            f64::from(median_us) / 1e3
        };
        Ok(Self { round_trip_ms: median_ms(&round_trips), sync_ms: median_ms(&syncs) })
    }

    /// Returns a row that compares the time of a write with the lower bound, if `row` is about writes.
    pub(super) fn beside(&self, row: &Row) -> Option<Row> {
        if row.table != Table::Writes {
            return None;
        }
        let (_, write) = *row.values.iter().find(|(name, _)| *name == "p50-ms")?;
        let limit = self.round_trip_ms + self.sync_ms;
        let values = vec![
            ("write-ms", write),
            ("round-trip-ms", self.round_trip_ms),
            ("sync-ms", self.sync_ms),
            ("limit-ms", limit),
            ("times-the-limit", write / limit),
        ];
        Some(Row::new(Table::Delayed, values))
    }
}
