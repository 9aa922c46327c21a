//! Splits long work, such as a migration or the filling of an index, into steps. Each step is an operation of the log,
//! and ends when the host says so (docs/internals/module-abi.md, "Steps").

use crate::context::Context;
use crate::error::Result;
use crate::host::Order;
use crate::module::Module;
use crate::store::Name;
use crate::store::cursor::{after, past};

/// Limits of one scan in [`visit`].
const SCAN_ENTRIES: u32 = 128;
const SCAN_BYTES: usize = 16 << 10;

/// Calls `each` with the stored keys and values of a collection, in order. Begins at `from` if this key belongs to the
/// collection, and otherwise at the first key. Returns the key at which to continue, if the budget ends first.
pub(in crate::store) fn visit<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    from: &[u8],
    each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8]) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    visit_prefix(cx, &name.prefix(), from, each)
}

/// As [`visit`], for the stored keys with any prefix.
pub(in crate::store) fn visit_prefix<M: Module>(
    cx: &mut Context<'_, M>,
    prefix: &[u8],
    from: &[u8],
    mut each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8]) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    let mut start = if from.starts_with(prefix) { from.to_vec() } else { prefix.to_vec() };
    // `past` returns the smallest key above all keys with a prefix, and `after` the smallest one above a single key.
    let end = past(prefix.to_vec());
    while start < end {
        let batch = cx.store().scan(&start, &end, Order::Ascending, SCAN_ENTRIES, SCAN_BYTES)?;
        let Some((last, _)) = batch.last() else { break };
        start = after(last.clone());
        for (key, value) in batch {
            if cx.is_step_spent() {
                return Ok(Some(key));
            }
            each(cx, &key, &value)?;
        }
    }
    Ok(None)
}
