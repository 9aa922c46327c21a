//! Upgrades of rows and staged indexes, in both libraries.

mod ledger;
mod model;
mod variants;
