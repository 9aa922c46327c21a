//! Tests upgrades of rows and staged indexes, in the libraries for Rust and for TypeScript.
//!
//! Both change a table without a pause. After the activation, a timer converts the old rows or fills the new index
//! in small steps, while commands continue. `model` compares random sequences of actions with a plain map, using the
//! modules in `variants`. `ledger` runs one fixed sequence on real nodes.

mod ledger;
mod model;
mod variants;
