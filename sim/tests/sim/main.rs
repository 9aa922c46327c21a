//! Tests of the simulator: it behaves like a node, and detects modules that break the rules.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod checks;
mod clients;
mod compiled;
mod guided_search;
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
mod replay;
mod rerouting;
mod rules;
mod scripts;
mod search;
mod shipped;
mod splits;
mod upgrades;
