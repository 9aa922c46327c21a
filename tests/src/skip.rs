//! Reports tests that cannot run on this machine. `cargo xtask` looks for these lines in the output.

use std::fmt::Display;
use std::io::{self, Write as _};

/// Reports a skipped test, and the reason.
pub fn skipped(message: impl Display) {
    // The test runner captures the output of `eprintln!`, but not of this.
    let _ = writeln!(io::stderr(), "SKIPPED: {message}");
}
