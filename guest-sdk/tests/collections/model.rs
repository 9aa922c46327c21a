//! Writes random values of random types to the collections, and compares them with a plain map. The
//! comparison runs inside a module, `model/module.rs`.
//!
//! `QUORATE_CASES` sets the number of cases, by default 300. `QUORATE_SEED` sets the seed of the first one.
//!
//! To run more cases:
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_CASES=10000 cargo test -p quorate-guest --test guest collections::model
//! ```

mod module;

use quorate_sim::{Checks, Sim};

/// Reads a number from an environment variable.
pub(super) fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn collections_behave_like_a_plain_map() {
    // By default, the simulator runs each command twice to check that it is deterministic. Here, once is enough.
    let checks = Checks { twice: false, ..Checks::default() };
    let mut sim = Sim::builder().checks(checks).native::<module::Model>().unwrap();
    let session = sim.session(&[]);
    let first = number("QUORATE_SEED", 0);
    for seed in (0..number("QUORATE_CASES", 300)).map(|case| first.wrapping_add(case)) {
        // The command runs the case with this seed, and fails if the collections differ from the map.
        sim.call(session, seed).unwrap_or_else(|failure| panic!("QUORATE_SEED={seed}: {failure}"));
    }
}
