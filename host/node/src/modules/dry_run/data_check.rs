//! Two passes over the stored data, for a dry run and for the check before an activation.
//!
//! First the new module decodes all values. Then `quorate_upgrade` compares what the active and the new module read
//! from each row.
//!
//! For example, an author changes the type of a field, but does not raise the module's *state version*. No migration
//! runs then, and the new module misreads the old rows. A replay of recent commands and queries would notice that only
//! if one of them happened to read such a row.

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
    /// runs out, the report is incomplete. If the result is no longer wanted, fails with [`Error::Busy`].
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
            // A trap does not say which value caused it, so search the batch for that row.
            if check.has_trapped
                && let Some(row) = self.comparison_input(&*state).trapping_row(&check.next)?
            {
                check.error = check.error.map(|error| format!("{error}, {row}"));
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

    /// Finds the data that the new module would lose or reinterpret, and adds it to `report`. `copy` is the state on
    /// which the new module was activated. If there is a `changed` view, only its rows are compared, such as those that
    /// have changed since an earlier check.
    ///
    /// If `report` says that the module cannot even decode the data, nothing is compared, and only a hint is added.
    pub(super) fn compare_data(
        &self,
        copy: &ScratchState,
        changed: Option<&dyn StateView>,
        report: &mut DataCheckReport,
    ) -> Result<RowEffect, Error> {
        let deadline = self.check_deadline();
        // The comparison calls `goes_on` after each batch of rows, and stops if it returns false.
        let upgrade = Upgrade {
            before: &*copy.base,
            is_written: &|key| copy.is_written(key),
            changed,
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

    /// Returns the input for `quorate_upgrade`, for an activation of the new module that writes nothing to `state`.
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
