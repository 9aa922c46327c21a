//! The operations that only a [`Search`](crate::Search) needs.

use std::sync::Arc;

use quorate_core::context::Effect;
use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::{query, stored_modules};

use super::{SimMachine, failure_of};
use crate::failure::Problem;
use crate::library::Library;
use crate::recorder::RecordedCall;

impl SimMachine {
    pub(crate) fn library(&self) -> &Arc<Library> {
        &self.library
    }

    /// As [`SimMachine::copy_for_search`], but the copy finds its modules in `library`.
    pub(crate) fn copy_with_library(&self, library: Library) -> Self {
        Self { library: Arc::new(library), ..self.copy_for_search() }
    }

    pub(crate) fn active_code(&self) -> Result<Vec<u8>, Problem> {
        Ok(stored_modules::code(&*self.state, self.active()?.hash)?.unwrap_or_default())
    }

    pub(crate) fn has_json_payloads(&self) -> Result<bool, Problem> {
        Ok(self.active()?.manifest.codec == "json")
    }

    /// Returns the due time in microseconds, and the key, of the module's next timers.
    pub(crate) fn first_timers(&self, count: usize) -> Result<Vec<(u64, Vec<u8>)>, Problem> {
        let timers = query::due_timers(&*self.state, u64::MAX - 1, count)?.into_iter();
        let of_module = timers.filter_map(|timer| match TimerEvent::from_name(&timer.name)? {
            TimerEvent::Module(key) => Some((timer.due_us, key.to_vec())),
            TimerEvent::SessionEnd(_) | TimerEvent::Acknowledgement(_) => None,
        });
        Ok(of_module.collect())
    }
}

/// Returns true if an operation has left the module's data and the sessions as they were.
pub(super) fn is_idle(operation: &Operation, calls: &[RecordedCall]) -> bool {
    let is_command_or_timer = matches!(
        operation,
        Operation::Command { .. }
            | Operation::KeyedCommand { .. }
            | Operation::UserCommand { .. }
            | Operation::FireTimer { .. }
    );
    let has_effect = |call: &RecordedCall| {
        let closes = |effect: &Effect| matches!(effect, Effect::CloseSession { .. });
        failure_of(call).is_none() && (!call.writes.is_empty() || call.effects.iter().any(closes))
    };
    is_command_or_timer && !calls.iter().any(has_effect)
}
