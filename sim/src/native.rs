//! Runs native modules as `core` runs WebAssembly modules. A *native* module is Rust code that is compiled into the
//! test itself.
//!
//! The host functions are those of core's [`CallContext`], so keys, values, writes, effects and
//! responses have the same limits as on a node. Fuel, memory and stack are unlimited, because
//! only the WebAssembly engine can limit them.

use std::cell::RefCell;
use std::fmt;

use quorate_core::context::{CallContext, CallError, SCAN_KEYS_MAX};
use quorate_core::module::{CallResult, Export, Instance, Manifest, ModuleReturn, Trap};
use quorate_core::state::{Fault, Order, Value, Visit};
use quorate_guest::native as guest;
use quorate_guest::native::{CallAborted, Host, KeyRange, PanicReport, Parts};
use quorate_protocol::SessionId;
use serde::Deserialize;

use crate::notes::{Note, Notes};

/// Calls an export of a native module.
pub(crate) type Call = fn(&dyn Host, guest::Export, &[u8]) -> Result<Vec<u8>, CallAborted>;

/// The fields of a manifest that a node reads when it checks a new module.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ManifestSection {
    name: String,
    version: String,
    state_version: u32,
    migrates_from: Vec<u32>,
    migrates_down_to: Vec<u32>,
    codec: String,
}

pub(crate) fn parse_manifest(json: &[u8]) -> Result<Manifest, String> {
    let section: ManifestSection = serde_json::from_slice(json)
        .map_err(|error| format!("cannot read the manifest: {error}"))?;
    Ok(Manifest {
        name: section.name,
        version: section.version,
        state_version: section.state_version,
        migrates_from: section.migrates_from,
        migrates_down_to: section.migrates_down_to,
        codec: section.codec,
    })
}

/// An instance of a native module. All instances share the `static`s of the process.
pub(crate) struct NativeInstance {
    call: Call,
    /// Collects the module's log lines, and the messages of its panics.
    notes: Notes,
}

impl NativeInstance {
    pub(crate) fn new(call: Call, notes: Notes) -> Self {
        Self { call, notes }
    }
}

impl fmt::Debug for NativeInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NativeInstance").finish_non_exhaustive()
    }
}

impl Instance for NativeInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        _fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let host = ContextHost::new(context, &self.notes);
        let outcome = match (self.call)(&host, guest_export(export), input) {
            Ok(bytes) => {
                let may_take_steps =
                    matches!(export, Export::Migrate | Export::MigrateDown | Export::Prepare);
                decode_outcome(bytes, may_take_steps)
            }
            Err(CallAborted::Panicked(panic)) => {
                self.notes.add(Note::Panicked(describe_panic(&panic)));
                Err(Trap::Panicked)
            }
            // A host function has failed. `reason` is the error that `value_or_abort` has passed on.
            Err(CallAborted::ByHost(reason)) => {
                match reason.downcast::<CallError>().map(|error| *error) {
                    Ok(CallError::Trap(trap)) => Err(trap),
                    Ok(CallError::Fault(fault)) => return Err(fault),
                    Err(_) => return Err(Fault::new("another host aborted the call")),
                }
            }
        };
        // As in WebAssembly, an instance is not used again after a trap.
        Ok(CallResult { discard_instance: outcome.is_err(), outcome, fuel: 0, charged_fuel: 0 })
    }
}

/// Describes a panic as operators see it.
pub(crate) fn describe_panic(panic: &PanicReport) -> String {
    if panic.file.is_empty() {
        format!("panicked: {}", panic.message)
    } else {
        format!("panicked at {}:{}: {}", panic.file, panic.line, panic.message)
    }
}

fn guest_export(export: Export) -> guest::Export {
    match export {
        Export::Init => guest::Export::Init,
        Export::Apply => guest::Export::Apply,
        Export::Query => guest::Export::Query,
        Export::Migrate => guest::Export::Migrate,
        Export::MigrateDown => guest::Export::MigrateDown,
        Export::CheckData => guest::Export::CheckData,
        Export::PayloadFromJson => guest::Export::PayloadFromJson,
        Export::PayloadToJson => guest::Export::PayloadToJson,
        Export::Prepare => guest::Export::Prepare,
        Export::UserCommand => guest::Export::UserCommand,
        Export::UserQuery => guest::Export::UserQuery,
    }
}

