//! Runs the function that converts the data from one state version to another, for an experiment.
//!
//! Unlike an [`Activation`](crate::Activation), this fills no indexes, sets no timers, and needs none of the cluster's own
//! records. So it also works on a few rows.

use std::cell::RefCell;
use std::sync::Arc;

use quorate_core::key::Key;
use quorate_core::module::{Export, Manifest, ModuleReturn};
use quorate_core::module_input::tag;
use quorate_core::overlay::Writes;
use quorate_core::records::MigrationDirection;
use quorate_core::state::{Fault, StateView, Value};

use crate::trial::{TrialState, WrittenCollections};
use crate::version::Version;
use crate::views::WrittenView;

/// An experiment with a few rows is given up after this many steps.
const SMALL_STEPS_MAX: u32 = 16;

/// A loaded module with its manifest.
#[derive(Clone, Copy)]
pub(crate) struct Release<'a> {
    pub(crate) module: &'a Version<'a>,
    pub(crate) manifest: &'a Manifest,
}

/// The conversion that runs if one module replaces another.
#[derive(Clone, Copy)]
pub(crate) struct Conversion<'a> {
    /// `None` if upgrades of rows are enough, which run whenever a row is read.
    function: Option<(&'a Version<'a>, Export)>,
    from: u32,
    to: u32,
    argument: &'a [u8],
}

impl<'a> Conversion<'a> {
    /// Returns `None` if `new` cannot take over the data of `old`.
    pub(crate) fn between(old: Release<'a>, new: Release<'a>, argument: &'a [u8]) -> Option<Self> {
        let from = old.manifest.state_version;
        let to = new.manifest.state_version;
        let function = match MigrationDirection::between(old.manifest, new.manifest).ok()? {
            _ if !runs_migration(new.module, from, to) => None,
            Some(MigrationDirection::Down) => Some((old.module, Export::MigrateDown)),
            _ => Some((new.module, Export::Migrate)),
        };
        Some(Self { function, from, to, argument })
    }

    /// Converts the data of `copy`, and adds the collections that it writes to `written`. Returns false if the module
    /// fails, or if `goes_on` returns false between two steps.
    pub(crate) fn run(
        &self,
        copy: &impl TrialState,
        written: &mut WrittenCollections,
        goes_on: &mut dyn FnMut() -> Result<bool, Fault>,
    ) -> Result<bool, Fault> {
        let Some((module, export)) = self.function else { return Ok(true) };
        let versions = [self.from, self.to].map(u32::to_le_bytes).concat();
        let mut tag = tag::MIGRATE;
        // From the second step on, the input also has the step's number, and the cursor of the previous step.
        let mut position = Vec::new();
        for number in 1_u32.. {
            let body = [&versions, &position, self.argument].concat();
            let step = module.call_writing(export, tag, &body, number, copy.view())?;
            let cursor = match step.outcome {
                Ok(ModuleReturn::Success(_)) => None,
                Ok(ModuleReturn::NextStep(cursor)) => Some(cursor),
                _ => break,
            };
            step.writes.keys().for_each(|key| written.add(key));
            copy.write(step.writes);
            let Some(cursor) = cursor else { return Ok(true) };
            if !goes_on()? {
                break;
            }
            tag = tag::MIGRATE_STEP;
            let length = cursor.len() as u32;
            position = [&number.to_le_bytes()[..], &length.to_le_bytes(), &cursor].concat();
        }
        Ok(false)
    }

    /// Like [`Conversion::run`], for a copy in which scans find only a few rows.
    pub(crate) fn run_small(
        &self,
        copy: &SmallCopy,
        written: &mut WrittenCollections,
    ) -> Result<bool, Fault> {
        let mut steps = 1..SMALL_STEPS_MAX;
        self.run(copy, written, &mut || Ok(steps.next().is_some()))
    }
}

/// Returns true if the activation of `new` needs a migration to get from one state version to the other.
pub(crate) fn runs_migration(new: &Version<'_>, from: u32, to: u32) -> bool {
    // The state version can rise without a migration: the module's library then converts the rows in the background.
    // `upgrades_from` is the oldest version from which it can do that.
    let only_upgrades_rows =
        new.description.upgrades_from.is_some_and(|oldest| (oldest..to).contains(&from));
    from != to && !only_upgrades_rows
}

/// A copy of a state that keeps its few writes in memory.
pub(crate) struct SmallCopy(RefCell<WrittenView>);

impl SmallCopy {
    pub(crate) fn new(base: Arc<dyn StateView>) -> Self {
        Self(RefCell::new(WrittenView { base, writes: Default::default() }))
    }

    pub(crate) fn writes(&self) -> Writes {
        self.0.borrow().writes.clone().into_writes()
    }
}

impl TrialState for SmallCopy {
    fn view(&self) -> Arc<dyn StateView> {
        Arc::new(self.0.borrow().clone())
    }

    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        let overlay = &mut self.0.borrow_mut().writes;
        for (key, value) in writes {
            overlay.write(key, value);
        }
    }
}
