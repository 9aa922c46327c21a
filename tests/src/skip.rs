//! Tests that cannot run on this machine.

use std::fmt::Display;
use std::io::{self, Write as _};

/// Reports a skipped test, and the reason.
pub fn skipped(message: impl Display) {
    // The test runner captures the output of `eprintln!`, but not of this.
    let _ = writeln!(io::stderr(), "SKIPPED: {message}");
}