/// Decodes the result of an export (docs/internals/module-abi.md, "Outcome"). The first byte is 0 for success, 1 for an
/// application error, and 2 if the call needs another step. Only migrations and preparations may take steps.
fn decode_outcome(mut bytes: Vec<u8>, may_take_steps: bool) -> Result<ModuleReturn, Trap> {
    match bytes.as_slice() {
        [0, ..] => {
            bytes.remove(0);
            Ok(ModuleReturn::Success(bytes))
        }
        [1, a, b, c, d, payload @ ..] => Ok(ModuleReturn::ApplicationError {
            code: u32::from_le_bytes([*a, *b, *c, *d]),
            payload: payload.to_vec(),
        }),
        [2, ..] if may_take_steps => {
            bytes.remove(0);
            Ok(ModuleReturn::NextStep(bytes))
        }
        _ => Err(Trap::BadOutcome),
    }
}

/// Native code uses no fuel. Each unit of work between two calls of `should_yield` counts as this much, so that a test
/// with little data reaches the code that continues later.
const UNIT_FUEL: u64 = 1_000_000;

/// The host functions of a native module.
struct ContextHost<'a> {
    context: RefCell<&'a mut CallContext>,
    /// Collects the module's log lines.
    notes: &'a Notes,
}

impl<'a> ContextHost<'a> {
    fn new(context: &'a mut CallContext, notes: &'a Notes) -> Self {
        Self { context: RefCell::new(context), notes }
    }
}

/// Returns the value of a host function. On an error, ends the module's call, as a trap would in WebAssembly.
fn value_or_abort<T>(result: Result<T, CallError>) -> T {
    result.unwrap_or_else(|error| guest::abort_call(error))
}

/// Returns the end of a range. An empty end means that the range has none.
fn end_of(range: KeyRange<'_>) -> Option<&[u8]> {
    if range.end.is_empty() { None } else { Some(range.end) }
}

impl Host for ContextHost<'_> {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let value = self.context.borrow().get(key);
        value_or_abort(value).map(|value| value.to_vec())
    }

    fn put(&self, key: &[u8], value: &[u8]) {
        let result = self.context.borrow_mut().put(key, value);
        value_or_abort(result);
    }

    fn delete(&self, key: &[u8]) {
        let result = self.context.borrow_mut().delete(key);
        value_or_abort(result);
    }

    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
        let deleted = self.context.borrow_mut().delete_range(range.start, end_of(range), limit);
        value_or_abort(deleted)
    }

    fn scan(
        &self,
        range: KeyRange<'_>,
        order: quorate_guest::Order,
        parts: Parts,
        limit: u32,
        max_bytes: usize,
    ) -> Vec<guest::Entry> {
        let order = match order {
            quorate_guest::Order::Ascending => Order::Ascending,
            quorate_guest::Order::Descending => Order::Descending,
        };
        let limit = limit.min(SCAN_KEYS_MAX) as usize;
        let mut entries = Vec::new();
        if limit == 0 {
            return entries;
        }
        let mut bytes = 0;
        let mut visit = |key: &[u8], value: &Value| {
            let value: &[u8] = match parts {
                Parts::Keys => &[],
                Parts::KeysAndValues => value,
            };
            // Count as the ABI does, which writes two lengths of 4 bytes before each key and value.
            bytes += 8 + key.len() + value.len();
            // The first entry is returned even if it alone exceeds `max_bytes`.
            if bytes > max_bytes && !entries.is_empty() {
                return Visit::Stop;
            }
            entries.push((key.to_vec(), value.to_vec()));
            // Stop where the engine stops. A replay has no row beyond those that the engine has read.
            if entries.len() == limit { Visit::Stop } else { Visit::More }
        };
        let result = self.context.borrow().scan(range.start, end_of(range), order, &mut visit);
        value_or_abort(result);
        entries
    }

    fn session_client(&self, session: quorate_guest::SessionId) -> Option<String> {
        let client = self.context.borrow().session_client(SessionId(session.to_bytes()));
        value_or_abort(client)
    }

    fn is_session_live(&self, session: quorate_guest::SessionId) -> bool {
        let is_live = self.context.borrow().is_session_live(SessionId(session.to_bytes()));
        value_or_abort(is_live)
    }

    fn is_step_spent(&self) -> bool {
        // Native code uses no fuel, so only its writes and scans count.
        let is_spent = self.context.borrow_mut().is_step_spent(u64::MAX);
        value_or_abort(is_spent)
    }

    fn should_yield(&self) -> bool {
        let mut context = self.context.borrow_mut();
        let fuel = context.step_units().saturating_mul(UNIT_FUEL);
        let fuel_left = context.limits().fuel_per_command.saturating_sub(fuel);
        value_or_abort(context.should_yield(fuel_left))
    }

    fn emit(&self, effect: &[u8]) {
        let result = self.context.borrow_mut().emit(effect);
        value_or_abort(result);
    }

    fn log(&self, level: quorate_guest::Level, text: &str) {
        self.notes.add(Note::Logged(level, text.to_owned()));
    }
}
