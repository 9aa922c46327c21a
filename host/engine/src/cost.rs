//! Fuel costs of instructions and host functions.
//!
//! The costs belong to the engine level. Never change a number without raising the level. One unit
//! is about one simple instruction. Fuel stops runaway code, and decides where a [step](quorate_core::step) ends.

use wasmparser::Operator;

// Base costs of the host functions. Bytes and keys cost extra.

/// Takes about 1 µs with a read of the store.
pub(crate) const STORE_GET: u64 = 1_000;
pub(crate) const SESSION_CLIENT: u64 = 1_000;
pub(crate) const STORE_PUT: u64 = 1_000;
pub(crate) const STORE_DELETE: u64 = 1_000;
/// `store_scan` and `store_delete_range`.
pub(crate) const STORE_RANGE: u64 = 2_000;
pub(crate) const EMIT: u64 = 500;
pub(crate) const LOG: u64 = 500;
pub(crate) const IS_STEP_SPENT: u64 = 100;
/// Pays for the next instance.
pub(crate) const DISCARD_INSTANCE: u64 = 10_000;
/// `checkpoint` and `rewind`.
pub(crate) const CHECKPOINT: u64 = 500;
/// Each page of the memory, in addition to `CHECKPOINT`. The host searches the card table for all of them.
pub(crate) const CHECKPOINT_PAGE: u64 = 10;
pub(crate) const READ_KEPT: u64 = 100;

/// Each key that a scan or range deletion visits, even if the key was deleted before.
pub(crate) const KEY_WALKED: u64 = 500;
/// Each key that a range deletion deletes, in addition to `KEY_WALKED`.
pub(crate) const KEY_DELETED: u64 = 1_000;
/// Each byte of a key, value, effect or text. A value costs its full length, even if the module's
/// buffer is too small for it.
pub(crate) const BYTE: u64 = 1;

/// Each function that begins, so that even an empty one costs something.
pub(crate) const FUNCTION_ENTRY: u64 = 1;

/// Returns the fixed cost of an instruction. Most cost one unit, structure is free, and slow instructions cost more.
pub(crate) fn of_instruction(operator: &Operator<'_>) -> u64 {
    use Operator::*;
    match operator {
        Nop | Drop | Block { .. } | Loop { .. } | Else | End | Return | Unreachable => 0,
        Call { .. } => 5,
        CallIndirect { .. } => 10,
        I32DivS | I32DivU | I32RemS | I32RemU | I64DivS | I64DivU | I64RemS | I64RemU => 10,
        F32Div | F64Div | F32Sqrt | F64Sqrt => 10,
        MemoryCopy { .. } | MemoryFill { .. } | MemoryInit { .. } => 20,
        TableCopy { .. } | TableFill { .. } | TableInit { .. } => 20,
        TableGet { .. } | TableSet { .. } => 20,
        // These need a system call.
        MemoryGrow { .. } | TableGrow { .. } => 250,
        _ => 1,
    }
}

/// Returns the further cost for each byte, page or element, if the last operand of the instruction is such a size.
pub(crate) fn per_unit_of_size(operator: &Operator<'_>) -> Option<u64> {
    use Operator::*;
    match operator {
        MemoryCopy { .. } | MemoryFill { .. } | MemoryInit { .. } => Some(1),
        // Each page of 64 KiB causes 16 page faults when it is first used.
        MemoryGrow { .. } => Some(250),
        TableCopy { .. } | TableFill { .. } | TableGrow { .. } => Some(2),
        TableInit { .. } => Some(10),
        _ => None,
    }
}
