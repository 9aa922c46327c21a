//! Lets the new module decode all its data during a dry run.
//!
//! If a type has changed and the state version has not, no migration fails. The replay notices it only if
//! recent commands or queries read such a value.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::data_check::DataCheck;
use quorate_core::module::{Export, Modules as _, Trap};
use quorate_core::state::StateView;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use super::DryRun;
use crate::modules::error::Error;
use crate::text;

/// Fuel for one call, which decodes about 1000 values. Enough for about a second.
const CALL_FUEL: u64 = 1_000_000_000;

/// The result of the check. It runs after the migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DataCheckReport {
    /// Number of values that the module decoded.
    #[serde(with = "text")]
    pub values: u64,
    /// The first value that it cannot decode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Collections that the module does not list, so that their values were not decoded. At most 20.
    pub unlisted: Vec<String>,
    /// False if the check failed or took too long.
    pub complete: bool,
}

impl DryRun<'_> {
    /// Checks the data in `state`. Returns `None` if the module does not export `quorate_check_data`.
    pub(super) async fn check_data(
        &self,
        state: Arc<dyn StateView>,
    ) -> Result<Option<DataCheckReport>, Error> {
        let (module, limits) = (self.candidate.hash, &self.candidate.limits.module);
        let deadline = self.deps.driver.now() + self.candidate.check_time;
        let mut check = DataCheck::default();
        let mut has_more = true;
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
            has_more = check.add(called.outcome);
            if self.deps.driver.now() >= deadline {
                break;
            }
            yield_now().await;
        }
        Ok(Some(DataCheckReport {
            complete: !has_more && check.error.is_none(),
            values: check.values,
            error: check.error,
            unlisted: check.unknown.into_iter().collect(),
        }))
    }
}
