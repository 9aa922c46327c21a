//! Host functions that modules can import. docs/internals/module-abi.md describes them.
//!
//! Each function checks its pointers, takes fuel (the module's budget of instructions), and then calls the
//! [`Context`](quorate_core::context), which checks all other limits. Taking fuel needs the whole `Caller`, so the
//! memory is borrowed once before and once after it. Construct an error only once it has occurred (`ok_or_else`, not
//! `ok_or`), because constructing one takes longer than a whole call.
//!
//! Parameters such as `key` and `key_len` are a pointer and a length in the module's memory. `out` and `out_cap` are a
//! buffer for the result. An empty `end` means that a range has no upper bound. [`Guest`] is the host's state for one
//! instance, with the context of the current call.

use std::ops::Range;

use quorate_core::context::{KEY_BYTES_MAX, RECORD_BYTES, SCAN_KEYS_MAX};
use quorate_core::module::Trap;
use quorate_core::state::{Order, Value, Visit};
use quorate_protocol::SessionId;
use wasmparser::ValType;
use wasmtime::{Caller, Linker, Result};

use crate::cost;
use crate::diagnostics::{Diagnostic, LogLevel, TEXT_BYTES_MAX, printable};
use crate::guest::{Guest, HostError};

/// Module name of all imports.
pub(crate) const NAMESPACE: &str = "quorate";

pub(crate) const DISCARD_INSTANCE: &str = "discard_instance";
pub(crate) const SHOULD_YIELD: &str = "should_yield";
/// A module with this export asks [`SHOULD_YIELD`] through [`FLAG_IS_STEP_SPENT`]. All modules in TypeScript have the
/// imports of one runtime, so older nodes could not tell by an import which of them they must refuse.
pub(crate) const YIELDS_EXPORT: &str = "quorate_yields";

/// Name, number of `i32` parameters and results of each import.
pub(crate) const SIGNATURES: [(&str, usize, &[ValType]); 11] = [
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
        .func_wrap(NAMESPACE, SHOULD_YIELD, should_yield)?;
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
    let (memory, _) = memory_and_guest(&mut caller)?;
    let key = range(memory, key, key_len)?;
    let out = range(memory, out, out_cap)?;
    pay(&mut caller, cost::STORE_GET + fuel_for_bytes(key.len()))?;
    refuel_after_read(&mut caller, 1)?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    let Some(value) = guest.context.get(&memory[key]).map_err(HostError::from)? else {
        return Ok(-1);
    };
    if value.len() <= out.len() {
        memory[out][..value.len()].copy_from_slice(&value);
    }
    pay(&mut caller, fuel_for_bytes(value.len()))?;
    Ok(value.len() as i64)
}

fn store_put(
    mut caller: Caller<'_, Guest>,
    key: i32,
    key_len: i32,
    value: i32,
    value_len: i32,
) -> Result<()> {
    let (memory, _) = memory_and_guest(&mut caller)?;
    let key = range(memory, key, key_len)?;
    let value = range(memory, value, value_len)?;
    pay(&mut caller, cost::STORE_PUT + fuel_for_bytes(key.len()) + fuel_for_bytes(value.len()))?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    guest.context.put(&memory[key], &memory[value]).map_err(HostError::from)
}

