//! Tries a module on past commands, for dry runs and `quorate backup compare`.
//!
//! The caller provides the entries and a [`TrialState`]. An [`Activation`] makes the new module active there, and a
//! [`Comparison`] finds the answers that differ from those of the previous module.
//!
//! This crate is internal: its API may change in any release.

mod added_fields;
mod comparison;
mod payload_text;
mod state;

pub use comparison::{Comparison, Difference, is_request};
pub use payload_text::PayloadText;
pub use state::{Activation, TRIAL_INDEX, TrialState};
