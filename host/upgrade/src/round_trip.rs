//! Proves that a conversion keeps the values which it does not leave in their place: the way back must return them.
//!
//! Suppose that a conversion rounds cents down to euros. Comparing 1999 with 19 shows only that the value was converted.
//! So the check converts the data back, and compares 1999 with 1900. In a rollback, the way back is the conversion forward.
//!
//! The way back must return *all* rows of such a collection, also those that the conversion has left as they were. If a
//! conversion turns null into 0, and its way back turns 0 into null, then each changed row returns, but a stored 0 does not.
//! Nor may it add a row: a way back that gives each user a deleted role returns all members of that role, and too many.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::state::{Fault, StateView, Value};
use quorate_layout::key::stored_key;
use quorate_layout::names::TABLES;

use crate::change::{Cause, Finding};
use crate::conversion::{Conversion, SmallCopy};
use crate::description::Collection;
use crate::entries::{self, Entry};
use crate::json::{parse, shown};
use crate::pair::{Deployment, Pair};
use crate::rows::{Examples, RowSource, concerns_stored_value, text_of};
use crate::trial::{TrialState, WrittenCollections};
use crate::values::ValueComparison;
use crate::version::Side;

/// The result of the way back for one collection.
pub(crate) enum Return {
    /// These values do not return, and all others do.
    Compared(Vec<Finding>),
    /// The way back fails with this message.
    Failed(String),
    /// The supervisor has stopped the work.
    Unfinished,
}

/// A key of the state, and its new value.
pub(crate) type Write = (Vec<u8>, Option<Value>);

/// Returns the result for each of the `sources`. After a migration, this changes `copy`, the state of the trial.
pub(crate) fn run(
    pair: &Pair<'_>,
    way_back: Conversion<'_>,
    sources: &[&RowSource<'_>],
    copy: &impl TrialState,
) -> Result<Vec<Return>, Fault> {
    if !pair.migrates {
        return sources.iter().map(|source| of_upgrade(pair, way_back, source)).collect();
    }
    if !rewrite_converted(pair, sources, copy)? {
        return Ok(sources.iter().map(|_| Return::Unfinished).collect());
    }
    let mut goes_on = || pair.supervisor().goes_on(0);
    let outcome = way_back.run(copy, &mut WrittenCollections::default(), &mut goes_on)?;
    let returned = copy.view();
    let of_source = |source: &&RowSource<'_>| match &outcome {
        Ok(()) => {
            let mut result = compare(pair, source, |_| Ok(Ok(Arc::clone(&returned))))?;
            if let Return::Compared(lost) = &mut result {
                lost.extend(find_added_row(pair, source, &*returned)?);
            }
            Ok(result)
        }
        Err(_) if !goes_on() => Ok(Return::Unfinished),
        Err(failure) => Ok(Return::Failed(failure.clone())),
    };
    sources.iter().map(of_source).collect()
}

/// Finds a row that only the way back has written, in a collection that the migration has changed.
fn find_added_row(
    pair: &Pair<'_>,
    source: &RowSource<'_>,
    returned: &dyn StateView,
) -> Result<Vec<Finding>, Fault> {
    let Deployment { before, written, .. } = *pair.deployment;
    let collection = source.stored.collection;
    let is_added = |key: &[u8]| !written.has_key(key) && !matches!(before.get(key), Ok(Some(_)));
    let mut examples = Examples::new(pair, source);
    if written.has_rows_of(collection)
        && let Some((key, _)) = entries::find(returned, &collection.rows_range(), is_added)?
    {
        let cause = Cause::Returned { original: text_of(None), returned: Some("a row".to_owned()) };
        examples.add(cause.at(source.name()), &key);
    }
    examples.into_findings()
}

/// An upgrade depends only on its row. So each batch makes the trip alone, in memory, and on a thread of its own.
fn of_upgrade(
    pair: &Pair<'_>,
    way_back: Conversion<'_>,
    source: &RowSource<'_>,
) -> Result<Return, Fault> {
    let new = source.new.unwrap_or(source.stored);
    compare(pair, source, |rows| {
        let upgraded = rewrite(new, rows)?.into_iter();
        let upgraded = upgraded.filter_map(|(key, value)| Some((key, value?)));
        let copy = SmallCopy::new(Arc::new(InMemoryState(upgraded.collect())));
        let outcome = way_back.run(&copy, &mut WrittenCollections::default(), &mut || true)?;
        Ok(outcome.map(|()| copy.into_view()))
    })
}

/// Returns the rows as the module would store them. A row that it cannot read is deleted.
pub(crate) fn rewrite(side: Side<'_>, rows: &[Entry]) -> Result<Vec<Write>, Fault> {
    let rewritten = side.rewrite(rows.iter().map(|(_, value)| &**value))?;
    let write =
        |(index, (key, _)): (usize, &Entry)| (key.clone(), rewritten.get(index).map(Value::from));
    Ok(rows.iter().enumerate().map(write).collect())
}

