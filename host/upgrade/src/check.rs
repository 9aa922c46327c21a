//! The input and the result of a check, and the order of its stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::module::{Manifest, ModuleHash, Modules};
use quorate_core::spliced_view::SplicedView;
use quorate_core::state::{Fault, KeyRange, StateView};
use quorate_core::{query, stored_modules};

use crate::broken_invariants::{self, ValidInvariant};
use crate::comparison::{self, Comparison, Reversed};
use crate::conversion::{SmallCopy, runs_migration};
use crate::description::Collection;
use crate::indexes::{Rebuild, is_previous_module};
use crate::objection::{Namespace, Objection, ObjectionKind};
use crate::pair::{Deployment, Pair, Replaced, RowSelection};
use crate::plan::Plan;
use crate::supervisor::Supervisor;
use crate::trial::{TrialState, WrittenCollections};
use crate::version::Version;
use crate::views::ChangedView;
use crate::{compat, late_rows, reading, stray_ids, undescribed, unrun};

/// Checks a new module against the data, after an [`Activation`](crate::Activation) on a copy, which is the *trial*.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it consists of closures and whole states")]
pub struct Check<'a> {
    pub modules: &'a dyn Modules,
    pub new: ModuleHash,
    pub new_manifest: &'a Manifest,
    /// The argument of the migration.
    pub argument: &'a [u8],
    /// The state before the trial. If `new` is active here already, it only reads its data.
    pub before: &'a Arc<dyn StateView>,
    pub after: &'a Arc<dyn StateView>,
    /// Returns true for the keys that the trial has written to `after`.
    pub is_written: &'a (dyn Fn(&[u8]) -> bool + Sync),
    pub written: &'a WrittenCollections,
    pub scope: Scope<'a>,
    /// The indexes that an earlier check has not found valid.
    pub rebuild: &'a Rebuild,
    /// The collections for which an earlier check has needed the way back.
    pub reversed: &'a Reversed,
    pub supervisor: &'a Arc<dyn Supervisor>,
}

/// The rows that a check reads. Only `Everything` reads a collection whose fingerprint stays the same, unless a
/// migration writes it.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// All rows, which also finds damage that the new module has not caused.
    Everything,
    Deployment,
    /// The rows written since the new module was last active.
    Rollback {
        since: &'a DataChanges,
        /// True if its staged indexes may have been incomplete then.
        had_background_work: bool,
    },
    /// The rows written since an earlier check. `before` and `after` are both the newest state.
    LaterWrites(&'a DataChanges),
    /// Like `LaterWrites`, but a migration is still to come. It is tried on these rows (`late_rows.rs`).
    BeforeMigration(&'a DataChanges),
}

/// An earlier state, and at least those keys of the module that have changed since.
#[derive(Debug)]
pub struct DataChanges {
    pub earlier: Arc<dyn StateView>,
    pub keys: Arc<BTreeSet<Vec<u8>>>,
    /// Ranges that were empty in `earlier`, in order. Each key in them has changed, even if `keys` lacks it.
    pub filled: Vec<KeyRange>,
}

impl DataChanges {
    /// Returns a view of `whole` in which a scan shows only the changed keys.
    pub(crate) fn view_of(&self, whole: &Arc<dyn StateView>) -> Arc<dyn StateView> {
        let outside = ChangedView { whole: Arc::clone(whole), keys: Arc::clone(&self.keys) };
        Arc::new(SplicedView {
            ranges: self.filled.clone(),
            inside: Arc::clone(whole),
            outside: Arc::new(outside),
        })
    }
}

/// The result of a check.
#[derive(Debug)]
pub struct Findings {
    /// The number of rows and index entries that were read.
    pub values: u64,
    /// Stored collections that the new module does not know.
    pub unknown: BTreeSet<String>,
    /// If this is set, the modules were not compared.
    pub unreadable: Option<Unreadable>,
    pub comparison: Comparison,
    /// The invariants that were run, and hold.
    pub valid_invariants: Vec<ValidInvariant>,
    /// False if the supervisor has cut the check short. `rebuild` may then lack indexes.
    pub is_complete: bool,
    pub rebuild: Rebuild,
    /// True if commands must wait for an index that the trial has not rebuilt.
    pub needs_new_trial: bool,
}

/// The first value at which the new module fails.
#[derive(Debug)]
pub struct Unreadable {
    pub error: String,
    pub hint: &'static str,
}

impl Scope<'_> {
    pub(crate) fn follows_a_check(self) -> bool {
        matches!(self, Self::LaterWrites(_) | Self::BeforeMigration(_))
    }
}

