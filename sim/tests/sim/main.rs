//! Tests of the simulator: it behaves like a node, and detects modules that break the rules.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod checks;
mod clients;
mod compiled;
mod invariants;
mod keys;
mod messages;
mod partitions;
mod places;
mod probe;
mod random_modules;
mod released_checks;
mod released_modules;
mod released_upgrades;
mod rerouting;
mod scripts;
mod search;
mod shipped;
mod splits;
mod upgrades;