/// Lets the new module write the rows again, as its commands and its upgrades will. Otherwise the way back could return
/// a field that is still stored, but that the module ignores. Returns false if the supervisor has stopped the work.
fn rewrite_converted(
    pair: &Pair<'_>,
    sources: &[&RowSource<'_>],
    copy: &impl TrialState,
) -> Result<bool, Fault> {
    let deployment = pair.deployment;
    for collection in pair.new.description.collections.iter().filter(|own| own.has_values()) {
        let name = collection.name.as_str();
        let old = pair.old.description.find(name, collection.namespace());
        let is_upgraded = old.is_some_and(|old| old.version() < collection.version());
        let source = sources
            .iter()
            .find(|source| source.new.is_some_and(|new| std::ptr::eq(new.collection, collection)));
        let rows = match source {
            _ if is_upgraded || deployment.written.contains(name) => deployment.after,
            Some(source) => &*source.rows,
            None => continue,
        };
        let process = |rows: &[Entry]| {
            let writes =
                rewrite(Side { module: pair.new, collection }, rows)?.into_iter().zip(rows);
            let changed = writes.filter(|((_, new), (_, stored))| new.as_ref() != Some(stored));
            Ok(changed.map(|(write, _)| write).collect())
        };
        let store = |writes: Vec<Write>| {
            copy.write(writes);
            copy.make_room().map(ControlFlow::Continue)
        };
        if !entries::visit_batches(rows, collection, pair.supervisor(), process, store)? {
            return Ok(false);
        }
        // The table's record says that its rows are still being converted, and a migration back would wait for that.
        if is_upgraded {
            copy.write([(keys::module_entry(&stored_key(TABLES, name.as_bytes())), None)]);
        }
    }
    Ok(true)
}

/// `convert_back` gets a batch of the rows. It returns a state that has them after their round trip, or a failure.
fn compare(
    pair: &Pair<'_>,
    source: &RowSource<'_>,
    convert_back: impl Fn(&[Entry]) -> Result<Result<Arc<dyn StateView>, String>, Fault> + Sync,
) -> Result<Return, Fault> {
    let trip = RoundTrip::new(source.stored, source.name());
    let process = |rows: &[Entry]| {
        let mut examples = Examples::new(pair, source);
        let returned = convert_back(rows)?;
        if let Ok(returned) = &returned {
            trip.compare(rows, &**returned, |finding, key| examples.add(finding, key))?;
        }
        Ok(returned.map(|_| examples))
    };
    let mut examples = Examples::new(pair, source);
    let mut failure = None;
    let collect = |batch: Result<_, String>| {
        failure = batch.map(|found| examples.append(found)).err();
        Ok(if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    };
    let RowSource { rows, stored, .. } = source;
    let is_finished =
        entries::visit_batches(&**rows, stored.collection, pair.supervisor(), process, collect)?;
    Ok(match failure {
        Some(failure) => Return::Failed(failure),
        None if is_finished => Return::Compared(examples.into_findings()?),
        None => Return::Unfinished,
    })
}

/// Compares the rows of a module's collection with the same rows after a round trip.
pub(crate) struct RoundTrip<'a> {
    side: Side<'a>,
    values: ValueComparison,
}

impl<'a> RoundTrip<'a> {
    /// `name` begins each path.
    pub(crate) fn new(side: Side<'a>, name: &str) -> Self {
        let Collection { value, .. } = side.collection;
        Self { side, values: ValueComparison::new(name, value, value) }
    }

    /// Reports each value of `rows` that `returned` lacks, with the key of its row.
    pub(crate) fn compare(
        &self,
        rows: &[Entry],
        returned: &dyn StateView,
        mut report: impl FnMut(Finding, &[u8]),
    ) -> Result<(), Fault> {
        let collection = self.side.collection;
        let name = &self.values.collection;
        let of_row = |returned: Option<&str>| {
            let original = if collection.is_timers() { "a timer" } else { "a row" }.to_owned();
            Cause::Returned { original, returned: returned.map(str::to_owned) }.at(name)
        };
        let mut differing = Vec::new();
        for (key, original) in rows {
            match returned.get(key)? {
                Some(returned) if returned == *original => {}
                Some(returned) if collection.has_values() => {
                    differing.push((key, original, returned))
                }
                returned => report(of_row(returned.map(|_| "another one")), key),
            }
        }
        // Different bytes can have the same meaning, as in two versions of a row. Usually only the returned row is not
        // in the form in which the module writes it.
        let read = self.side.rewrite(differing.iter().map(|(_, _, returned)| &**returned))?;
        let differing: Vec<_> = (differing.iter().enumerate())
            .map(|(index, (key, original, _))| (*key, &***original, read.get(index)))
            .filter(|(_, original, returned)| *returned != Some(*original))
            .collect();
        let originals = self.side.rewrite(differing.iter().map(|(_, original, _)| *original))?;
        for (index, (key, stored, returned)) in differing.into_iter().enumerate() {
            let original = originals.get(index).unwrap_or(stored);
            if returned == Some(original) {
                continue;
            }
            let parsed = parse(original).zip(returned.and_then(parse));
            let Some((original, returned)) = parsed.filter(|_| collection.is_json()) else {
                report(of_row(Some("other bytes")), key);
                continue;
            };
            for change in self.values.changes(&original, &returned, None, name) {
                if concerns_stored_value(collection, name, &change) {
                    let original = text_of(change.old);
                    let cause = Cause::Returned { original, returned: change.new.map(shown) };
                    report(cause.at(&change.path), key);
                }
            }
        }
        Ok(())
    }
}
