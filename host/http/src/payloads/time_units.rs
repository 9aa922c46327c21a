//! Refuses a timestamp that seems to have the wrong unit, for the modules that ask for *strict times*.

use std::sync::Arc;

use quorate_core::module::ModuleHash;
use quorate_schema::may_break_strict_times;
use quorate_storage::state::AppliedView;

use super::refusals::invalid_payload;
use super::{RequestError, RequestJson};
use crate::cluster::Cluster;

impl Cluster {
    /// Fails if `module` has strict times, and a timestamp of the request seems to have the wrong unit.
    pub(super) async fn check_time_units(
        &self,
        view: &Arc<AppliedView>,
        module: ModuleHash,
        request: &RequestJson,
    ) -> Result<(), RequestError> {
        if !may_break_strict_times(&request.json) {
            return Ok(());
        }
        let Some(schema) = Box::pin(self.schema_of(view, module)).await? else { return Ok(()) };
        let checked = schema.check_strict_times(request.kind, &request.json);
        checked.map_err(|reason| RequestError::Refused(invalid_payload(reason)))
    }
}
