//! Tests upgrades of rows, staged indexes and their totals, in the libraries for Rust and for TypeScript.
//!
//! Upgrades and staged indexes change a table without a pause. After the activation, a timer converts the old rows or
//! fills the new index in small steps, while commands continue. `ledger` runs one fixed sequence on real nodes.
//!
//! `model` compares random sequences of `actions` with a plain map, using the modules in `variants`. After each action,
//! it asks the `questions`: counts, sums, groups and searches. `coverage` checks that each kind of event has occurred.

mod actions;
mod coverage;
mod ledger;
mod model;
mod questions;
mod variants;
