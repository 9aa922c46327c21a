//! Host functions that modules can import. docs/internals/module-abi.md describes them.
//!
//! Each function checks its pointers, takes fuel (the module's budget of instructions), and then calls the
//! [`Context`](quorate_core::context), which checks all other limits. Construct an error only once it has occurred
//! (`ok_or_else`, not `ok_or`), because constructing one takes longer than a whole call.
//!
//! Parameters such as `key` and `key_len` are a pointer and a length in the module's memory. `out` and `out_cap` are a
//! buffer for the result. An empty `end` means that a range has no upper bound. [`Guest`] is the host's state for one
//! instance, with the context of the current call.

use std::ops::Range;

use quorate_core::context::{KEY_BYTES_MAX, RECORD_BYTES, SCAN_KEYS_MAX};
use quorate_core::key::Key;
use quorate_core::module::Trap;
use quorate_core::state::{Order, Value, Visit};
use quorate_protocol::SessionId;
use wasmparser::ValType;
use wasmtime::{Caller, Linker, Result};

use crate::config::PAGE_BYTES;
use crate::diagnostics::{Diagnostic, LogLevel, TEXT_BYTES_MAX, panic_message, printable};
use crate::guest::{Guest, HostError};
use crate::host_call::{CallerMemory, HostCall};
use crate::{cost, rewrite};

/// Module name of all imports.
pub(crate) const NAMESPACE: &str = "quorate";

const DISCARD_INSTANCE: &str = "discard_instance";
const SHOULD_YIELD: &str = "should_yield";
pub(crate) const CHECKPOINT: &str = "checkpoint";
pub(crate) const REWIND: &str = "rewind";
pub(crate) const READ_KEPT: &str = "read_kept";
/// A module with this export asks [`SHOULD_YIELD`] through [`FLAG_IS_STEP_SPENT`]. All modules in TypeScript have the
/// imports of one runtime, so older nodes could not tell by an import which of them they must refuse.
pub(crate) const YIELDS_EXPORT: &str = "quorate_yields";

/// Name, number of `i32` parameters and results of each import.
pub(crate) const SIGNATURES: [(&str, usize, &[ValType]); 14] = [
    ("store_get", 4, &[ValType::I64]),
    ("store_put", 4, &[]),
    ("store_delete", 2, &[]),
    ("store_delete_range", 5, &[ValType::I32]),
    ("store_scan", 8, &[ValType::I64]),
    ("session_client", 3, &[ValType::I64]),
    ("emit", 2, &[]),
    ("log", 3, &[]),
    ("abort", 5, &[]),
    (DISCARD_INSTANCE, 0, &[]),
    (SHOULD_YIELD, 0, &[ValType::I64]),
    (CHECKPOINT, 0, &[]),
    (REWIND, 2, &[]),
    (READ_KEPT, 2, &[ValType::I64]),
];

const FLAG_DESCENDING: i32 = 1;
const FLAG_KEYS_ONLY: i32 = 2;
/// Asks whether the step is spent, and scans nothing. With an import of its own, older nodes would refuse the module.
const FLAG_IS_STEP_SPENT: i32 = 4;
/// Looks up the session whose id is the start of the range. A live session has one empty entry.
const FLAG_SESSION: i32 = 8;

/// Adds all host functions to `linker`.
pub(crate) fn define(linker: &mut Linker<Guest>) -> Result<()> {
    linker
        .func_wrap(NAMESPACE, "store_get", store_get)?
        .func_wrap(NAMESPACE, "store_put", store_put)?
        .func_wrap(NAMESPACE, "store_delete", store_delete)?
        .func_wrap(NAMESPACE, "store_delete_range", store_delete_range)?
        .func_wrap(NAMESPACE, "store_scan", store_scan)?
        .func_wrap(NAMESPACE, "session_client", session_client)?
        .func_wrap(NAMESPACE, "emit", emit)?
        .func_wrap(NAMESPACE, "log", log)?
        .func_wrap(NAMESPACE, "abort", abort)?
        .func_wrap(NAMESPACE, DISCARD_INSTANCE, discard_instance)?
        .func_wrap(NAMESPACE, SHOULD_YIELD, should_yield)?
        .func_wrap(NAMESPACE, CHECKPOINT, checkpoint)?
        .func_wrap(NAMESPACE, REWIND, rewind)?
        .func_wrap(NAMESPACE, READ_KEPT, read_kept)?
        .func_wrap(rewrite::REFUEL.0, rewrite::REFUEL.1, refuel)?;
    Ok(())
}

