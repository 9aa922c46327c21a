//! Checks what a long migration does to the *late* rows: those that commands have written since its trial.
//!
//! Commands cannot wait while the migration is tried on all rows again. So it runs on a view in which scans find only the
//! late rows, while lookups find any key. The result is compared like that of the trial, with the same way back.
//!
//! The result says nothing about a late row that meets another one, as when the migration moves `Ann` to the key `ann`, to which
//! it has already moved `ANN`. So the migration also runs on the earlier values of the late rows. A key that the trial has
//! written, although this run does not, belongs to other rows. If a late row needs such a key, the check objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::keys;
use quorate_core::overlay::Writes;
use quorate_core::spliced_view::SplicedView;
use quorate_core::state::{Fault, StateView};

use crate::check::{Check, DataChanges};
use crate::comparison::{self, Comparison};
use crate::conversion::{Conversion, Release, SmallCopy};
use crate::description::Collection;
use crate::entries::{self, Batches};
use crate::objection::{Namespace, Objection, ObjectionKind};
use crate::pair::{Deployment, Pair, Replaced};
use crate::plan::Plan;
use crate::trial::{TrialState as _, WrittenCollections};
use crate::version::Version;

/// The writes of a migration for the earlier and for the newest values of the late rows.
#[derive(Debug, Default)]
pub struct LateWrites {
    pub(crate) earlier: WrittenCollections,
    pub(crate) newest: WrittenCollections,
}

pub(crate) fn compare(
    check: &Check<'_>,
    plan: &Plan<'_>,
    changes: &DataChanges,
    replaced: &Replaced<'_>,
    new: &Version<'_>,
) -> Result<Comparison, Fault> {
    let old = &replaced.module;
    let next = Release { module: new, manifest: check.new_manifest };
    let migration = Conversion::between(replaced.release(), next, check.argument);
    // A migration of undescribed types has an objection already.
    let Some(migration) = migration.filter(|_| old.is_described && new.is_described) else {
        return Ok(Comparison::default());
    };
    // Changes of timers are not tracked, so all of them count as late.
    let late: Arc<dyn StateView> = Arc::new(SplicedView {
        ranges: vec![keys::module_timers()],
        inside: Arc::clone(check.before),
        outside: changes.view_of(check.before),
    });
    let copy = SmallCopy::new(Arc::clone(&late));
    let mut written = LateWrites::default();
    if !changes.keys.is_empty() || !changes.filled.is_empty() {
        let goes_on = &mut || check.supervisor.goes_on(0);
        let earlier = SmallCopy::new(changes.view_of(&changes.earlier));
        let outcome = migration.run(&earlier, &mut written.earlier, goes_on)?;
        if let Err(failure) = outcome.and(migration.run(&copy, &mut written.newest, goes_on)?) {
            let objection = objection(&format!("the migration fails on them alone: {failure}"));
            return Ok(Comparison { objections: vec![objection], ..Comparison::default() });
        }
    }

    let writes = copy.writes();
    let after = copy.view();
    let rows_of = |name: &str, namespace: Namespace| {
        if namespace == Namespace::Timers || written.newest.contains(name) {
            Some(Arc::clone(&late))
        } else {
            plan.rows_to_compare(name, namespace)
        }
    };
    let deployment = Deployment {
        check,
        before: &*late,
        after: &*after,
        is_written: &|key| writes.contains_key(key),
        written: &written.newest,
        rows_of: &rows_of,
    };
    let pair = Pair::new(&deployment, replaced, new)?;
    let mut comparison = comparison::compare(&pair, &copy)?;

    // A collection that only the new module has matters if the way back may read it.
    let needs_way_back = !check.reversed.is_empty() || !comparison.reversed.is_empty();
    for module in [old, new].into_iter().take(if needs_way_back { 2 } else { 1 }) {
        for collection in &module.description.collections {
            if let Some(key) = shared_key(&deployment, &writes, &written.earlier, collection)? {
                let place = module.locate(&key)?;
                comparison.object(objection(&format!(
                    "the migration combines them with others, {place}"
                )));
            }
        }
    }
    comparison.late_writes = written;
    Ok(comparison)
}

/// Returns a key of `collection` that the migration needs both for a late row and for another one.
fn shared_key(
    deployment: &Deployment<'_>,
    writes: &Writes,
    earlier: &WrittenCollections,
    collection: &Collection,
) -> Result<Option<Vec<u8>>, Fault> {
    // Each row may draw an id from the same sequence.
    if collection.is_derived() || collection.is_timers() || collection.kind == "sequence" {
        return Ok(None);
    }
    let prefix = collection.rows_prefix();
    let mut late_keys = BTreeSet::new();
    let mut batches = Batches::new(deployment.before, entries::range_of(&prefix));
    while let Some(rows) = batches.take_one()? {
        late_keys.extend(rows.into_iter().map(|(key, _)| key));
    }
    let written_keys =
        writes.keys().map(|key| key.as_slice()).filter(|key| key.starts_with(&prefix));
    for key in late_keys.iter().map(Vec::as_slice).chain(written_keys) {
        if earlier.has_key(key) {
            continue;
        }
        let has_other_row = !late_keys.contains(key) && deployment.before.get(key)?.is_some();
        if has_other_row || deployment.check.written.has_key(key) {
            return Ok(Some(key.to_vec()));
        }
    }
    Ok(None)
}

fn objection(cause: &str) -> Objection {
    let text = format!("commands have written rows during the check, and {cause}");
    let remedy =
        "repeat the command when fewer rows change, or pause the functions that write them";
    Objection::new(ObjectionKind::Unchecked, "unchecked-new-rows", text, remedy)
}
