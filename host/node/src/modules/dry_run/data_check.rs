//! Lets the new module decode all its data during a dry run, and compares what both modules read.
//!
//! If a type has changed and the state version has not, no migration fails. The replay notices it only if
//! recent commands or queries read such a value.

use std::sync::Arc;

use quorate_admin_api::DataCheckReport;
use quorate_core::context::{Access, CallContext};
use quorate_core::data_check::DataCheck;
use quorate_core::module::{Export, Modules as _, Trap};
use quorate_core::state::StateView;
use quorate_runtime::drive::Instant;
use quorate_upgrade::Upgrade;
use tokio::task::yield_now;

use super::{DryRun, ScratchState};
use crate::modules::error::Error;

/// Fuel for one call, which decodes about 1000 values. Enough for about a second.
const CALL_FUEL: u64 = 1_000_000_000;

impl DryRun<'_> {
    /// Checks the data in `state`. Returns `None` if the module does not export `quorate_check_data`.
    pub(super) async fn check_data(
        &self,
        state: Arc<dyn StateView>,
        mut check: DataCheck,
    ) -> Result<Option<DataCheckReport>, Error> {
        let (module, limits) = (self.candidate.hash, &self.candidate.limits.module);
        let deadline = self.check_deadline();
        let mut has_more = true;
        while has_more {
            let mut context = CallContext::new(Arc::clone(&state), Access::Reads, limits.clone());
            let mut instance = self.modules.instantiate(module, limits)?;
            let called =
                instance.call(Export::CheckData, &check.input(), CALL_FUEL, &mut context)?;
            if called.outcome == Err(Trap::NoSuchExport) {
                return Ok(None);
            }
            let values_before = check.values;
            has_more = check.add(called.outcome);
            if check.has_trapped
                && let Some(row) = self.upgrade(&*state).trapping_row(&check.next)?
            {
                check.error = check.error.map(|error| format!("{error}, {row}"));
            }
            if !self.watcher.goes_on(check.values - values_before) {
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
            unlisted: check.unknown.into_iter().collect(),
            ..DataCheckReport::default()
        }))
    }

    /// Adds the data that the module would lose or reinterpret after its activation on `copy`. If the module
    /// cannot even decode the data, adds the remedy for that. With `changed`, only the rows of that view are compared.
    ///
    /// Returns true if the activation runs a migration of the author.
    pub(super) fn compare_data(
        &self,
        copy: &ScratchState,
        changed: Option<&dyn StateView>,
        report: &mut DataCheckReport,
    ) -> Result<bool, Error> {
        let deadline = self.check_deadline();
        let upgrade = Upgrade {
            before: &*copy.base,
            is_written: &|key| copy.is_written(key),
            changed,
            goes_on: &|rows| self.watcher.goes_on(rows as u64) && !self.is_past(deadline),
            ..self.upgrade(copy)
        };
        if report.error.is_some() {
            report.hint = Some(upgrade.unreadable_hint()?.to_owned());
            return Ok(false);
        }
        let comparison = upgrade.compare()?;
        report.set_changes(comparison.changes);
        report.complete &= !comparison.is_unfinished;
        report.warnings = comparison.warnings;
        Ok(comparison.migrates)
    }

    /// Returns the upgrade that leaves `state` as it is.
    fn upgrade<'u>(&'u self, state: &'u dyn StateView) -> Upgrade<'u> {
        Upgrade {
            modules: &self.modules,
            limits: &self.candidate.limits.module,
            new: self.candidate.hash,
            before: state,
            after: state,
            is_written: &|_| false,
            changed: None,
            goes_on: &|_| true,
        }
    }

    fn check_deadline(&self) -> Option<Instant> {
        self.candidate.check_time.map(|time| self.deps.driver.now() + time)
    }

    fn is_past(&self, deadline: Option<Instant>) -> bool {
        deadline.is_some_and(|deadline| self.deps.driver.now() >= deadline)
    }
}
