//! Runs the check for data that a new module would lose or reinterpret, and turns its findings into objections and
//! warnings. It compares how the old and the new module (a [`Pair`]) describe their types, and then what they read from
//! the stored rows. If a conversion has changed values, it finally runs the way back.

use std::collections::BTreeSet;

use quorate_core::state::Fault;

use crate::change::{Cause, Finding};
use crate::collections::{self, Succession};
use crate::description::Collection;
use crate::late_rows::LateWrites;
use crate::objection::Objection;
use crate::pair::Pair;
use crate::remedy::remedy;
use crate::round_trip::{self, Return};
use crate::rows::{RowComparison, RowFindings, RowSource};
use crate::supervisor::Stage;
use crate::trial::TrialState;
use crate::version::Side;
use crate::{entries, undescribed};

/// The key prefixes of the collections whose values only the way back has shown to be kept.
pub type Reversed = BTreeSet<Vec<u8>>;

/// The differences between the old and the new module.
#[derive(Debug, Default)]
pub struct Comparison {
    pub objections: Vec<Objection>,
    /// The objections to which the new module has consented itself, in its list `dropped`.
    pub dropped: Vec<Objection>,
    /// Remarks that need no consent.
    pub warnings: Vec<String>,
    /// True if some rows were not compared, so a loss may be undetected.
    pub is_unfinished: bool,
    /// True if a migration that the module's author wrote runs. Otherwise the activation leaves all rows as they are.
    pub migrates: bool,
    pub reversed: Reversed,
    pub late_writes: LateWrites,
}

impl Comparison {
    /// Adds an objection, unless the same one is known.
    pub(crate) fn object(&mut self, objection: Objection) {
        objection.add_to(&mut self.objections);
    }
}

/// A collection whose rows must be compared.
struct RowSearch<'a> {
    source: RowSource<'a>,
    /// Fields and variants that the new type lacks. That is a loss only if some row has a value in them, which the
    /// search finds out. If the search does not finish, all suspects are reported.
    suspects: Vec<Finding>,
}

