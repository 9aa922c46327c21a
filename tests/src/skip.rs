//! Lets a long test say that it cannot run on this machine.

use std::env;
use std::fmt::Display;

/// Reports a skipped test and the reason to `cargo xtask soak`, which counts it as skipped.
///
/// # Panics
/// Panics under any other runner, and in CI, where the test would otherwise count as passed.
pub fn skipped(reason: impl Display) {
    assert!(env::var_os("QUORATE_MAY_SKIP").is_some(), "this test cannot run here: {reason}");
    println!("\nSKIPPED: {reason}");
}
