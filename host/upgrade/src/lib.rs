//! Finds the stored data that another version of a module would lose, or read with a different meaning. Nodes and
//! the simulator run this check before they activate a module, whatever its language. [`Upgrade`] is the entry point.
//!
//! The host cannot decode a module's data itself. So it asks the *old* (active) and the *new* module, in two steps:
//!
//! 1. Both modules describe their collections, keys and types. Comparing these (`collections.rs`, `types.rs`) shows a
//!    changed meaning, however large the data is.
//! 2. Both modules *rewrite* the rows: they decode each one and encode it again. Comparing the results (`rows.rs`)
//!    shows whether a removed field has values, and covers the types that a module cannot describe.
//!
//! A module can convert its data in two ways. A *migration* runs once, at the activation. An *upgrade of rows* is a
//! function that converts a row of an older version whenever it is read. Converted rows have the new types, so they
//! are only searched for fields that the conversion has forgotten.
//!
//! This crate is internal: its API may change in any release.

pub mod background;
mod change;
mod collections;
mod comparison;
pub mod declared;
mod description;
mod entries;
mod json;
mod moved_values;
mod omitted_fields;
mod pair;
mod remedy;
mod rows;
mod timestamps;
mod types;
mod undescribed;
mod unused_fields;
mod upgrade;
mod values;
mod version;

pub use change::DataChange;
pub use comparison::Comparison;
pub use json::split_row_version;
pub use remedy::unreadable_hint;
pub use timestamps::{RowTimestamp, RowType};
pub use upgrade::Upgrade;