/// `copy` is the state of the trial, which the way back of a migration changes.
pub(crate) fn compare(pair: &Pair<'_>, copy: &impl TrialState) -> Result<Comparison, Fault> {
    let mut comparison = Comparison { migrates: pair.migrates, ..Comparison::default() };
    let mut found = collections::find_removed(pair)?;
    let mut searches = compare_descriptions(pair, &mut found)?;

    // Time may run out, so search the collections with suspects first.
    searches.sort_by_key(|search| search.suspects.is_empty());
    let mut results = Vec::new();
    announce(pair, searches.iter().map(|search| &search.source))?;
    for RowSearch { source, .. } in &searches {
        results.push(if pair.new.is_described {
            RowComparison::new(pair, source).run()?
        } else {
            undescribed::find_ignored_fields(pair, source)?
        });
    }

    let sources = searches.iter().map(|search| &search.source);
    let (doubted, doubts): (Vec<_>, Vec<_>) =
        sources.zip(&mut results).filter(|(_, rows)| rows.needs_way_back).unzip();
    if let Some(way_back) = pair.way_back.filter(|_| !doubted.is_empty()) {
        announce(pair, doubted.iter().copied())?;
        let returns = round_trip::run(pair, way_back, &doubted, copy)?;
        for ((source, rows), result) in doubted.into_iter().zip(doubts).zip(returns) {
            comparison.reversed.insert(source.stored.collection.prefix());
            decide(source, rows, result);
        }
    }

    let mut unfinished = Vec::new();
    for (RowSearch { source, suspects }, rows) in searches.into_iter().zip(results) {
        found.extend(rows.found);
        // A finished search has reported each suspect that has a value. After an unfinished one, assume the worst.
        if !rows.is_finished {
            found.extend(suspects);
            unfinished.push(source.name());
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

/// Replaces the doubts about the rows of `source` with the result of the way back.
fn decide(source: &RowSource<'_>, rows: &mut RowFindings, result: Return) {
    rows.found.retain(|finding| !matches!(finding.cause, Cause::Converted { .. }));
    match result {
        Return::Compared(lost) => {
            rows.found.retain(|finding| finding.cause != Cause::RemovedField);
            rows.found.extend(lost);
        }
        Return::Failed(failure) => {
            let namespace = source.stored.collection.namespace();
            rows.found
                .push(Finding { namespace, ..Cause::FailedWayBack(failure).at(source.name()) });
        }
        Return::Unfinished => rows.is_finished = false,
    }
}

/// Tells the supervisor how many rows will be compared.
fn announce<'s, 'a: 's>(
    pair: &Pair<'_>,
    sources: impl Iterator<Item = &'s RowSource<'a>>,
) -> Result<(), Fault> {
    let mut rows = 0;
    for source in sources {
        let range = entries::range_of(&source.stored.collection.rows_prefix());
        rows += entries::count(&*source.rows, &range, pair.supervisor())?;
    }
    pair.supervisor().begin(Stage::Comparing, rows);
    Ok(())
}

/// Adds to `found` the changes that the descriptions prove. Returns the collections whose rows may show more.
fn compare_descriptions<'a>(
    pair: &Pair<'a>,
    found: &mut Vec<Finding>,
) -> Result<Vec<RowSearch<'a>>, Fault> {
    let mut searches = Vec::new();
    let mut succeeded = BTreeSet::new();
    for Succession { old, new } in collections::successions(pair)? {
        let findings = collections::compare(pair, old, new)?;
        // `Unchecked` marks a field or variant that the new type lacks. Only the rows can show if that loses data.
        let (suspects, proven): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|finding| finding.cause == Cause::Unchecked);
        // If a change is proven already, search the rows for further ones only if they are JSON. Rows in a binary codec
        // have no field names, so they would show nothing new.
        let may_show_more = proven.is_empty() || new.is_json();
        found.extend(proven);

        let new = Side { module: pair.new, collection: new };
        let old = old.filter(|_| pair.old.is_described);
        let stored = old.map_or(new, |collection| Side { module: pair.old, collection });
        // An *undescribed* module cannot report its types. Assume that its collection has the same kind and codec.
        let is_same_kind = !pair.new.is_described || stored.collection.kind == new.collection.kind;
        let is_same_codec =
            !pair.new.is_described || stored.collection.codec == new.collection.codec;
        let compares_unconverted =
            may_show_more && is_same_kind && is_same_codec && stored.collection.has_values();
        if is_same_kind {
            succeeded.extend(old.map(Collection::prefix));
            let source = row_source(pair, stored, Some(new), compares_unconverted);
            searches.extend(source.map(|source| RowSearch { source, suspects }));
        }
    }
    // A migration may have removed the rows of the other collections, or moved them.
    for collection in &pair.old.description.collections {
        let is_reported_as_removed = found.iter().any(|finding| {
            matches!(finding.cause, Cause::RemovedCollection | Cause::RemovedTimers)
                && finding.namespace == collection.namespace()
                && finding.path == collection.name
        });
        let is_covered = is_reported_as_removed || succeeded.contains(&collection.prefix());
        if pair.are_both_described() && !is_covered {
            let source = row_source(pair, Side { module: pair.old, collection }, None, false);
            searches.extend(source.map(|source| RowSearch { source, suspects: Vec::new() }));
        }
    }
    Ok(searches)
}

/// Returns `None` if no row of the collection needs a comparison.
fn row_source<'a>(
    pair: &Pair<'_>,
    stored: Side<'a>,
    new: Option<Side<'a>>,
    compares_unconverted: bool,
) -> Option<RowSource<'a>> {
    let collection = stored.collection;
    let is_written = pair.deployment.written.has_rows_of(collection);
    // A derived collection, such as an index, can be rebuilt.
    if collection.is_derived() || !(is_written || compares_unconverted) {
        return None;
    }
    let rows = (pair.deployment.rows_of)(&collection.name, collection.namespace())?;
    Some(RowSource { stored, new, rows, compares_unconverted })
}

/// Reports the first finding of each kind at each path.
fn report_findings(pair: &Pair<'_>, found: Vec<Finding>, comparison: &mut Comparison) {
    for finding in found {
        let remedy = remedy(&finding, pair);
        let objection = Objection::new(finding.cause.kind(), &finding.path, finding.text(), remedy)
            .within(finding.namespace);
        if pair.dropped_path(&finding).is_some() {
            Objection { remedy: String::new(), ..objection }.add_to(&mut comparison.dropped);
        } else if finding.cause == Cause::Leftover && pair.follows_rollback {
            // If version 2 was rolled back to 1, version 3 usually wants the data that version 2 has written.
            comparison.warnings.push(objection.to_string());
        } else {
            comparison.object(objection);
        }
    }
}
