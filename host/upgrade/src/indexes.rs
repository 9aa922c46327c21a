//! Tells a new module which of its indexes it must rebuild.
//!
//! An index is *valid* if its stored entries are known to equal those that the new module computes. Either its
//! fingerprint is that of the active module, or the check has compared the entries. The activation names the valid
//! indexes, and the module's library rebuilds all others (guest-sdk/src/store/migration/activation.rs).

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::entry::{DescriptionPart, Operation};
use quorate_core::memory::InMemoryState;
use quorate_core::module::{ModuleHash, Modules};
use quorate_core::state::{Fault, StateView};
use quorate_core::stored_modules;
use quorate_layout::key::STRING_END;
use quorate_layout::names::VALID_INDEX;

use crate::entries::data_prefix;
use crate::plan::is_staged;
use crate::version::Version;

/// The indexes that an activation does not call valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rebuild {
    /// The result of a check.
    Named(BTreeSet<String>),
    /// All indexes, except those whose fingerprint stays the same. This needs no check.
    Unproven,
}

impl Rebuild {
    /// The assumption of a first trial, which the check then tests.
    pub const NONE: Self = Self::Named(BTreeSet::new());

    /// Adds the description of the indexes to an `operation` that replaces the active module of `state`. Any other
    /// operation stays as it is. This runs both modules, so it blocks.
    pub fn describe(
        &self,
        operation: Operation,
        state: &Arc<dyn StateView>,
        modules: &dyn Modules,
    ) -> Result<Operation, Fault> {
        if let Operation::Activate { expected: Some(expected), hash, argument } = &operation
            && let Some(description) = self.description(*expected, *hash, state, modules)?
        {
            let argument = argument.clone();
            return Ok(Operation::ActivateDescribed {
                expected: *expected,
                hash: *hash,
                argument,
                description,
            });
        }
        Ok(operation)
    }

    /// Returns `None` if the active module's own description will do.
    fn description(
        &self,
        old: ModuleHash,
        new: ModuleHash,
        state: &Arc<dyn StateView>,
        modules: &dyn Modules,
    ) -> Result<Option<Vec<DescriptionPart>>, Fault> {
        let new = Version::load(&**state, modules, new)?;
        if !new.description.lists_entries {
            // The libraries up to 0.1.4 trust each index in the description, so only an empty one makes them rebuild.
            let must_rebuild = *self == Self::Unproven
                && !new.describe_indexes(Arc::new(InMemoryState::default()))?.is_empty();
            return Ok(must_rebuild.then(Vec::new));
        }
        let old = Version::load(&**state, modules, old)?;
        let mut kept = old.describe_indexes(Arc::clone(state))?;
        // A module waits for an index that the active one is still filling. A rollback must not depend on that module.
        if is_previous_module(&**state, new.hash)? {
            let readable = new
                .description
                .collections
                .iter()
                .filter(|index| index.is_index() && !is_staged(index));
            let filling: Vec<_> = readable.map(|index| record("", &index.name)).collect();
            kept = records(&kept)
                .filter(|listed| !filling.iter().any(|record| record == listed))
                .flatten()
                .copied()
                .collect();
        }
        let mut parts = vec![DescriptionPart { bytes: kept, unless_written: Vec::new() }];
        let unchanged = new.collections_equal_to(&old);
        for index in &new.description.collections {
            let Some(options) = &index.index else { continue };
            let is_valid = match self {
                Self::Named(names) => !names.contains(&index.name),
                Self::Unproven => unchanged.contains(&index.name),
            };
            if is_valid {
                parts.push(DescriptionPart {
                    bytes: record(VALID_INDEX, &index.name),
                    unless_written: vec![data_prefix(&options.table), index.prefix()],
                });
            }
        }
        Ok(Some(parts))
    }
}

/// Returns true if the active module has replaced this module.
pub fn is_previous_module(state: &dyn StateView, hash: ModuleHash) -> Result<bool, Fault> {
    let newest = stored_modules::activations(state)?.pop();
    Ok(newest.is_some_and(|(_, activation)| activation.replaced == Some(hash)))
}

/// Encodes the record `(table, index, false)` of a description.
fn record(table: &str, index: &str) -> Vec<u8> {
    [table.as_bytes(), &STRING_END, index.as_bytes(), &STRING_END, &[0]].concat()
}

/// Splits a description into its records.
fn records(mut description: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mut string_ends =
            (0..description.len()).filter(|at| description[*at..].starts_with(&STRING_END));
        let length = string_ends.nth(1)? + STRING_END.len() + 1;
        let (record, rest) = description.split_at_checked(length)?;
        description = rest;
        Some(record)
    })
}
