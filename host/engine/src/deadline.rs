//! Ends a query or a conversion at its deadline.
//!
//! Such a call gets its fuel in *slices*. Whenever a slice is used up, and whenever the module calls the host, wasmtime
//! runs [`check`]. So the machine code of a module checks only its fuel. With wasmtime's own deadlines, it would also
//! check a clock in each function and loop, which makes commands a tenth slower, although they have no deadline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::module::Trap;
use wasmtime::{CallHook, Result, StoreContextMut};

use crate::guest::{Guest, HostError};

/// Lasts a few milliseconds.
pub(crate) const SLICE_FUEL: u64 = 10_000_000;

/// The clock for deadlines. It counts ticks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Epoch(Arc<AtomicU64>);

impl Epoch {
    pub(crate) fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn deadline_in(&self, ticks: u64) -> Deadline {
        Deadline { epoch: self.clone(), tick: self.now().saturating_add(ticks), granted_fuel: 0 }
    }

    fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(crate) struct Deadline {
    epoch: Epoch,
    tick: u64,
    /// The fuel that the call has got beyond its first slice: later slices, and the costs of host functions.
    pub(crate) granted_fuel: u64,
}

/// Ends a call whose deadline has passed. Otherwise replaces a slice that is used up, so that wasmtime does not trap.
pub(crate) fn check(mut store: StoreContextMut<'_, Guest>, transition: CallHook) -> Result<()> {
    if !matches!(transition, CallHook::CallingWasm | CallHook::CallingHost) {
        return Ok(());
    }
    let is_used_up = store.get_fuel()? == 0;
    let Some(deadline) = &mut store.data_mut().deadline else { return Ok(()) };
    if deadline.epoch.now() >= deadline.tick {
        return Err(HostError::trap(Trap::Deadline));
    }
    if is_used_up {
        deadline.granted_fuel += SLICE_FUEL;
        store.set_fuel(SLICE_FUEL)?;
    }
    Ok(())
}
