//! A module with the instructions on which CPUs differ, and the outcomes that it must have on all of them.
//!
//! A command is a letter and a number (see `arithmetic.wat`): `c` calculates and stores results, `r` recurses, `l`
//! loops, and `t` runs one of four instructions that trap.

use std::fs;

use quorate_client::Client;
use quorate_core::module::Trap;
use quorate_tests::Settings;
use tempfile::NamedTempFile;

use super::mixed::{self, trap_of};

/// BLAKE3 of the results of the command `c`.
const RESULTS_HASH: &str = "2e61fed75d23b157fccdf118f222a841679798cd4fe19def4794e47ccde9a0f0";
/// The deepest recursion that the command `r` completes.
const DEPTH_MAX: u32 = 13_796;
/// The most rounds that the command `l` completes with [`mixed::FUEL`].
const ROUNDS_MAX: u32 = 8_333_325;

/// The file of the module.
pub(super) struct Arithmetic(NamedTempFile);

impl Arithmetic {
    pub(super) fn build() -> Self {
        let file = NamedTempFile::with_suffix(".wasm").unwrap();
        fs::write(&file, wat::parse_str(include_str!("arithmetic.wat")).unwrap()).unwrap();
        Self(file)
    }

    /// Returns the settings of a cluster that begins with this module.
    pub(super) fn settings(&self) -> Settings {
        mixed::settings(&self.0.path().display().to_string())
    }
}

pub(super) fn command(letter: u8, number: u32) -> Vec<u8> {
    [&[letter][..], &number.to_le_bytes()].concat()
}

/// Runs all commands, and checks their outcomes. Recursion and loop must succeed at their limit, and trap one step
/// beyond it.
pub(super) async fn check_commands(client: &Client) {
    let results = client.call_bytes(command(b'c', 0)).await.unwrap().response;
    // The first result must be the canonical NaN, although its operands have a sign and a payload.
    assert_eq!(results[..8], 0x7ff8_0000_0000_0000_u64.to_le_bytes(), "the sum of two NaNs");
    assert_results(&results);

    client.call_bytes(command(b'r', DEPTH_MAX)).await.unwrap();
    assert_eq!(trap_of(client, command(b'r', DEPTH_MAX + 1)).await, Trap::StackOverflow as u8);
    client.call_bytes(command(b'l', ROUNDS_MAX)).await.unwrap();
    assert_eq!(trap_of(client, command(b'l', ROUNDS_MAX + 1)).await, Trap::OutOfFuel as u8);
    for number in 0..4 {
        assert_eq!(trap_of(client, command(b't', number)).await, Trap::Wasm as u8, "{number}");
    }
}

/// Checks that the cluster has the data that [`check_commands`] stores.
pub(super) async fn check_data(client: &Client) {
    assert_results(&client.query_bytes(Vec::new()).await.unwrap().answer);
}

fn assert_results(results: &[u8]) {
    assert_eq!(blake3::hash(results).to_hex().as_str(), RESULTS_HASH);
}