impl Check<'_> {
    /// Returns `None` if the new module does not export `quorate_check_data`. Blocks.
    ///
    /// `copy` is the state of the trial. The way back of a migration changes it, so nothing may read it afterwards.
    pub fn run(&self, copy: &impl TrialState) -> Result<Option<Findings>, Fault> {
        let old = self.replaced_module()?;
        let new = Version::load(&**self.after, self.modules, self.new)?;
        if let Scope::LaterWrites(changes) = self.scope
            && !new.description.lists_entries
            && new.description.collections.iter().any(Collection::is_index)
        {
            let changes = compat::with_earlier_entries(&new, changes)?;
            let check = Check { scope: Scope::LaterWrites(&changes), ..*self };
            return check.run_stages(old, new, copy);
        }
        self.run_stages(old, new, copy)
    }

    /// Only lets the module, which must be active already, read its rows and indexes.
    pub fn read(&self) -> Result<Option<Findings>, Fault> {
        let new = Version::load(&**self.after, self.modules, self.new)?;
        reading::read(self, &new, &Plan::new(self, None, &new)?)
    }

    fn run_stages(
        &self,
        old: Option<Replaced<'_>>,
        new: Version<'_>,
        copy: &impl TrialState,
    ) -> Result<Option<Findings>, Fault> {
        let plan = Plan::new(self, old.as_ref().map(|old| &old.module), &new)?;
        let Some(mut findings) = reading::read(self, &new, &plan)? else { return Ok(None) };
        if findings.unreadable.is_none() && findings.is_complete {
            broken_invariants::find(self, &mut findings)?;
        }
        let Some(old) = old.filter(|_| findings.unreadable.is_none()) else {
            return Ok(Some(findings));
        };
        let strays = stray_ids::find(self, &plan, &old.module.description, &new.description)?;
        let mut unlisted = self.of_unlisted(&new, &findings.unknown)?;
        if !self.scope.follows_a_check() {
            findings.comparison.objections.extend(unrun::init(self, &old.module, &new)?);
        }
        // The comparison is the last stage, because it may change the copy.
        let mut comparison = match self.scope {
            Scope::BeforeMigration(changes) => {
                late_rows::compare(self, &plan, changes, &old, &new)?
            }
            _ => self.compare(old, new, &|name, of| plan.rows_to_compare(name, of), copy)?,
        };
        comparison.warnings.append(&mut findings.comparison.warnings);
        // A collection that the old module lists is reported as removed, which says the same.
        unlisted.retain(|one| comparison.objections.iter().all(|other| other.path != one.path));
        for objection in [strays.objections, unlisted, findings.comparison.objections].concat() {
            comparison.object(objection);
        }
        findings.is_complete &= !strays.is_unfinished && !comparison.is_unfinished;
        findings.comparison = comparison;
        Ok(Some(findings))
    }

    /// Compares what both modules read from the data. The collections of a module without a description are guessed.
    fn compare(
        &self,
        mut old: Replaced<'_>,
        mut new: Version<'_>,
        rows_of: &RowSelection<'_>,
        copy: &impl TrialState,
    ) -> Result<Comparison, Fault> {
        let from = old.manifest.state_version;
        let to = self.new_manifest.state_version;
        let migrates = runs_migration(&new, from, to);
        let tried = Deployment {
            check: self,
            before: &**self.before,
            after: &**self.after,
            is_written: self.is_written,
            written: self.written,
            rows_of,
        };
        // Without a migration, the activation may still have written rows after reading them with the new types. Such
        // a row may already lack a field, which would hide the loss. So compare the data from before.
        let nothing = WrittenCollections::default();
        let untouched =
            Deployment { after: tried.before, is_written: &|_| false, written: &nothing, ..tried };
        let deployment = if migrates { &tried } else { &untouched };

        let mut uncompared = Comparison::default();
        if !stored_modules::is_data_empty(deployment.before)? {
            uncompared = undescribed::limits(&old.module, &new, from != to);
        }
        if !old.module.is_described && !new.is_described && from != to {
            return Ok(Comparison { migrates, ..uncompared });
        }
        undescribed::guess_collections(deployment, &mut old.module, &new)?;
        undescribed::guess_collections(deployment, &mut new, &old.module)?;
        let mut comparison = comparison::compare(&Pair::new(deployment, &old, &new)?, copy)?;
        comparison.objections.extend(uncompared.objections);
        comparison.warnings.extend(uncompared.warnings);
        Ok(comparison)
    }

    /// Objects to the stored collections that a module may use, although its description lacks them. That is possible
    /// only in a `Module` that is implemented by hand.
    fn of_unlisted(
        &self,
        new: &Version<'_>,
        unknown: &BTreeSet<String>,
    ) -> Result<Vec<Objection>, Fault> {
        let may_use_them = new.is_described && !new.description.lists_timers;
        if !may_use_them || is_previous_module(&**self.before, self.new)? {
            return Ok(Vec::new());
        }
        let objection = |name| {
            let text = "the new module does not list this collection, so its rows were not checked";
            Objection::new(
                ObjectionKind::Unchecked,
                name,
                text,
                "add it to COLLECTIONS, or to DROPPED",
            )
            .within(Namespace::Data)
        };
        let kept = unknown.iter().filter(|name| !new.description.dropped.contains(name));
        Ok(kept.map(objection).collect())
    }

    /// Returns the changes that the types prove by themselves. [`Check::run`] finds them too, but may take minutes.
    pub fn compare_types(&self) -> Result<Vec<Objection>, Fault> {
        let Some(old) = self.replaced_module()? else { return Ok(Vec::new()) };
        let new = Version::load(&**self.after, self.modules, self.new)?;
        let unused = SmallCopy::new(Arc::clone(self.after));
        Ok(self.compare(old, new, &|_, _| None, &unused)?.objections)
    }

    /// Returns true if the activation converts the data, with a migration or an upgrade of rows.
    pub(crate) fn changes_state_version(&self) -> Result<bool, Fault> {
        Ok(state_version(self.before)? != state_version(self.after)?)
    }

    fn replaced_module(&self) -> Result<Option<Replaced<'_>>, Fault> {
        let active = query::active_module(&**self.before)?.filter(|active| active.hash != self.new);
        let Some(active) = active else { return Ok(None) };
        let module = Version::load(&**self.before, self.modules, active.hash)?;
        Ok(Some(Replaced { module, manifest: active.manifest }))
    }
}

/// Returns the state version of the active module.
pub(crate) fn state_version(state: &Arc<dyn StateView>) -> Result<Option<u32>, Fault> {
    Ok(query::active_module(&**state)?.map(|active| active.manifest.state_version))
}
