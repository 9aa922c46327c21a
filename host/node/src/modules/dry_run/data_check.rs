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
        let deadline = self.deps.driver.now() + self.candidate.check_time;
        let (mut has_more, mut has_skipped) = (true, false);
        while has_more {
            if self.is_cancelled() {
                return Err(Error::Busy);
            }
            let mut context = CallContext::new(Arc::clone(&state), Access::Reads, limits.clone());
            let mut instance = self.modules.instantiate(module, limits)?;
            let called =
                instance.call(Export::CheckData, &check.input(), CALL_FUEL, &mut context)?;
            if called.outcome == Err(Trap::NoSuchExport) {
                return Ok(None);
            }
            let start = check.next.clone();
            has_more = check.add(called.outcome);
            let now = self.deps.driver.now();
            if now >= deadline + self.candidate.sample_time {
                break;
            }
            // A changed type usually shows in all values of its collection.
            if let Some(end) =
                end_of_collection(&check.next).filter(|_| has_more && now >= deadline)
                && end_of_collection(&start).as_ref() == Some(&end)
            {
                (check.next, has_skipped) = (end, true);
            }
            yield_now().await;
        }
        Ok(Some(DataCheckReport {
            complete: !has_more && !has_skipped && check.error.is_none(),
            values: check.values,
            error: check.error,
            unlisted: check.unknown.into_iter().collect(),
            ..DataCheckReport::default()
        }))
    }

    /// Adds the data that the module would lose or reinterpret after its activation on `copy`. If the module
    /// cannot even decode the data, adds the remedy for that.
    pub(super) fn compare_data(
        &self,
        copy: &ScratchState,
        report: &mut DataCheckReport,
    ) -> Result<(), Error> {
        let deadline = self.deps.driver.now() + self.candidate.check_time;
        let written = copy.written_keys();
        let upgrade = Upgrade {
            modules: &self.modules,
            limits: &self.candidate.limits.module,
            new: self.candidate.hash,
            before: &*copy.base,
            after: copy,
            is_written: &|key| written.contains(key),
            has_time: &|| self.deps.driver.now() < deadline && !self.is_cancelled(),
        };
        if report.error.is_some() {
            report.hint = Some(upgrade.unreadable_hint()?.to_owned());
        } else {
            let comparison = upgrade.compare()?;
            report.set_changes(comparison.changes);
            report.complete &= !comparison.is_unfinished;
            report.warnings = comparison.warnings;
        }
        Ok(())
    }
}

/// Returns the key after those of a collection, which begin with its name and a zero byte.
fn end_of_collection(key: &[u8]) -> Option<Vec<u8>> {
    let length = key.iter().position(|byte| *byte == 0)?;
    Some([&key[..length], &[1]].concat())
}