fn store_delete(mut caller: Caller<'_, Guest>, key: i32, key_len: i32) -> Result<()> {
    let (memory, _) = memory_and_guest(&mut caller)?;
    let key = range(memory, key, key_len)?;
    pay(&mut caller, cost::STORE_DELETE + fuel_for_bytes(key.len()))?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    guest.context.delete(&memory[key]).map_err(HostError::from)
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
    let (memory, _) = memory_and_guest(&mut caller)?;
    let start = range(memory, start, start_len)?;
    let end = range(memory, end, end_len)?;
    let base_cost = cost::STORE_RANGE + fuel_for_bytes(start.len()) + fuel_for_bytes(end.len());
    pay(&mut caller, base_cost)?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    let context = &mut guest.context;
    let walked_before = context.keys_walked();
    let written_before = context.written_bytes();
    let end = (!end.is_empty()).then(|| &memory[end]);
    let deleted = context
        .delete_range(&memory[start], end, limit.cast_unsigned())
        .map_err(HostError::from)?;
    // The scan also walks over keys that are deleted already, and these cost fuel too.
    let walked = context.keys_walked() - walked_before;
    // For each deleted key, the context counts its length and `RECORD_BYTES`. Subtract the latter to get the total
    // length of the keys.
    let key_bytes = context.written_bytes() - written_before - u64::from(deleted) * RECORD_BYTES;
    let work_cost =
        walked * cost::KEY_WALKED + u64::from(deleted) * cost::KEY_DELETED + key_bytes * cost::BYTE;
    pay(&mut caller, work_cost)?;
    Ok(deleted.cast_signed())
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
    let is_for_session = flags == FLAG_SESSION && caller.data().context.shows_sessions();
    if !is_for_session && flags & !(FLAG_DESCENDING | FLAG_KEYS_ONLY) != 0 {
        return Err(HostError::trap(Trap::BadArgument));
    }
    let is_descending = flags & FLAG_DESCENDING != 0;
    let order = if is_descending { Order::Descending } else { Order::Ascending };
    let (memory, _) = memory_and_guest(&mut caller)?;
    let start = range(memory, start, start_len)?;
    let end = range(memory, end, end_len)?;
    let out = range(memory, out, out_cap)?;
    // `WriteLimit` is the trap for any key that is too long, even in a read.
    if start.len() > KEY_BYTES_MAX || end.len() > KEY_BYTES_MAX {
        return Err(HostError::trap(Trap::WriteLimit));
    }
    let base_cost = cost::STORE_RANGE + fuel_for_bytes(start.len()) + fuel_for_bytes(end.len());
    pay(&mut caller, base_cost)?;
    let fuel = fuel_left(&caller)?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    // Copy the keys, because they may overlap with `out`.
    let start = memory[start].to_vec();
    let end = (!end.is_empty()).then(|| memory[end].to_vec());
    let mut page = ScanPage {
        out: &mut memory[out],
        written: 0,
        entries: 0,
        entries_max: limit.cast_unsigned().min(SCAN_KEYS_MAX),
        with_values: flags & FLAG_KEYS_ONLY == 0,
        first_entry_bytes: 0,
        read_cost: 0,
        fuel,
    };
    let walked_before = guest.context.keys_walked();
    if page.entries_max > 0 && is_for_session {
        let id = start.try_into().map_err(|_| HostError::trap(Trap::BadArgument))?;
        if guest.context.is_session_live(SessionId(id)).map_err(HostError::from)? {
            page.add(&[], &Value::default());
        }
    } else if page.entries_max > 0 {
        guest
            .context
            .scan(&start, end.as_deref(), order, &mut |key, value| page.add(key, value))
            .map_err(HostError::from)?;
    }
    let result = page.result();
    let read_cost = page.read_cost;
    let walked = guest.context.keys_walked() - walked_before;
    pay(&mut caller, walked * cost::KEY_WALKED + read_cost)?;
    // An empty scan counts too, so that a loop of such scans ends.
    refuel_after_read(&mut caller, walked.max(1))?;
    Ok(result)
}

fn should_yield(mut caller: Caller<'_, Guest>) -> Result<i64> {
    pay(&mut caller, cost::IS_STEP_SPENT)?;
    let fuel = fuel_left(&caller)?;
    let should_yield = caller.data_mut().context.should_yield(fuel).map_err(HostError::from)?;
    Ok(i64::from(should_yield))
}

fn is_step_spent(mut caller: Caller<'_, Guest>) -> Result<i64> {
    if caller.get_export(YIELDS_EXPORT).is_some() {
        return should_yield(caller);
    }
    let fuel = fuel_left(&caller)?;
    let is_spent = caller.data_mut().context.is_step_spent(fuel).map_err(HostError::from)?;
    // Pay last, so that a refused question uses the same fuel as in the releases that do not know it.
    pay(&mut caller, cost::IS_STEP_SPENT)?;
    Ok(i64::from(is_spent))
}

/// Writes the entries of a scan into the memory of the module.
struct ScanPage<'a> {
    out: &'a mut [u8],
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

impl ScanPage<'_> {
    fn add(&mut self, key: &[u8], value: &Value) -> Visit {
        self.read_cost += fuel_for_bytes(key.len()) + fuel_for_bytes(value.len());
        // The module cannot pay for the scan any more, so the call will trap. Reading further would be wasted.
        if self.read_cost + u64::from(self.entries) * cost::KEY_WALKED > self.fuel {
            return Visit::Stop;
        }
        let value: &[u8] = if self.with_values { value } else { &[] };
        // An entry is the length of the key (4 bytes), the length of the value (4), the key and the value.
        let needed = 8 + key.len() + value.len();
        let Some(entry) = self.out[self.written..].get_mut(..needed) else {
            if self.entries == 0 {
                self.first_entry_bytes = needed;
            }
            return Visit::Stop;
        };
        entry[..4].copy_from_slice(&(key.len() as u32).to_le_bytes());
        entry[4..8].copy_from_slice(&(value.len() as u32).to_le_bytes());
        entry[8..8 + key.len()].copy_from_slice(key);
        entry[8 + key.len()..].copy_from_slice(value);
        self.written += needed;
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
    let (memory, _) = memory_and_guest(&mut caller)?;
    let session = range(memory, session, 16)?;
    let out = range(memory, out, out_cap)?;
    pay(&mut caller, cost::SESSION_CLIENT)?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    let mut id = SessionId([0; 16]);
    id.0.copy_from_slice(&memory[session]);
    let Some(client) = guest.context.session_client(id).map_err(HostError::from)? else {
        return Ok(-1);
    };
    if client.len() <= out.len() {
        memory[out][..client.len()].copy_from_slice(client.as_bytes());
    }
    Ok(client.len() as i64)
}

