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

/// `copy` is the state of the trial, which the way back of a migration changes.
pub(crate) fn compare(pair: &Pair<'_>, copy: &impl TrialState) -> Result<Comparison, Fault> {
    let mut comparison = Comparison { migrates: pair.migrates, ..Comparison::default() };
    let mut found = collections::find_removed(pair)?;
    let sources = compare_descriptions(pair, &mut found)?;

    pair.supervisor().begin(Stage::Comparing, sources.iter().map(|source| source.count).sum());
    let mut results = Vec::new();
    for source in &sources {
        results.push(if pair.new.is_described {
            RowComparison::new(pair, source).run()?
        } else {
            undescribed::find_ignored_fields(pair, source)?
        });
    }

    let (doubted, doubts): (Vec<_>, Vec<_>) =
        sources.iter().zip(&mut results).filter(|(_, rows)| rows.needs_way_back).unzip();
    if let Some(way_back) = pair.way_back.filter(|_| !doubted.is_empty()) {
        pair.supervisor().begin(Stage::Comparing, doubted.iter().map(|source| source.count).sum());
        let returns = round_trip::run(pair, way_back, &doubted, copy)?;
        for ((source, rows), result) in doubted.into_iter().zip(doubts).zip(returns) {
            comparison.reversed.insert(source.stored.collection.prefix());
            decide(pair, source, rows, result);
        }
    }

    for rows in results {
        found.extend(rows.found);
        comparison.is_unfinished |= !rows.is_finished;
    }
    report_findings(pair, found, &mut comparison);
    Ok(comparison)
}

/// Replaces the doubts about the rows of `source` with the result of the way back.
fn decide(pair: &Pair<'_>, source: &RowSource<'_>, rows: &mut RowFindings, result: Return) {
    let doubts: Vec<_> = rows.found.extract_if(.., |finding| pair.is_doubt(finding)).collect();
    match result {
        Return::Compared(lost) => {
            rows.found.retain(|finding| {
                !matches!(finding.cause, Cause::RemovedField | Cause::Converted { .. })
            });
            rows.found.extend(lost);
        }
        // The search has ended at the first doubts, so the finding must name the whole collection.
        Return::Failed(failure) => {
            let Some(example) = doubts.into_iter().next() else { return };
            let namespace = example.namespace;
            let cause = Cause::FailedWayBack { example: Box::new(example), failure };
            rows.found.push(Finding { namespace, ..cause.at(source.name()) });
        }
        Return::Unfinished => rows.is_finished = false,
    }
}

/// Adds to `found` the changes that the descriptions prove. Returns the collections whose rows may show more.
fn compare_descriptions<'a>(
    pair: &Pair<'a>,
    found: &mut Vec<Finding>,
) -> Result<Vec<RowSource<'a>>, Fault> {
    let mut sources = Vec::new();
    let mut succeeded = BTreeSet::new();
    for Succession { old, new } in collections::successions(pair)? {
        let proven = collections::compare(pair, old, new)?;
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
        let compares_unconverted = may_show_more && is_same_codec && stored.collection.has_values();
        if is_same_kind {
            succeeded.extend(old.map(Collection::prefix));
            sources.extend(row_source(pair, stored, Some(new), compares_unconverted)?);
        }
    }
    // A migration may have removed the rows of the other collections, moved them, or left them behind.
    for collection in &pair.old.description.collections {
        let is_reported_as_removed = found.iter().any(|finding| {
            matches!(finding.cause, Cause::RemovedCollection | Cause::RemovedTimers)
                && finding.namespace == collection.namespace()
                && finding.path == collection.name
        });
        let is_covered = is_reported_as_removed || succeeded.contains(&collection.prefix());
        if pair.are_both_described() && !is_covered {
            sources.extend(row_source(pair, Side { module: pair.old, collection }, None, false)?);
        }
    }
    Ok(sources)
}

/// Returns `None` if no row of the collection needs a comparison.
fn row_source<'a>(
    pair: &Pair<'_>,
    stored: Side<'a>,
    new: Option<Side<'a>>,
    compares_unconverted: bool,
) -> Result<Option<RowSource<'a>>, Fault> {
    let collection = stored.collection;
    let namespace = collection.namespace();
    let is_written = pair.deployment.written.has_rows_of(collection);
    let is_left_behind = pair.migrates
        && pair.new.description.find(&collection.name, namespace).is_none()
        && collections::has_entries(pair.deployment.after, collection)?;
    // A derived collection, such as an index, can be rebuilt.
    if collection.is_derived() || !(is_written || is_left_behind || compares_unconverted) {
        return Ok(None);
    }
    let Some(rows) = (pair.deployment.rows_of)(&collection.name, namespace) else {
        return Ok(None);
    };
    let count = entries::count(&*rows, &collection.rows_range(), pair.supervisor())?;
    Ok(Some(RowSource { stored, new, rows, count, is_left_behind, compares_unconverted }))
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
