//! Tries whether the conversion back is exact: it converts made-up rows of the new module back, and forward again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::state::Fault;

use super::values_beyond;
use crate::change::{Cause, DataPath, Finding};
use crate::conversion::{Conversion, Release, SmallCopy};
use crate::description::{Collection, Namespace};
use crate::entries::{self, Entry};
use crate::round_trip::{self, RoundTrip};
use crate::samples;
use crate::trial::{TrialState as _, WrittenCollections};
use crate::version::{Side, Version};

/// A conversion of the made-up rows is given up after this many steps.
const STEPS_MAX: u32 = 16;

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
        let before = Arc::new(InMemoryState(rows.into_iter().collect()));
        let copy = SmallCopy::new(before.clone());
        let has_returned = self.convert(later, earlier, &copy)?
            && self.rewrite_converted(earlier.module, &copy)?
            && self.convert(earlier, later, &copy)?;
        if !has_returned {
            return Ok(None);
        }
        let returned = copy.into_view();
        let mut losses = Vec::new();
        let module = later.module;
        let collections = module.description.collections.iter();
        for collection in collections.filter(|own| self.converts(&own.name)) {
            let rows = entries::first_batch(&*before, &collection.rows_prefix())?;
            let trip = RoundTrip::new(Side { module, collection }, &collection.name);
            trip.compare(&rows, &*returned, |loss, _| losses.push(loss))?;
        }
        Ok(Some(losses))
    }

    /// Returns false if there is no such conversion, or if it fails.
    fn convert(
        &mut self,
        from: Release<'_>,
        to: Release<'_>,
        copy: &SmallCopy,
    ) -> Result<bool, Fault> {
        let Some(conversion) = Conversion::between(from, to, &[]) else { return Ok(false) };
        let mut steps = 1..STEPS_MAX;
        Ok(conversion.run(copy, &mut self.written, &mut || steps.next().is_some())?.is_ok())
    }

    /// Lets the old module write the converted rows again, as its commands would. Returns false if it cannot read one.
    fn rewrite_converted(&self, module: &Version<'_>, copy: &SmallCopy) -> Result<bool, Fault> {
        let collections = module.description.collections.iter();
        for collection in collections.filter(|own| own.is_json() && self.converts(&own.name)) {
            let rows = entries::first_batch(&*copy.view(), &collection.rows_prefix())?;
            let writes = round_trip::rewrite(Side { module, collection }, &rows)?;
            if writes.iter().any(|(_, value)| value.is_none()) {
                return Ok(false);
            }
            copy.write(writes);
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
