//! The host's account of a call's fuel.
//!
//! A call gets its fuel in *slices*. The module's code [counts](crate::rewrite) the current slice down, and asks the
//! host for the next one. That is the host's chance to end a query at its deadline, so the code never reads a clock.
//! The slices also bound the fuel of a call that traps, whose counter may be out of date.

use quorate_core::module::Trap;
use wasmtime::Result;

use crate::guest::HostError;

/// The slice of an isolated call. It belongs to the engine level, because a call that traps pays for whole slices.
pub(crate) const SLICE: u64 = 100_000;
/// A slice that holds all fuel of a call, and leaves room for any cost in the counter.
pub(crate) const SINGLE_SLICE: u64 = 1 << 62;

#[derive(Debug, Default)]
pub(crate) struct Fuel {
    /// The negated rest of the current slice. It is positive if the code has overdrawn the slice. While the code runs,
    /// it has the true value in a global.
    pub(crate) counter: i64,
    /// The fuel that is not in a slice yet.
    reserve: u64,
    slice: u64,
}

impl Fuel {
    pub(crate) fn new(fuel: u64, slice: u64) -> Self {
        let mut account = Self { counter: 0, reserve: 0, slice };
        account.set_left(fuel);
        account
    }

    pub(crate) fn left(&self) -> u64 {
        self.reserve.saturating_sub_signed(self.counter)
    }

    /// Returns the fuel that is left if the current slice counts as used up.
    pub(crate) fn left_after_slice(&self) -> u64 {
        self.reserve
    }

    /// Begins a new slice.
    pub(crate) fn set_left(&mut self, fuel: u64) {
        let slice = fuel.min(self.slice);
        self.reserve = fuel - slice;
        self.counter = -slice.cast_signed();
    }

    /// Replaces a slice that is used up. Traps if no fuel is left.
    pub(crate) fn refuel(&mut self) -> Result<()> {
        self.set_left(self.left());
        if self.counter == 0 { Err(HostError::trap(Trap::OutOfFuel)) } else { Ok(()) }
    }

    /// Takes the cost of a host function. Traps if less is left.
    pub(crate) fn pay(&mut self, cost: u64) -> Result<()> {
        let Some(left) = self.left().checked_sub(cost) else {
            self.set_left(0);
            return Err(HostError::trap(Trap::OutOfFuel));
        };
        if left > self.reserve {
            self.counter += cost.cast_signed();
        } else {
            self.set_left(left);
        }
        Ok(())
    }
}
