//! Changes the list of [pauses](crate::pauses), and answers paused commands.

use super::module_calls::{CallChanges, CompletedCall};
use super::{EarlyExit, EntryExecutor};
use crate::function::FunctionName;
use crate::keys;
use crate::pauses::{PAUSED, PAUSED_MESSAGE, Pause, Pauses};
use crate::result::{OperationResult, Response};
use crate::split::SplitFailure;

impl EntryExecutor<'_> {
    pub(super) fn pause(
        &mut self,
        function: &FunctionName,
        operator: &str,
    ) -> Result<OperationResult, EarlyExit> {
        let mut pauses = Pauses::read(&self.records)?;
        if !pauses.contains(function) {
            let since_us = self.meta.time_us;
            pauses.0.push(Pause {
                function: function.clone(),
                operator: operator.to_owned(),
                since_us,
            });
            self.records.put(keys::PAUSES.to_vec(), &pauses);
        }
        Ok(OperationResult::Done)
    }

    pub(super) fn resume(&mut self, function: &FunctionName) -> Result<OperationResult, EarlyExit> {
        let mut pauses = Pauses::read(&self.records)?;
        pauses.0.retain(|pause| pause.function != *function);
        self.records.put(keys::PAUSES.to_vec(), &pauses);
        Ok(OperationResult::Done)
    }

    /// Returns true if the leader has marked the current operation as a paused command.
    pub(super) fn is_paused(&self) -> bool {
        self.paused_position == Some(self.operation.id.position)
    }

    /// A split carries no pauses, so its target would run the paused functions.
    pub(super) fn require_no_pauses(&self) -> Result<(), EarlyExit> {
        if Pauses::read(&self.records)?.0.is_empty() {
            Ok(())
        } else {
            Err(SplitFailure::Paused.into())
        }
    }
}

impl CompletedCall {
    pub(super) fn paused() -> Self {
        let response = Response::ApplicationError { code: PAUSED, payload: PAUSED_MESSAGE.into() };
        Self { response, needs_next_step: false, changes: CallChanges::default() }
    }
}
