//! Signals that end a command: Ctrl-C, SIGQUIT, SIGTERM, and SIGHUP from a closed terminal.

use std::fs;
use std::future::pending;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::{CliError, Exit, Result};

/// Receives the signals. While this exists, they do not end the process.
pub(crate) struct Signals {
    interrupt: Signal,
    quit: Signal,
    terminate: Signal,
    /// `None` if the process ignores SIGHUP, as under `nohup`.
    hangup: Option<Signal>,
    /// True if the process had a terminal when it began to listen.
    had_terminal: bool,
}

impl Signals {
    pub(crate) fn new() -> Result<Self> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| CliError::host(format!("cannot listen for signals: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            quit: listen(SignalKind::quit())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: if ignores_hangup() { None } else { Some(listen(SignalKind::hangup())?) },
            had_terminal: has_terminal(),
        })
    }

    /// Waits for the next signal. Returns the exit code for it.
    pub(crate) async fn next(&mut self) -> Exit {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => Exit::INTERRUPTED,
            _ = self.quit.recv() => Exit::QUIT,
            _ = self.terminate.recv() => Exit::TERMINATED,
            _ = hangup => Exit::HUNG_UP,
        }
    }

    /// Waits for a signal that stops a node. SIGHUP does so only if the terminal of the node was closed. Any other
    /// SIGHUP asks for a reload, which a node does not need. It is logged, and the wait goes on.
    pub(crate) async fn next_stop(&mut self) {
        while self.next().await == Exit::HUNG_UP {
            let has_lost_terminal = self.had_terminal && !has_terminal();
            if has_lost_terminal {
                return;
            }
            tracing::info!(
                "ignored SIGHUP: identity files are reloaded by themselves, and the configuration at a restart"
            );
        }
    }
}

fn has_terminal() -> bool {
    fs::File::open("/dev/tty").is_ok()
}

/// Returns true if this process should outlive its terminal, because `nohup` started it.
fn ignores_hangup() -> bool {
    if cfg!(not(target_os = "linux")) {
        // A child inherits ignored signals. So a shell survives its own SIGHUP only if this process ignores it.
        let child = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status();
        return child.is_ok_and(|status| status.success());
    }
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    // The line `SigIgn` has the ignored signals, as a mask in hexadecimal. Its lowest bit is signal 1, SIGHUP.
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}
