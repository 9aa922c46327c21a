//! Tests of the program for AArch64, which runs under QEMU beside the program for x86-64.
//!
//! `aarch64/set_up.sh` installs QEMU and builds the program, unless `QUORATE_AARCH64_BINARY` has its absolute path.

mod arithmetic;
mod mixed;
mod modules;
mod moves;
mod programs;

use std::env;
use std::process::Command;

use quorate_tests::succeed;

use self::programs::{Cpu, Programs};

/// Parts of the names of all tests that open data which earlier releases have written. The last one instead checks that
/// the modules of those releases give the same results, and use the same fuel.
const TESTS_OF_RELEASED_DATA: [&str; 6] = [
    "releases::data::",
    "exchanges::released_data_snapshot_and_archive",
    "exchanges::released_data_of_users",
    "exchanges::released_seats",
    "exchanges::released_partitions",
    "exchanges::released_modules_keep_their_results_and_fuel",
];

/// Runs [`TESTS_OF_RELEASED_DATA`], which are in this same executable, with all nodes and the CLI under emulation.
#[test]
#[ignore = "soak"]
fn released_data_of_every_version_opens() {
    let programs = Programs::set_up();
    for name in TESTS_OF_RELEASED_DATA {
        let mut tests = Command::new(env::current_exe().unwrap());
        tests.args(["--include-ignored", "--test-threads=1", name]);
        let output = succeed(tests.env("QUORATE_BINARY", programs.of(Cpu::Aarch64)));
        assert!(!output.contains("running 0 tests"), "no test has the name {name}");
    }
}
