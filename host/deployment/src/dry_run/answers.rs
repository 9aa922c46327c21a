//! Compares the answers of two modules to past commands, for dry runs and `quorate backup compare`.
//!
//! The caller activates the new module on a copy of the state, and provides the entries. A [`Comparison`] finds the
//! answers, requests and failures that differ from those of the previous module.

mod added_fields;
mod comparison;
mod entry_comparison;
mod payload_text;

pub use comparison::{
    Comparison, Difference, DifferenceKind, Observation, is_event, is_request, unpaused_operations,
};
pub use entry_comparison::EntryComparison;
pub use payload_text::PayloadText;
