//! Runs the check for data that a new module would lose or reinterpret, and turns its findings into objections and
//! warnings. The first step compares how the old and the new module (a [`Pair`]) describe their types. The second step
//! compares what they read from the stored rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::state::{Fault, StateView};

use crate::change::{Cause, Finding};
use crate::collections;
use crate::description::Collection;
use crate::entries;
use crate::objection::Objection;
use crate::pair::Pair;
use crate::remedy::remedy;
use crate::rows::RowComparison;
use crate::supervisor::Stage;
use crate::unfollowed_rows::UnfollowedRows;

/// The differences between the old and the new module.
#[derive(Debug, Default)]
pub struct Comparison {
    pub objections: Vec<Objection>,
    /// Remarks that need no consent.
    pub warnings: Vec<String>,
    /// True if some rows were not compared, so a loss may be undetected.
    pub is_unfinished: bool,
    /// True if a migration that the module's author wrote runs. Otherwise the activation leaves all rows as they are.
    pub migrates: bool,
}

impl Comparison {
    /// Adds an objection, unless there is one of its name.
    pub(crate) fn object(&mut self, objection: Objection) {
        if self.objections.iter().all(|known| known.name != objection.name) {
            self.objections.push(objection);
        }
    }
}

/// A collection whose rows must be compared.
struct RowSearch<'a> {
    /// The old module's collection that had these rows, if any.
    old: Option<&'a Collection>,
    new: &'a Collection,
    rows: Arc<dyn StateView>,
    /// Fields and variants that the new type lacks. That is a loss only if some row has a value in them, which the
    /// search finds out. If the search does not finish, all suspects are reported.
    suspects: Vec<Finding>,
}

pub(crate) fn compare(pair: &Pair<'_>) -> Result<Comparison, Fault> {
    let mut comparison = Comparison::default();
    let mut found = collections::find_removed(pair)?;
    let mut searches = compare_descriptions(pair, &mut found)?;
    if !pair.deployment.compares_types {
        found.clear();
    }

    // Time may run out, so search the collections with suspects first.
    searches.sort_by_key(|search| search.suspects.is_empty());
    let mut unfinished = Vec::new();
    announce(pair, &searches)?;
    for RowSearch { old, new, rows, suspects } in searches {
        let rows = RowComparison::new(pair, old, new).run(&*rows)?;
        found.extend(rows.found);
        // A finished search has reported each suspect that has a value. After an unfinished one, assume the worst.
        if !rows.is_finished {
            found.extend(suspects);
            unfinished.push(new.name.as_str());
        }
    }
    for old in &pair.old.description.collections {
        let Some(mut rows) = UnfollowedRows::new(pair, old)? else { continue };
        if rows.search()? {
            found.extend(rows.findings());
        } else if !unfinished.contains(&old.name.as_str()) {
            unfinished.push(&old.name);
        }
    }

    report_findings(pair, found, &mut comparison);
    if !unfinished.is_empty() {
        let names = unfinished.join(", ");
        comparison
            .warnings
            .push(format!("only some rows were searched for lost values in: {names}"));
        comparison.is_unfinished = true;
    }
    Ok(comparison)
}

/// Tells the supervisor how many rows will be compared.
fn announce(pair: &Pair<'_>, searches: &[RowSearch<'_>]) -> Result<(), Fault> {
    let supervisor = pair.deployment.supervisor;
    let mut rows = 0;
    for search in searches {
        rows += entries::count(
            &*search.rows,
            &entries::range_of(&search.new.rows_prefix()),
            supervisor,
        )?;
    }
    supervisor.begin(Stage::Comparing, rows);
    Ok(())
}

/// Adds to `found` the changes that the descriptions prove. Returns the collections whose rows may show more.
fn compare_descriptions<'a>(
    pair: &Pair<'a>,
    found: &mut Vec<Finding>,
) -> Result<Vec<RowSearch<'a>>, Fault> {
    let mut searches = Vec::new();
    for new in &pair.new.description.collections {
        let old = collections::source_of(pair, new)?;
        let mut findings = collections::compare(pair, old, new)?;
        findings.retain(|finding| !pair.is_dropped(finding));
        // `Unchecked` marks a field or variant that the new type lacks. Only the rows can show if that loses data.
        let (suspects, proven): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|finding| finding.cause == Cause::Unchecked);
        // If a change is proven already, search the rows for further ones only if they are JSON. Rows in a binary codec
        // have no field names, so they would show nothing new.
        let rows_may_show_more = proven.is_empty() || new.is_json();
        // Timers have no values, and a derived collection, such as an index, can be rebuilt.
        if rows_may_show_more
            && !new.is_timers()
            && !new.is_derived()
            && let Some(rows) = (pair.deployment.rows_of)(&new.name)
        {
            searches.push(RowSearch { old, new, rows, suspects });
        }
        found.extend(proven);
    }
    Ok(searches)
}

/// Reports the first finding for each path, unless the new module drops this data on purpose.
fn report_findings(pair: &Pair<'_>, mut found: Vec<Finding>, comparison: &mut Comparison) {
    // A certain loss takes the place of a possible one.
    found.sort_by_key(|finding| finding.cause.kind());
    let mut reported_paths = BTreeSet::new();
    for finding in found {
        if pair.is_dropped(&finding) || reported_paths.contains(&finding.path) {
            continue;
        }
        reported_paths.insert(finding.path.clone());
        // `Leftover` is data that an earlier module has left, and that the new module would read. That is only a
        // warning if the old module was activated by a rollback: if version 2 was rolled back to 1, version 3 usually
        // wants the data that version 2 has written.
        let is_expected = finding.cause == Cause::Leftover && pair.follows_rollback;
        let remedy = remedy(&finding, &pair.new.description.language, pair.is_rollback);
        let objection = Objection::new(finding.cause.kind(), &finding.path, finding.text(), remedy);
        if is_expected {
            comparison.warnings.push(objection.to_string());
        } else {
            comparison.objections.push(objection);
        }
    }
}