/// Requests an effect outside the data, such as a timer or a message to a session.
fn emit(mut caller: Caller<'_, Guest>, effect: i32, effect_len: i32) -> Result<()> {
    let (memory, _) = memory_and_guest(&mut caller)?;
    let effect = range(memory, effect, effect_len)?;
    pay(&mut caller, cost::EMIT + fuel_for_bytes(effect.len()))?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    guest.context.emit(&memory[effect]).map_err(HostError::from)
}

fn log(mut caller: Caller<'_, Guest>, level: i32, text: i32, text_len: i32) -> Result<()> {
    let Some(level) = LogLevel::from_abi(level) else {
        return Err(HostError::trap(Trap::BadArgument));
    };
    let (memory, _) = memory_and_guest(&mut caller)?;
    let text = range(memory, text, text_len)?;
    pay(&mut caller, cost::LOG + fuel_for_bytes(text.len().min(TEXT_BYTES_MAX)))?;
    let (memory, guest) = memory_and_guest(&mut caller)?;
    if guest.admit_log_line(level) {
        guest.report(Diagnostic::Logged { level, text: printable(&memory[text]) });
    }
    Ok(())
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
    let (memory, guest) = memory_and_guest(&mut caller)?;
    let message = range(memory, message, message_len)?;
    let file = range(memory, file, file_len)?;
    guest.report(Diagnostic::Panicked {
        message: printable(&memory[message]),
        file: printable(&memory[file]),
        line: line.cast_unsigned(),
    });
    Err(HostError::trap(Trap::Panicked))
}

/// Gives the next call a new instance, because this call leaves something in the memory that would change its result.
fn discard_instance(mut caller: Caller<'_, Guest>) -> Result<()> {
    pay(&mut caller, cost::DISCARD_INSTANCE)?;
    caller.data_mut().is_discarded = true;
    Ok(())
}

fn memory_and_guest<'a>(
    caller: &'a mut Caller<'_, Guest>,
) -> Result<(&'a mut [u8], &'a mut Guest)> {
    let Some(memory) = caller.data().memory else {
        return Err(HostError::fault("a host function was called before the instance existed"));
    };
    Ok(memory.data_and_store_mut(caller))
}

/// Like [`checked_range`], for the parameters of a host function. Traps if the range is not inside `memory`.
fn range(memory: &[u8], pointer: i32, length: i32) -> Result<Range<usize>> {
    checked_range(memory, pointer.cast_unsigned(), length.cast_unsigned())
        .ok_or_else(|| HostError::trap(Trap::BadPointer))
}

/// Returns `pointer..pointer + length`, or `None` if it is not inside `memory`.
pub(crate) fn checked_range(memory: &[u8], pointer: u32, length: u32) -> Option<Range<usize>> {
    let start = pointer as usize;
    let end = start.checked_add(length as usize)?;
    (end <= memory.len()).then_some(start..end)
}

fn fuel_for_bytes(count: usize) -> u64 {
    count as u64 * cost::BYTE
}

/// Returns the most that the module can pay.
fn fuel_left(caller: &Caller<'_, Guest>) -> Result<u64> {
    if caller.data().deadline.is_some() { Ok(u64::MAX) } else { caller.get_fuel() }
}

fn refuel_after_read(caller: &mut Caller<'_, Guest>, keys: u64) -> Result<()> {
    let Some(source) = caller.data().context.fuel_source() else { return Ok(()) };
    let fuel = source.after_read(keys);
    caller.set_fuel(fuel)
}

/// Takes `fuel` from the module. Traps if it has less.
fn pay(caller: &mut Caller<'_, Guest>, fuel: u64) -> Result<()> {
    if let Some(deadline) = &mut caller.data_mut().deadline {
        deadline.granted_fuel += fuel;
        return Ok(());
    }
    match caller.get_fuel()?.checked_sub(fuel) {
        Some(left) => caller.set_fuel(left),
        None => {
            caller.set_fuel(0)?;
            Err(HostError::trap(Trap::OutOfFuel))
        }
    }
}
