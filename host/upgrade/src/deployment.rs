//! Starts the search for data that a new module would lose. This file finds out whether the activation is a migration
//! or a rollback. `comparison.rs` then compares the modules.
//!
//! A module's *state version* numbers the layout of its data. A migration runs only if that number changes.

use std::sync::Arc;

use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::ActiveModule;
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};

use crate::comparison::{self, Comparison};
use crate::conversion::{Conversion, Release, runs_migration};
use crate::pair::Pair;
use crate::supervisor::Supervisor;
use crate::trial::WrittenCollections;
use crate::undescribed::{self, guess_collections};
use crate::version::Version;

/// Returns a view that shows the rows to compare in the named collection, if there are any.
pub(crate) type RowSource<'a> = dyn Fn(&str) -> Option<Arc<dyn StateView>> + Sync + 'a;

/// The part of a [`Check`](crate::Check) that the comparison of both modules needs.
#[derive(Clone, Copy)]
pub(crate) struct Deployment<'a> {
    pub(crate) new: ModuleHash,
    pub(crate) argument: &'a [u8],
    pub(crate) before: &'a dyn StateView,
    /// The same as `before`, for views that are built on it.
    pub(crate) shared_before: &'a Arc<dyn StateView>,
    pub(crate) after: &'a dyn StateView,
    pub(crate) is_written: &'a (dyn Fn(&[u8]) -> bool + Sync),
    pub(crate) written: &'a WrittenCollections,
    pub(crate) rows_of: &'a RowSource<'a>,
    /// False if only the rows count, because `after` lacks the migration that justifies the new types.
    pub(crate) compares_types: bool,
    /// Once it stops the work, only the first rows of each remaining collection are compared.
    pub(crate) supervisor: &'a dyn Supervisor,
}

impl Deployment<'_> {
    /// Compares `old`, the active module of `before`, with the new one.
    pub(crate) fn compare(&self, old: Version<'_>, new: Version<'_>) -> Result<Comparison, Fault> {
        let Some(active) = query::active_module(self.before)? else {
            return Ok(Comparison::default());
        };
        let old_manifest = &active.manifest;
        let new_manifest = self.new_manifest()?.unwrap_or_else(|| old_manifest.clone());

        let from = old_manifest.state_version;
        let to = new_manifest.state_version;
        let migrates = runs_migration(&new, from, to);
        let mut uncompared = Comparison::default();
        if !stored_modules::is_data_empty(self.before)? {
            uncompared = undescribed::limits(self, &old, &new, from != to)?;
        }

        let mut comparison = if from == to {
            // No migration has run, but the activation may have written rows after reading them with the new types.
            // Such a row may already lack a field, which would hide the loss. So compare the data from before.
            let untouched = Deployment { after: self.before, is_written: &|_| false, ..*self };
            untouched.compare_data(old, new, &active, &new_manifest)?
        } else {
            self.compare_data(old, new, &active, &new_manifest)?
        };
        comparison.migrates = migrates;
        comparison.objections.extend(uncompared.objections);
        comparison.warnings.extend(uncompared.warnings);
        Ok(comparison)
    }

    /// Compares what both modules read from the data. `old` is the `active` module. If only one of them describes its
    /// collections, those of the other are guessed.
    fn compare_data(
        &self,
        mut old: Version<'_>,
        mut new: Version<'_>,
        active: &ActiveModule,
        new_manifest: &Manifest,
    ) -> Result<Comparison, Fault> {
        // Neither module describes its types, so there is nothing to compare.
        if !old.is_described && !new.is_described {
            return Ok(Comparison::default());
        }
        if !old.is_described {
            guess_collections(self, &mut old, &new)?;
        }
        if !new.is_described {
            guess_collections(self, &mut new, &old)?;
        }

        // If the new module has been active before, this activation is a rollback. If the old module was activated more
        // than once, it has itself come back by a rollback.
        let history = stored_modules::activations(self.before)?;
        let times_activated =
            |hash| history.iter().filter(|(_, activation)| activation.hash == hash).count();
        let earlier = Release { module: &old, manifest: &active.manifest };
        let later = Release { module: &new, manifest: new_manifest };
        let pair = Pair {
            deployment: self,
            old: &old,
            new: &new,
            is_rollback: times_activated(self.new) > 0,
            follows_rollback: times_activated(active.hash) > 1,
            old_state_version: active.manifest.state_version,
            new_state_version: new_manifest.state_version,
            conversion: Conversion::between(earlier, later, self.argument),
        };
        comparison::compare(&pair)
    }

    /// Returns the manifest of the module that is active in `after`, or that a migration there is about to activate.
    fn new_manifest(&self) -> Result<Option<Manifest>, Fault> {
        if let Some(migration) = query::migration(self.after)? {
            return Ok(Some(migration.next.manifest));
        }
        Ok(query::active_module(self.after)?.map(|active| active.manifest))
    }
}
