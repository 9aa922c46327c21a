//! Tries whether the conversion back is exact: it converts made-up rows of the new module back, and forward again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::state::Fault;

use super::values_beyond;
use crate::change::{Cause, DataPath, Finding};
use crate::conversion::{Conversion, Release, SmallCopy};
use crate::description::{Collection, Namespace};
use crate::entries::{self, Batches, Entry};
use crate::round_trip::RoundTrip;
use crate::samples;
use crate::trial::{TrialState as _, WrittenCollections};
use crate::version::{Side, Version};

#[derive(Default)]
pub(super) struct TriedConversion {
    /// The collections for which rows could be made up.
    sampled: BTreeSet<String>,
    written: WrittenCollections,
    obstacles: BTreeMap<DataPath, String>,
}

impl TriedConversion {
    /// Returns `None` if a conversion fails. That proves nothing, because it may expect other rows, or an argument.
    pub(super) fn run(earlier: Release<'_>, later: Release<'_>) -> Result<Option<Self>, Fault> {
        let collections = &later.module.description.collections;
        let mut tried = Self::default();
        for round in 0..collections.iter().map(samples::rounds).max().unwrap_or(0) {
            let rows = tried.make_rows(later.module, round, &[])?;
            let Some(losses) = tried.round_trip(earlier, later, rows)? else { return Ok(None) };
            losses.iter().for_each(|loss| tried.add(loss));
        }
        // Ordinary numbers do not show whether the largest ones fit into the old type.
        for path in collections.iter().flat_map(|new| widened_paths(earlier.module, new)) {
            let rows = tried.make_rows(later.module, 0, std::slice::from_ref(&path))?;
            match tried.round_trip(earlier, later, rows)? {
                Some(losses) => losses.iter().for_each(|loss| tried.add(loss)),
                None => tried.add(&Cause::Bytes.at(&path)),
            }
        }
        Ok(Some(tried))
    }

    pub(super) fn has_rows_of(&self, collection: &str) -> bool {
        self.sampled.contains(collection)
    }

    pub(super) fn converts(&self, collection: &str) -> bool {
        self.written.contains(collection)
    }

    pub(super) fn obstacles_in(&self, collection: &str) -> Vec<String> {
        let fields = format!("{collection}.");
        let is_inside = |path: &str| path == collection || path.starts_with(&fields);
        let inside = self.obstacles.iter().filter(|(path, _)| is_inside(path));
        inside.map(|(_, obstacle)| obstacle.clone()).collect()
    }

    fn add(&mut self, loss: &Finding) {
        let path = &loss.path;
        let example = match &loss.cause {
            Cause::Returned { original, returned: Some(_) } => format!(", such as {original}"),
            _ => String::new(),
        };
        let obstacle =
            format!("once {path} has a value that the conversion back does not return{example}");
        self.obstacles.entry(path.clone()).or_insert(obstacle);
    }

    /// Returns a row of each collection.
    fn make_rows(
        &mut self,
        module: &Version<'_>,
        round: usize,
        largest: &[DataPath],
    ) -> Result<Vec<Entry>, Fault> {
        let mut rows = Vec::new();
        for collection in &module.description.collections {
            if let Some(row) = samples::row(Side { module, collection }, round, largest)? {
                self.sampled.insert(collection.name.clone());
                rows.push(row);
            }
        }
        Ok(rows)
    }

    /// Returns `None` if a conversion fails.
    fn round_trip(
        &mut self,
        earlier: Release<'_>,
        later: Release<'_>,
        rows: Vec<Entry>,
    ) -> Result<Option<Vec<Finding>>, Fault> {
        let back = Conversion::between(later, earlier, &[]);
        let Some((back, forward)) = back.zip(Conversion::between(earlier, later, &[])) else {
            return Ok(None);
        };
        let before = Arc::new(InMemoryState(rows.into_iter().collect()));
        let copy = SmallCopy::new(before.clone());
        let has_returned = back.run_small(&copy, &mut self.written)?
            && self.rewrite_converted(earlier.module, &copy)?
            && forward.run_small(&copy, &mut self.written)?;
        if !has_returned {
            return Ok(None);
        }
        let returned = copy.into_view();
        let mut losses = Vec::new();
        let module = later.module;
        for collection in &module.description.collections {
            let mut rows = Batches::new(&*before, entries::range_of(&collection.rows_prefix()));
            if self.converts(&collection.name)
                && let Some(rows) = rows.take_one()?
            {
                let trip = RoundTrip::new(Side { module, collection }, &collection.name);
                trip.compare(&rows, &*returned, |loss, _| losses.push(loss))?;
            }
        }
        Ok(Some(losses))
    }

    /// Lets the old module write the converted rows again, as its commands would. Returns false if it cannot read one.
    fn rewrite_converted(&self, module: &Version<'_>, copy: &SmallCopy) -> Result<bool, Fault> {
        let view = copy.view();
        let collections = module.description.collections.iter();
        for collection in collections.filter(|own| own.is_json() && self.converts(&own.name)) {
            let mut rows = Batches::new(&*view, entries::range_of(&collection.rows_prefix()));
            for (key, value) in rows.take_one()?.unwrap_or_default() {
                let Some(rewritten) = Side { module, collection }.rewrite_one(&value)? else {
                    return Ok(false);
                };
                copy.write([(key, Some(rewritten.into()))]);
            }
        }
        Ok(true)
    }
}

/// Returns the paths at which `new` allows values that the old module does not.
fn widened_paths(old: &Version<'_>, new: &Collection) -> Vec<DataPath> {
    let old = old.description.find(&new.name, Namespace::Data).filter(|_| !new.is_timers());
    let found = old.map(|old| values_beyond(old, new)).unwrap_or_default();
    found.into_iter().filter(|value| value.is_unfit()).map(|value| value.path).collect()
}
