//! The check of the data before a deployment. It finds the rows that a new module cannot read, would lose, or would
//! read with a different meaning, and the indexes that it must rebuild. Nodes and the simulator run the same check,
//! whatever the module's language.
//!
//! The caller tries the [`Activation`] on a copy, runs a [`Check`], and lets its [`Rebuild`] complete the operation for
//! the log. `plan.rs` decides which rows the check reads. Each reason to refuse the module is an [`Objection`].
//!
//! The host cannot decode a module's data itself. So it asks the *old* (active) and the *new* module, in three steps:
//!
//! 1. The new module decodes the rows, and computes their index entries (`reading.rs`).
//! 2. Both modules describe their collections, keys and types. Comparing these (`collections.rs`, `types.rs`) finds the
//!    types whose meaning has changed. This step is fast, however large the data is.
//! 3. Both modules *rewrite* the rows: they decode each one and encode it again. Comparing the results (`rows.rs`)
//!    shows whether a removed field has values, and covers the types that a module cannot describe.
//!
//! A module can convert its data in two ways. A *migration* runs once, at the activation. An *upgrade of rows* is a
//! function that converts a row of an older version whenever it is read. One rule decides about both, in a deployment and
//! in a rollback: **a stored value is kept only if it is still in its place, or if the way back returns it.** `rows.rs`
//! finds the values that have left their place, and `round_trip.rs` runs the way back. `late_rows.rs` applies the rule
//! to the rows that commands write during the check of a long migration.
//!
//! Only the author knows whether the converted values are right, so the check also runs the module's invariants
//! (`broken_invariants.rs`). `unrun.rs` finds a conversion or an `init` that will not run.
//!
//! Without a conversion, the check refuses these changes of a collection that has data:
//!
//! - A field or variant is removed or renamed, and a row has a value in it other than the field's default.
//! - A value would be read as a different one: a rounded number, a changed default, or `#[serde(other)]`.
//! - A timestamp becomes a number, bytes become a string, or the reverse. Or a timestamp or bytes become untyped JSON.
//! - A new field or collection reuses the name of a removed one, whose data is still stored. After a rollback, this is
//!   only a warning.
//! - The type of a key changes, also for timers.
//! - The collection is removed or renamed, or gets a different kind or codec. A map can become a table, and back.
//! - With the binary codec `Postcard`, anything changes except an alias, or a new variant at the end.
//!
//! On several partitions, it also refuses a function that would look for a row in the wrong one (`stray_ids.rs`).
//!
//! `way_back.rs` looks ahead: it says which writes of the new module would make this check refuse a rollback.
//!
//! The check has these limits:
//!
//! - For the rows written since its trial, a long migration is tried without the other rows. That misses a loss which
//!   arises only because the migration reads such a row while it converts another one.
//! - If rows omit a field that has its default (`skip_serializing_if`), the check can only guess that default, by
//!   trying a few values (`omitted_fields.rs`).
//! - Serde does not show the types inside `untagged`, `tag`, `flatten` or an author's own codec, so only the values are
//!   compared there. A timestamp in them counts as its number.
//! - If a module implements `Module` by hand, without `#[module]`, only the collections and timers in its constant
//!   `COLLECTIONS` are compared.
//! - Less is known about a module that does not describe its types (`undescribed.rs`).
//!
//! This crate is internal: its API may change in any release.

pub mod background;
mod balances;
mod broken_invariants;
mod change;
mod check;
mod collections;
mod comparison;
mod compat;
mod conversion;
pub mod declared;
mod description;
mod entries;
mod indexes;
mod invariants;
mod json;
mod late_rows;
mod new_values;
mod objection;
mod omitted_fields;
mod pair;
mod plan;
pub mod reader;
mod reading;
mod remedy;
mod round_trip;
mod row_maker;
mod rows;
mod samples;
mod step_lengths;
mod stray_ids;
mod supervisor;
mod trial;
mod types;
mod undescribed;
mod unrun;
mod values;
mod version;
mod views;
mod watched_state;
mod way_back;

pub use broken_invariants::{ValidInvariant, invariant_place};
pub use check::{Check, DataChanges, Findings, Scope, Unreadable};
pub use comparison::{Comparison, Reversed};
pub use indexes::{Rebuild, is_previous_module};
pub use invariants::Invariants;
pub use late_rows::LateWrites;
pub use objection::{Namespace, Objection, ObjectionKind, into_verdict};
pub use step_lengths::StepLengths;
pub use supervisor::{Stage, Supervisor};
pub use trial::{Activation, TRIAL_INDEX, TrialState, WrittenCollections};
pub use unrun::unrun_migrations;
pub use views::WrittenView;
pub use way_back::obstacles_to_rollback;
