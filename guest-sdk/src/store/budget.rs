//! Splits long work, such as a migration or the filling of an index, into steps. Each step is an operation of the log,
//! and must stop before it runs out of *fuel*, the host's limit on instructions.

use crate::context::Context;
use crate::error::Result;
use crate::host::Order;
use crate::module::Module;
use crate::store::Name;
use crate::store::cursor::{after, past};

/// The fixed cost of visiting a stored entry, which is a key with its value. It takes roughly as much fuel as decoding
/// this many bytes.
const ENTRY_BYTES: usize = 256;
/// Limits of one scan in [`visit`].
const SCAN_ENTRIES: u32 = 128;
const SCAN_BYTES: usize = 16 << 10;

/// The work that an operation may still do. Fuel is the real limit, but a module cannot read its fuel.
/// So this counts the bytes that are decoded.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    bytes: usize,
}

impl Budget {
    /// For a step of a deployment, during which commands wait: at most 1024 entries.
    pub(super) const STEP: Self = Self::new(256 << 10);

    /// For a step while commands run, which they must hardly notice: at most 256 entries.
    pub(super) const BACKGROUND: Self = Self::new(64 << 10);

    pub(super) const fn new(bytes: usize) -> Self {
        Self { bytes }
    }

    /// Counts an entry of this size.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.spend_exactly(ENTRY_BYTES + bytes);
    }

    /// Counts the fixed cost of several entries.
    pub(super) fn spend_entries(&mut self, count: usize) {
        self.spend_exactly(count * ENTRY_BYTES);
    }

    /// Counts bytes, without the fixed cost of an entry.
    pub(super) fn spend_exactly(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(super) fn is_spent(self) -> bool {
        self.bytes == 0
    }
}

/// Calls `each` with the stored keys and values of a collection, in order. Begins at `from` if this key belongs to the
/// collection, and otherwise at the first key. Returns the key at which to continue, if the budget ends first.
pub(super) fn visit<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    from: &[u8],
    budget: &mut Budget,
    each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8], &mut Budget) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    visit_prefix(cx, &name.prefix(), from, budget, each)
}

/// As [`visit`], for the stored keys with any prefix.
pub(super) fn visit_prefix<M: Module>(
    cx: &mut Context<'_, M>,
    prefix: &[u8],
    from: &[u8],
    budget: &mut Budget,
    mut each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8], &mut Budget) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    let mut start = if from.starts_with(prefix) { from.to_vec() } else { prefix.to_vec() };
    // `past` returns the smallest key above all keys with a prefix, and `after` the smallest one above a single key.
    let end = past(prefix.to_vec());
    while start < end {
        let batch = cx.store().scan(&start, &end, Order::Ascending, SCAN_ENTRIES, SCAN_BYTES)?;
        let Some((last, _)) = batch.last() else { break };
        start = after(last.clone());
        for (key, value) in batch {
            if budget.is_spent() {
                return Ok(Some(key));
            }
            budget.spend(key.len() + value.len());
            each(cx, &key, &value, budget)?;
        }
    }
    Ok(None)
}
