//! The operations that only a [`Search`](crate::Search) needs.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext, Effect};
use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleReturn, Modules as _};
use quorate_core::module_input::CallHeader;
use quorate_core::{query, stored_modules};
use serde_json::Value;

use super::{SimMachine, failure_of};
use crate::failure::Problem;
use crate::library::Library;
use crate::recorder::RecordedCall;

/// The tag of the call that asks for the description (host/upgrade/src/description.rs).
const DESCRIBE_TYPES: u8 = 16;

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

    /// Returns the active module's description of its collections, or null if it gives none.
    pub(crate) fn description(&self) -> Result<Value, Problem> {
        let limits = &self.limits.module;
        let no_data = Arc::new(InMemoryState::default());
        let mut context = CallContext::new(no_data, Access::Reads, limits.clone());
        let input = CallHeader::default().input(DESCRIBE_TYPES, |_| {});
        let mut instance = self.library.instantiate(self.active()?.hash, limits)?;
        let result = instance.call(Export::Apply, &input, limits.fuel_per_command, &mut context)?;
        self.library.take_notes();
        Ok(match result.outcome {
            Ok(ModuleReturn::Success(json)) => serde_json::from_slice(&json).unwrap_or_default(),
            _ => Value::Null,
        })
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
