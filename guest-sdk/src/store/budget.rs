//! Limits for work that continues in another operation.

use crate::context::Context;
use crate::error::Result;
use crate::host::Order;
use crate::module::Module;
use crate::store::Name;
use crate::store::cursor::{after, past};

/// An entry costs as much fuel as this number of its bytes, roughly.
const ENTRY_BYTES: usize = 256;

/// The work that an operation may still do. Fuel is the real limit, but a module cannot read its fuel.
/// So this counts the bytes that are decoded.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    bytes: usize,
}

impl Budget {
    /// For a step of a migration or preparation: at most 1024 entries.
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

    pub(super) fn spend_exactly(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(super) fn is_spent(self) -> bool {
        self.bytes == 0
    }
}

/// Calls `each` with the stored keys and values of a collection, in order. Begins at `from`, if this key
/// belongs to the collection. Returns the key at which to continue, if the budget ends first.
pub(super) fn visit<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    from: &[u8],
    budget: &mut Budget,
    mut each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8], &mut Budget) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    let mut start = if name.strip(from).is_some() { from.to_vec() } else { name.prefix() };
    let end = past(name.prefix());
    while start < end {
        let batch = cx.store().scan(&start, &end, Order::Ascending, 128, 16 << 10)?;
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
