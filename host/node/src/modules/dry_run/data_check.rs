//! Checks that a new module reads the stored data correctly. This happens before an activation, and in a *dry run*,
//! which tries the module without activating it. Both work on a copy of the data.
//!
//! For example, the stored rows look like `{"price": 5, "remark": "used"}`. There are two passes:
//!
//! 1. `check_data` lets the new module decode all values. It fails if the module expects a string as `price`.
//! 2. `compare_data` compares what the active and the new module read from each row. If the new module has no field
//!    `remark`, the row can still be decoded, and only this pass finds that the remark would be lost.
//!
//! A replay of recent commands and queries is not enough: it notices a misread row only if one of them reads that row.

use std::sync::Arc;

use quorate_admin_api::DataCheckReport;
use quorate_core::context::{Access, CallContext};
use quorate_core::data_check::DataCheck;
use quorate_core::module::{Export, Trap};
use quorate_core::state::StateView;
use quorate_runtime::drive::Instant;
use quorate_upgrade::Upgrade;
use tokio::task::yield_now;

use super::{DryRun, ScratchState};
use crate::modules::error::Error;

/// Fuel for one call, which decodes about 1000 values. Enough for about a second.
const CALL_FUEL: u64 = 1_000_000_000;

/// The effect of an activation on the existing rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowEffect {
    Unchanged,
    /// The activation runs a migration that the module's author has written.
    Migrated,
}

impl DryRun<'_> {
    /// Lets the new module decode the data in `state`. Returns `None` if it does not export `quorate_check_data`.
    ///
    /// The module works in batches. `check` keeps the position between them, and collects the results. If the time
    /// runs out, the report is incomplete. If `self.watcher` stops the work, for example because the request was
    /// cancelled, fails with [`Error::Busy`].
    pub(super) async fn check_data(
        &self,
        state: Arc<dyn StateView>,
        mut check: DataCheck,
    ) -> Result<Option<DataCheckReport>, Error> {
        let limits = &self.candidate.limits.module;
        let deadline = self.check_deadline();
        let mut has_more = true;
        while has_more {
            let mut context = CallContext::new(Arc::clone(&state), Access::Reads, limits.clone());
            let mut instance = self.modules.instantiate(self.candidate.hash, limits)?;
            let called =
                instance.call(Export::CheckData, &check.input(), CALL_FUEL, &mut context)?;
            if called.outcome == Err(Trap::NoSuchExport) {
                return Ok(None);
            }
            let values_before = check.values;
            has_more = check.add(called.outcome);
            if check.has_trapped {
                self.add_trapping_row(&*state, &mut check)?;
            }
            let values_in_batch = check.values - values_before;
            if !self.watcher.should_continue(values_in_batch) {
                return Err(Error::Busy);
            }
            if self.is_past(deadline) {
                break;
            }
            yield_now().await;
        }
        Ok(Some(DataCheckReport {
            complete: !has_more && check.error.is_none(),
            values: check.values,
            error: check.error,
            // The module does not know these collections, so their values were not decoded.
            unlisted: check.unknown.into_iter().collect(),
            ..DataCheckReport::default()
        }))
    }

    /// A trap does not say which value caused it. So this searches the batch for that row, and names it in the error.
    fn add_trapping_row(&self, state: &dyn StateView, check: &mut DataCheck) -> Result<(), Error> {
        // After a trap, `check.next` is still the first key of the batch.
        let row = self.comparison_input(state).trapping_row(&check.next)?;
        if let Some(row) = row {
            check.error = check.error.take().map(|error| format!("{error}, {row}"));
        }
        Ok(())
    }

    /// Finds the data that the new module would lose or reinterpret, and adds it to `report`. `copy` is a copy of the
    /// state, on which the new module was activated as a trial. To repeat a check for only the rows that have changed
    /// since, pass a view of these rows as `changed`.
    ///
    /// If `report` says that the module cannot even decode the data, nothing is compared, and only a hint is added.
    pub(super) fn compare_data(
        &self,
        copy: &ScratchState,
        changed: Option<&dyn StateView>,
        report: &mut DataCheckReport,
    ) -> Result<RowEffect, Error> {
        let deadline = self.check_deadline();
        let upgrade = Upgrade {
            // `copy.base` is the data before the trial activation, and `copy` is the data after it.
            before: &*copy.base,
            is_written: &|key| copy.is_written(key),
            changed,
            // The comparison calls this with the number of rows just compared. False cuts the comparison short.
            goes_on: &|rows| self.watcher.should_continue(rows as u64) && !self.is_past(deadline),
            ..self.comparison_input(copy)
        };
        if report.error.is_some() {
            report.hint = Some(upgrade.unreadable_hint()?.to_owned());
            return Ok(RowEffect::Unchanged);
        }
        let comparison = upgrade.compare()?;
        report.set_changes(comparison.changes);
        if comparison.is_unfinished {
            report.complete = false;
        }
        report.warnings = comparison.warnings;
        Ok(if comparison.migrates { RowEffect::Migrated } else { RowEffect::Unchanged })
    }

    /// Returns the arguments for comparing both modules on all rows of `state`, without a deadline. They describe an
    /// activation that writes nothing, so a caller overrides the fields that differ.
    fn comparison_input<'u>(&'u self, state: &'u dyn StateView) -> Upgrade<'u> {
        Upgrade {
            modules: &*self.modules,
            limits: &self.candidate.limits.module,
            new: self.candidate.hash,
            before: state,
            after: state,
            is_written: &|_| false,
            changed: None,
            goes_on: &|_| true,
        }
    }

    /// Returns the deadline for a pass that begins now. Only a dry run has one.
    fn check_deadline(&self) -> Option<Instant> {
        self.candidate.check_time.map(|time| self.deps.driver.now() + time)
    }

    fn is_past(&self, deadline: Option<Instant>) -> bool {
        deadline.is_some_and(|deadline| self.deps.driver.now() >= deadline)
    }
}