/// Returns the length of the value, or -1 if the key does not exist. Copies the value only if it fits into `out`.
fn store_get(
    mut caller: Caller<'_, Guest>,
    key: i32,
    key_len: i32,
    out: i32,
    out_cap: i32,
) -> Result<i64> {
    HostCall::run(&mut caller, |call| {
        let key = call.memory.range(key, key_len)?;
        let out = call.memory.range(out, out_cap)?;
        call.pay(cost::STORE_GET + fuel_for_bytes(key.len()))?;
        refuel_after_read(call.guest, 1);
        let value = call.guest.context.get(call.memory.read(key)).map_err(HostError::from)?;
        let Some(value) = value else { return Ok(-1) };
        call.pay(fuel_for_bytes(value.len()))?;
        Ok(call.memory.write_if_fits(out, &value))
    })
}

fn store_put(
    mut caller: Caller<'_, Guest>,
    key: i32,
    key_len: i32,
    value: i32,
    value_len: i32,
) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        let key = call.memory.range(key, key_len)?;
        let value = call.memory.range(value, value_len)?;
        call.pay(cost::STORE_PUT + fuel_for_bytes(key.len()) + fuel_for_bytes(value.len()))?;
        let HostCall { memory, guest } = call;
        guest.context.put(memory.read(key), memory.read(value)).map_err(HostError::from)
    })
}

fn store_delete(mut caller: Caller<'_, Guest>, key: i32, key_len: i32) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        let key = call.memory.range(key, key_len)?;
        call.pay(cost::STORE_DELETE + fuel_for_bytes(key.len()))?;
        call.guest.context.delete(call.memory.read(key)).map_err(HostError::from)
    })
}

/// Deletes up to `limit` keys, and returns their number.
fn store_delete_range(
    mut caller: Caller<'_, Guest>,
    start: i32,
    start_len: i32,
    end: i32,
    end_len: i32,
    limit: i32,
) -> Result<i32> {
    HostCall::run(&mut caller, |call| {
        let start = call.memory.range(start, start_len)?;
        let end = call.memory.range(end, end_len)?;
        call.pay(cost::STORE_RANGE + fuel_for_bytes(start.len()) + fuel_for_bytes(end.len()))?;
        let context = &mut call.guest.context;
        let walked_before = context.keys_walked();
        let written_before = context.written_bytes();
        let end = (!end.is_empty()).then(|| call.memory.read(end));
        let deleted = context
            .delete_range(call.memory.read(start), end, limit.cast_unsigned())
            .map_err(HostError::from)?;
        // The scan also walks over keys that are deleted already, and these cost fuel too.
        let walked = context.keys_walked() - walked_before;
        // For each deleted key, the context counts its length and `RECORD_BYTES`. Subtract the latter to get the total
        // length of the keys.
        let key_bytes =
            context.written_bytes() - written_before - u64::from(deleted) * RECORD_BYTES;
        let deletion_cost = u64::from(deleted) * cost::KEY_DELETED + key_bytes * cost::BYTE;
        call.pay(walked * cost::KEY_WALKED + deletion_cost)?;
        Ok(deleted.cast_signed())
    })
}

/// Writes up to `limit` entries of a range into `out`, and returns [`ScanPage::result`].
#[expect(clippy::too_many_arguments, reason = "the ABI's parameters")]
fn store_scan(
    mut caller: Caller<'_, Guest>,
    start: i32,
    start_len: i32,
    end: i32,
    end_len: i32,
    flags: i32,
    limit: i32,
    out: i32,
    out_cap: i32,
) -> Result<i64> {
    if flags == FLAG_IS_STEP_SPENT {
        return is_step_spent(caller);
    }
    HostCall::run(&mut caller, |HostCall { memory, guest }| {
        let is_for_session = flags == FLAG_SESSION && guest.context.shows_sessions();
        if !is_for_session && flags & !(FLAG_DESCENDING | FLAG_KEYS_ONLY) != 0 {
            return Err(HostError::trap(Trap::BadArgument));
        }
        let is_descending = flags & FLAG_DESCENDING != 0;
        let order = if is_descending { Order::Descending } else { Order::Ascending };
        let start = memory.range(start, start_len)?;
        let end = memory.range(end, end_len)?;
        let out = memory.range(out, out_cap)?;
        // `WriteLimit` is the trap for any key that is too long, even in a read.
        if start.len() > KEY_BYTES_MAX || end.len() > KEY_BYTES_MAX {
            return Err(HostError::trap(Trap::WriteLimit));
        }
        guest.fuel.pay(cost::STORE_RANGE + fuel_for_bytes(start.len() + end.len()))?;
        // Copy the keys, because they may overlap with `out`.
        let start = Key::from(memory.read(start));
        let end = (!end.is_empty()).then(|| Key::from(memory.read(end)));
        let mut page = ScanPage {
            memory,
            out,
            written: 0,
            entries: 0,
            entries_max: limit.cast_unsigned().min(SCAN_KEYS_MAX),
            with_values: flags & FLAG_KEYS_ONLY == 0,
            first_entry_bytes: 0,
            read_cost: 0,
            fuel: guest.fuel.left(),
        };
        let walked_before = guest.context.keys_walked();
        if page.entries_max > 0 && is_for_session {
            let id = start.as_slice().try_into().map_err(|_| HostError::trap(Trap::BadArgument))?;
            if guest.context.is_session_live(SessionId(id)).map_err(HostError::from)? {
                page.add(&[], &Value::default());
            }
        } else if page.entries_max > 0 {
            guest
                .context
                .scan(&start, end.as_deref(), order, &mut |key, value| page.add(key, value))
                .map_err(HostError::from)?;
        }
        let walked = guest.context.keys_walked() - walked_before;
        guest.fuel.pay(walked * cost::KEY_WALKED + page.read_cost)?;
        // An empty scan counts too, so that a loop of such scans ends.
        refuel_after_read(guest, walked.max(1));
        Ok(page.result())
    })
}

