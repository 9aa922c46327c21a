//! The input and the result of a check, and the order of its stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::module::{Manifest, ModuleHash, Modules};
use quorate_core::query;
use quorate_core::spliced_view::SplicedView;
use quorate_core::state::{Fault, KeyRange, StateView};

use crate::broken_invariants::{self, ValidInvariant};
use crate::comparison::Comparison;
use crate::compat;
use crate::deployment::{Deployment, RowSource};
use crate::description::Collection;
use crate::filled_fields::FilledFields;
use crate::indexes::{Rebuild, is_previous_module};
use crate::objection::{Objection, ObjectionKind};
use crate::plan::Plan;
use crate::reading;
use crate::stray_ids;
use crate::supervisor::Supervisor;
use crate::trial::WrittenCollections;
use crate::unrun;
use crate::version::Version;
use crate::views::ChangedView;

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
    /// Like `LaterWrites`, but a migration is still to come. For the collections that it writes, this only compares
    /// indexes.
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
    /// [`Check::check_way_back`] must follow.
    pub fn run(&self) -> Result<Option<Findings>, Fault> {
        let Some(mut findings) = self.run_without_invariants()? else { return Ok(None) };
        if findings.unreadable.is_none() && findings.is_complete {
            broken_invariants::find(self, &mut findings)?;
        }
        Ok(Some(findings))
    }

    /// Like [`Check::run`], for a caller that runs the invariants itself.
    pub fn run_without_invariants(&self) -> Result<Option<Findings>, Fault> {
        let old = self.replaced_module()?;
        let new = Version::load(&**self.after, self.modules, self.new)?;
        if let Scope::LaterWrites(changes) = self.scope
            && !new.description.lists_entries
            && new.description.collections.iter().any(Collection::is_index)
        {
            let changes = compat::with_earlier_entries(&new, changes)?;
            return Check { scope: Scope::LaterWrites(&changes), ..*self }.run_stages(old, new);
        }
        self.run_stages(old, new)
    }

    fn run_stages(
        &self,
        old: Option<Version<'_>>,
        new: Version<'_>,
    ) -> Result<Option<Findings>, Fault> {
        let plan = Plan::new(self, old.as_ref(), &new)?;
        let Some(mut findings) = reading::read(self, &new, &plan)? else { return Ok(None) };
        if let Some(old) = old
            && findings.unreadable.is_none()
        {
            let mut strays = stray_ids::find(self, &plan, &old.description, &new.description)?;
            let mut of_modules = self.of_unlisted(&new, &findings.unknown)?;
            if !self.scope.follows_a_check() {
                of_modules.extend(unrun::init(self, &old, &new)?);
            }
            let rows_of = |name: &str| plan.rows_to_compare(name);
            let mut comparison = self.deployment(&rows_of).compare(old, new)?;
            comparison.warnings.append(&mut findings.comparison.warnings);
            comparison.objections.append(&mut strays.changes);
            of_modules.into_iter().for_each(|objection| comparison.object(objection));
            findings.is_complete &= strays.is_complete && !comparison.is_unfinished;
            findings.comparison = comparison;
        }
        Ok(Some(findings))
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
        };
        let kept = unknown.iter().filter(|name| !new.description.dropped.contains(name));
        Ok(kept.map(objection).collect())
    }

    /// Returns the changes that the types prove by themselves. [`Check::run`] finds them too, but may take minutes.
    pub fn compare_types(&self) -> Result<Vec<Objection>, Fault> {
        let Some(old) = self.replaced_module()? else { return Ok(Vec::new()) };
        let new = Version::load(&**self.after, self.modules, self.new)?;
        Ok(self.deployment(&|_| None).compare(old, new)?.objections)
    }

    /// Returns the fields that have values before the migration, in the collections that it writes. With
    /// [`Scope::BeforeMigration`], only the changed rows count.
    pub fn filled_fields(&self) -> Result<FilledFields, Fault> {
        let mut filled = FilledFields::default();
        let Some(old) = self.replaced_module()? else { return Ok(filled) };
        let mut rows = Arc::clone(self.before);
        if let Scope::BeforeMigration(changes) = self.scope {
            rows = changes.view_of(&rows);
        }
        for collection in &old.description.collections {
            let has_fields =
                collection.is_json() && !collection.is_timers() && !collection.is_derived();
            if has_fields && self.written.contains(&collection.name) {
                filled.read(collection, &*rows, &**self.supervisor)?;
            }
        }
        Ok(filled)
    }

    /// Returns true if the activation converts the data, with a migration or an upgrade of rows.
    pub(crate) fn changes_state_version(&self) -> Result<bool, Fault> {
        Ok(state_version(self.before)? != state_version(self.after)?)
    }

    fn replaced_module(&self) -> Result<Option<Version<'_>>, Fault> {
        let active = query::active_module(&**self.before)?.filter(|active| active.hash != self.new);
        active.map(|active| Version::load(&**self.before, self.modules, active.hash)).transpose()
    }

    fn deployment<'u>(&'u self, rows_of: &'u RowSource<'u>) -> Deployment<'u> {
        Deployment {
            new: self.new,
            argument: self.argument,
            before: &**self.before,
            shared_before: self.before,
            after: &**self.after,
            is_written: self.is_written,
            written: self.written,
            rows_of,
            compares_types: !matches!(self.scope, Scope::BeforeMigration(_)),
            supervisor: &**self.supervisor,
        }
    }
}

/// Returns the state version of the active module.
pub(crate) fn state_version(state: &Arc<dyn StateView>) -> Result<Option<u32>, Fault> {
    Ok(query::active_module(&**state)?.map(|active| active.manifest.state_version))
}
