//! The context that all steps of a comparison share: the old and the new module, and how they relate.

use std::sync::Arc;

use quorate_core::module::Manifest;
use quorate_core::state::{Fault, StateView};
use quorate_core::stored_modules;

use crate::change::{Cause, Finding};
use crate::check::Check;
use crate::conversion::{Conversion, Release, runs_migration};
use crate::objection::Namespace;
use crate::supervisor::Supervisor;
use crate::trial::WrittenCollections;
use crate::version::Version;

/// Returns a view that shows the rows to compare in the named collection, if there are any.
pub(crate) type RowSelection<'a> =
    dyn Fn(&str, Namespace) -> Option<Arc<dyn StateView>> + Sync + 'a;

/// The states before and after the migration whose result is compared. Without a migration, they are the same.
#[derive(Clone, Copy)]
pub(crate) struct Deployment<'a> {
    pub(crate) check: &'a Check<'a>,
    pub(crate) before: &'a dyn StateView,
    pub(crate) after: &'a dyn StateView,
    pub(crate) is_written: &'a (dyn Fn(&[u8]) -> bool + Sync),
    pub(crate) written: &'a WrittenCollections,
    pub(crate) rows_of: &'a RowSelection<'a>,
}

/// The active module, which the new one would replace.
pub(crate) struct Replaced<'a> {
    pub(crate) module: Version<'a>,
    pub(crate) manifest: Manifest,
}

impl Replaced<'_> {
    pub(crate) fn release(&self) -> Release<'_> {
        Release { module: &self.module, manifest: &self.manifest }
    }
}

/// The two modules of a [`Deployment`].
pub(crate) struct Pair<'a> {
    pub(crate) deployment: &'a Deployment<'a>,
    pub(crate) old: &'a Version<'a>,
    pub(crate) new: &'a Version<'a>,
    /// The new module has been active before.
    pub(crate) is_rollback: bool,
    /// The old module was itself activated by a rollback. So the data may have rows of the module that was rolled back.
    pub(crate) follows_rollback: bool,
    /// The new module was first active before the old one, so its author could not know the old module's data.
    goes_back: bool,
    pub(crate) old_state_version: u32,
    /// True if the activation runs a migration, in either direction.
    pub(crate) migrates: bool,
    /// The conversion from the new module's data to that of the old module.
    pub(crate) way_back: Option<Conversion<'a>>,
}

impl<'a> Pair<'a> {
    pub(crate) fn new(
        deployment: &'a Deployment<'a>,
        replaced: &'a Replaced<'a>,
        new: &'a Version<'a>,
    ) -> Result<Self, Fault> {
        let check = deployment.check;
        let old = &replaced.module;
        let activations = stored_modules::activations(&**check.before)?;
        let history: Vec<_> = activations.iter().map(|(_, activation)| activation.hash).collect();
        let first_old = history.iter().position(|hash| *hash == old.hash);
        let first_new = history.iter().position(|hash| *hash == new.hash);

        let from = replaced.manifest.state_version;
        let to = check.new_manifest.state_version;
        let next = Release { module: new, manifest: check.new_manifest };
        let way_back = Conversion::between(next, replaced.release(), &[]);
        Ok(Self {
            deployment,
            old,
            new,
            is_rollback: first_new.is_some(),
            follows_rollback: history.iter().filter(|hash| **hash == old.hash).count() > 1,
            goes_back: first_new.is_some() && first_new < first_old,
            old_state_version: from,
            migrates: runs_migration(new, from, to),
            way_back: way_back.filter(|_| from != to && old.is_described && new.is_described),
        })
    }

    pub(crate) fn check(&self) -> &'a Check<'a> {
        self.deployment.check
    }

    /// Once it stops the work, only the first rows of each remaining collection are compared.
    pub(crate) fn supervisor(&self) -> &'a dyn Supervisor {
        &**self.deployment.check.supervisor
    }

    pub(crate) fn are_both_described(&self) -> bool {
        self.old.is_described && self.new.is_described
    }

    /// Returns true if only the way back can show that this finding is no loss.
    pub(crate) fn is_doubt(&self, finding: &Finding) -> bool {
        matches!(finding.cause, Cause::Converted { .. }) && self.dropped_path(finding).is_none()
    }

    /// Returns the entry of the new module's list `dropped` that allows this loss. A field covers the fields inside it,
    /// but a collection covers only the loss of whole rows.
    pub(crate) fn dropped_path(&self, finding: &Finding) -> Option<&'a str> {
        if self.goes_back || !finding.cause.is_droppable() {
            return None;
        }
        let covers = |dropped: &&str| {
            let rest = finding.path.strip_prefix(*dropped);
            rest.is_some_and(|rest| {
                rest.is_empty() || (rest.starts_with('.') && dropped.contains('.'))
            })
        };
        self.new.description.dropped.iter().map(String::as_str).find(covers)
    }
}