fn should_yield(mut caller: Caller<'_, Guest>) -> Result<i64> {
    HostCall::run(&mut caller, |HostCall { guest, .. }| {
        guest.fuel.pay(cost::IS_STEP_SPENT)?;
        let should_yield = guest.context.should_yield(guest.fuel.left());
        Ok(should_yield.map_err(HostError::from)?.into())
    })
}

fn is_step_spent(mut caller: Caller<'_, Guest>) -> Result<i64> {
    if caller.get_export(YIELDS_EXPORT).is_some() {
        return should_yield(caller);
    }
    HostCall::run(&mut caller, |HostCall { guest, .. }| {
        let is_spent = guest.context.is_step_spent(guest.fuel.left()).map_err(HostError::from)?;
        // Pay last, so that a refused question uses the same fuel as in the releases that do not know it.
        guest.fuel.pay(cost::IS_STEP_SPENT)?;
        Ok(is_spent.into())
    })
}

/// Writes the entries of a scan into the memory of the module.
struct ScanPage<'a, 'memory> {
    memory: &'a mut CallerMemory<'memory>,
    out: Range<usize>,
    /// Used bytes of `out`.
    written: usize,
    entries: u32,
    entries_max: u32,
    with_values: bool,
    /// Size of the first entry if `out` is too small for it, otherwise 0.
    first_entry_bytes: usize,
    /// Fuel for the bytes that were read.
    read_cost: u64,
    /// Fuel that the module has left.
    fuel: u64,
}

impl ScanPage<'_, '_> {
    fn add(&mut self, key: &[u8], value: &Value) -> Visit {
        self.read_cost += fuel_for_bytes(key.len()) + fuel_for_bytes(value.len());
        // The module cannot pay for the scan any more, so the call will trap. Reading further would be wasted.
        if self.read_cost + u64::from(self.entries) * cost::KEY_WALKED > self.fuel {
            return Visit::Stop;
        }
        let value: &[u8] = if self.with_values { value } else { &[] };
        // An entry is the length of the key (4 bytes), the length of the value (4), the key and the value.
        let needed = 8 + key.len() + value.len();
        if needed > self.out.len() - self.written {
            if self.entries == 0 {
                self.first_entry_bytes = needed;
            }
            return Visit::Stop;
        }
        let lengths = [key.len(), value.len()].map(|length| (length as u32).to_le_bytes());
        for part in [lengths.as_flattened(), key, value] {
            self.memory.append(self.out.start + self.written, part);
            self.written += part.len();
        }
        self.entries += 1;
        if self.entries == self.entries_max { Visit::Stop } else { Visit::More }
    }

    /// Returns `written` in the high 32 bits, and `entries` in the low ones. If not even the first entry fits, returns
    /// minus its size, so that the module can try again with a larger buffer.
    fn result(&self) -> i64 {
        if self.first_entry_bytes > 0 {
            -(self.first_entry_bytes as i64)
        } else {
            ((self.written as i64) << 32) | i64::from(self.entries)
        }
    }
}

/// Looks up the name of the client that owns a session. `session` points to the 16 bytes of the session's id.
///
/// Returns the length of the name, or -1 if there is none. Copies the name only if it fits into `out`.
fn session_client(
    mut caller: Caller<'_, Guest>,
    session: i32,
    out: i32,
    out_cap: i32,
) -> Result<i64> {
    HostCall::run(&mut caller, |call| {
        let session = call.memory.range(session, 16)?;
        let out = call.memory.range(out, out_cap)?;
        call.pay(cost::SESSION_CLIENT)?;
        let mut id = SessionId([0; 16]);
        id.0.copy_from_slice(call.memory.read(session));
        let client = call.guest.context.session_client(id).map_err(HostError::from)?;
        Ok(client.map_or(-1, |client| call.memory.write_if_fits(out, client.as_bytes())))
    })
}

