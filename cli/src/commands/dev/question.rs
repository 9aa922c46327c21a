//! A question that the user may leave unanswered.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use rustix::termios::{QueueSelector, tcflush, tcgetpgrp};
use tokio::time::sleep;

use crate::terminal::confirm::is_yes;

const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Returns false without a terminal, and for a job in the background, which reading would stop.
pub(super) fn can_ask() -> bool {
    io::stdin().is_terminal() && tcgetpgrp(io::stdin()) == Ok(rustix::process::getpgrp())
}

/// Returns true if the user answers yes. Cancel-safe: it reads only once a whole line is there.
pub(super) async fn ask(question: &str) -> bool {
    // Earlier input is no answer.
    let _ = tcflush(io::stdin(), QueueSelector::IFlush);
    eprintln!("{question} [y/N]");
    while !can_ask() || rustix::io::ioctl_fionread(io::stdin()).unwrap_or(0) == 0 {
        sleep(POLL_PAUSE).await;
    }
    let mut line = [0; 256];
    rustix::io::read(io::stdin(), &mut line).is_ok_and(|length| is_yes(&line[..length]))
}
