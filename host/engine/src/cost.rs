//! Fuel costs of instructions and host functions.
//!
//! The costs belong to the engine level. Never change a number without raising the level. One unit
//! is about one simple instruction. Fuel stops runaway code, and decides where a [step](quorate_core::step) ends.

use wasmtime::OperatorCost;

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

/// Each key that a scan or range deletion visits, even if the key was deleted before.
pub(crate) const KEY_WALKED: u64 = 500;
/// Each key that a range deletion deletes, in addition to `KEY_WALKED`.
pub(crate) const KEY_DELETED: u64 = 1_000;
/// Each byte of a key, value, effect or text. A value costs its full length, even if the module's
/// buffer is too small for it.
pub(crate) const BYTE: u64 = 1;

/// Costs of the WebAssembly instructions. Most cost one unit, and structure such as `block`, `end`
/// and `drop` is free. Slow instructions cost more, and so do those with a length as operand.
pub(crate) fn operators() -> OperatorCost {
    let mut cost = OperatorCost::new();
    for slow in [
        &mut cost.I32DivS,
        &mut cost.I32DivU,
        &mut cost.I32RemS,
        &mut cost.I32RemU,
        &mut cost.I64DivS,
        &mut cost.I64DivU,
        &mut cost.I64RemS,
        &mut cost.I64RemU,
        &mut cost.F32Div,
        &mut cost.F64Div,
        &mut cost.F32Sqrt,
        &mut cost.F64Sqrt,
    ] {
        *slow = 10;
    }
    cost.Call = 5;
    cost.CallIndirect = 10;
    for bulk in [
        &mut cost.MemoryCopy,
        &mut cost.MemoryFill,
        &mut cost.MemoryInit,
        &mut cost.TableCopy,
        &mut cost.TableFill,
        &mut cost.TableInit,
        &mut cost.TableGet,
        &mut cost.TableSet,
    ] {
        *bulk = 20;
    }
    // These need a system call.
    cost.MemoryGrow = 250;
    cost.TableGrow = 250;
    cost.variable.memory_copy_per_byte = 1;
    cost.variable.memory_fill_per_byte = 1;
    cost.variable.memory_init_per_byte = 1;
    // Each page of 64 KiB causes 16 page faults when it is first used.
    cost.variable.memory_grow_per_page = 250;
    cost.variable.table_copy_per_element = 2;
    cost.variable.table_fill_per_element = 2;
    cost.variable.table_init_per_element = 10;
    cost.variable.table_grow_per_element = 2;
    cost
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a new version of wasmtime changes its defaults, restore the old costs or raise the level.
    #[test]
    fn costs_of_level_1_never_change() {
        let table = format!("{:?}", operators());
        assert_eq!(
            blake3::hash(table.as_bytes()).to_hex().as_str(),
            "99323d14b971eb965484956569bd90422900e035b61f27f0deba10f2b01dd280"
        );
    }
}