/// Requests an effect outside the data, such as a timer or a message to a session.
fn emit(mut caller: Caller<'_, Guest>, effect: i32, effect_len: i32) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        let effect = call.memory.range(effect, effect_len)?;
        call.pay(cost::EMIT + fuel_for_bytes(effect.len()))?;
        call.guest.context.emit(call.memory.read(effect)).map_err(HostError::from)
    })
}

fn log(mut caller: Caller<'_, Guest>, level: i32, text: i32, text_len: i32) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        let level = LogLevel::from_abi(level).ok_or_else(|| HostError::trap(Trap::BadArgument))?;
        let text = call.memory.range(text, text_len)?;
        call.pay(cost::LOG + fuel_for_bytes(text.len().min(TEXT_BYTES_MAX)))?;
        if call.guest.admit_log_line(level) {
            call.guest
                .report(Diagnostic::Logged { level, text: printable(call.memory.read(text)) });
        }
        Ok(())
    })
}

/// Reports a panic of the module, and ends its call with a trap.
fn abort(
    mut caller: Caller<'_, Guest>,
    message: i32,
    message_len: i32,
    file: i32,
    file_len: i32,
    line: i32,
) -> Result<()> {
    HostCall::run(&mut caller, |HostCall { memory, guest }| {
        let message = memory.range(message, message_len)?;
        let file = memory.range(file, file_len)?;
        guest.report(Diagnostic::Panicked {
            message: panic_message(memory.read(message)),
            file: printable(memory.read(file)),
            line: line.cast_unsigned(),
        });
        Err(HostError::trap(Trap::Panicked))
    })
}

/// Gives the next call a new instance, unless calls are isolated anyway.
fn discard_instance(mut caller: Caller<'_, Guest>) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        call.pay(cost::DISCARD_INSTANCE)?;
        call.guest.is_discarded = true;
        Ok(())
    })
}

/// Remembers the content of the memory, for [`rewind`].
fn checkpoint(mut caller: Caller<'_, Guest>) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        if !call.guest.history.has_room_for_checkpoint() {
            return Err(HostError::trap(Trap::BadArgument));
        }
        call.pay(fuel_for_card_table(&call.memory))
    })?;
    let (memory, history) = caller.data().parts()?.take_marks(&mut caller);
    history.checkpoint(memory);
    Ok(())
}

/// Returns the memory to the innermost checkpoint. The bytes at `kept` stay available through [`read_kept`].
fn rewind(mut caller: Caller<'_, Guest>, kept: i32, kept_len: i32) -> Result<()> {
    HostCall::run(&mut caller, |call| {
        if !call.guest.history.has_checkpoint() {
            return Err(HostError::trap(Trap::BadArgument));
        }
        let kept = call.memory.range(kept, kept_len)?;
        call.pay(fuel_for_card_table(&call.memory) + fuel_for_bytes(kept.len()))?;
        call.memory.read(kept).clone_into(&mut call.guest.kept);
        Ok(())
    })?;
    let (memory, history) = caller.data().parts()?.take_marks(&mut caller);
    history.rewind(memory);
    Ok(())
}

/// Returns the length of the bytes that the last [`rewind`] of this call has kept. Copies them only if they fit.
fn read_kept(mut caller: Caller<'_, Guest>, out: i32, out_cap: i32) -> Result<i64> {
    HostCall::run(&mut caller, |call| {
        let out = call.memory.range(out, out_cap)?;
        call.pay(cost::READ_KEPT + fuel_for_bytes(call.guest.kept.len()))?;
        Ok(call.memory.write_if_fits(out, &call.guest.kept))
    })
}

/// Gets the counter of a slice of fuel that is used up, and returns that of the next slice.
fn refuel(mut caller: Caller<'_, Guest>, counter: i64) -> Result<i64> {
    HostCall::run(&mut caller, |HostCall { guest, .. }| {
        guest.fuel.counter = counter;
        guest.fuel.refuel()?;
        Ok(guest.fuel.counter)
    })
}

fn fuel_for_bytes(count: usize) -> u64 {
    count as u64 * cost::BYTE
}

fn fuel_for_card_table(memory: &CallerMemory<'_>) -> u64 {
    cost::CHECKPOINT + (memory.len() / PAGE_BYTES) as u64 * cost::CHECKPOINT_PAGE
}

fn refuel_after_read(guest: &mut Guest, keys: u64) {
    if let Some(source) = guest.context.fuel_source() {
        guest.fuel.set_left(source.after_read(keys));
    }
}
