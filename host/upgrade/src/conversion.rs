//! Runs the function that converts the data from one state version to another, on a copy.
//!
//! Unlike an [`Activation`](crate::Activation), this fills no indexes, and needs none of the cluster's own records. So it
//! also works on a few rows.

use std::cell::RefCell;
use std::sync::Arc;

use quorate_core::apply::MIGRATION_STEPS_MAX;
use quorate_core::context::Effect;
use quorate_core::key::Key;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::module::{Export, Manifest, ModuleReturn};
use quorate_core::module_input::migration_body;
use quorate_core::overlay::Writes;
use quorate_core::records::{MigrationDirection, Record as _, Timer};
use quorate_core::state::{Fault, StateView, Value};

use crate::trial::{TrialState, WrittenCollections};
use crate::version::Version;
use crate::views::WrittenView;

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

    /// Converts the data of `copy`, and adds the keys that it writes to `written`. The inner error says why the module
    /// has failed, or that `goes_on` has returned false between two steps.
    pub(crate) fn run(
        &self,
        copy: &impl TrialState,
        written: &mut WrittenCollections,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Result<(), String>, Fault> {
        let Some((module, export)) = self.function else { return Ok(Ok(())) };
        let mut cursor = Vec::new();
        for number in 0..MIGRATION_STEPS_MAX {
            let (tag, mut body) = migration_body(self.from, self.to, number, &cursor);
            body.extend_from_slice(self.argument);
            let mut step = module.call_writing(export, tag, &body, number + 1, copy.view())?;
            let next = match step.outcome {
                Ok(ModuleReturn::Success(_)) => None,
                Ok(ModuleReturn::NextStep(cursor)) => Some(cursor),
                Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                    return Ok(Err(String::from_utf8_lossy(&payload).into_owned()));
                }
                Err(trap) => return Ok(Err(format!("the module trapped: {}", trap.slug()))),
            };
            step.writes.extend(step.effects.iter().filter_map(write_of_timer));
            step.writes.keys().for_each(|key| written.add(key));
            copy.write(step.writes);
            copy.make_room()?;
            let Some(next) = next else { return Ok(Ok(())) };
            if !goes_on() {
                break;
            }
            cursor = next;
        }
        Ok(Err("it does not end".to_owned()))
    }
}

/// Returns the change of a timer's record, without that of the list by due time.
fn write_of_timer(effect: &Effect) -> Option<(Key, Option<Value>)> {
    let (key, timer) = match effect {
        Effect::SetTimer { due_us, key, payload } => {
            (key, Some(Timer { due_us: *due_us, first_due_us: *due_us, payload: payload.to_vec() }))
        }
        Effect::CancelTimer { key } => (key, None),
        Effect::Request { .. } | Effect::CloseSession { .. } => return None,
    };
    let key = keys::timer(&TimerEvent::Module(key).name());
    Some((key.into(), timer.map(|timer| timer.to_bytes().into())))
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

    pub(crate) fn into_view(self) -> Arc<dyn StateView> {
        Arc::new(self.0.into_inner())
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
