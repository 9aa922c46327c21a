//! Programs of earlier releases, which must still compile. Never edit one: add a file for each new
//! release.

#![allow(dead_code, reason = "compiling is the test")]

#[macro_use]
extern crate quorate_tests;

use quorate_tests::declare;

mod release_386b63d;
mod release_ed451dc;

// The dependency `quorate-tests` turns on both features.
#[cfg(not(all(feature = "blocking", feature = "typed")))]
compile_error!("the features `blocking` and `typed` are released");
