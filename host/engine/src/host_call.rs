//! The frame of each host function: it fetches the fuel counter from the module, and afterwards stores it again and
//! marks the bytes that the function has written.

use std::ops::Range;

use quorate_core::module::Trap;
use wasmtime::{Caller, Result};

use crate::guest::{Guest, HostError};
use crate::image;

/// The instance, as a host function sees it.
pub(crate) struct HostCall<'a> {
    pub(crate) memory: CallerMemory<'a>,
    pub(crate) guest: &'a mut Guest,
}

/// The module's memory. It has no way to write without a mark.
pub(crate) struct CallerMemory<'a> {
    bytes: &'a mut [u8],
    /// A host function writes at most one range.
    written: Option<Range<usize>>,
}

impl CallerMemory<'_> {
    /// Checks a pointer and a length that the module has passed. Traps if they are not inside the memory.
    pub(crate) fn range(&self, pointer: i32, length: i32) -> Result<Range<usize>> {
        checked_range(self.bytes, pointer.cast_unsigned(), length.cast_unsigned())
            .ok_or_else(|| HostError::trap(Trap::BadPointer))
    }

    pub(crate) fn read(&self, range: Range<usize>) -> &[u8] {
        &self.bytes[range]
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Writes `bytes` at `address`, which must continue any earlier write of this host function.
    pub(crate) fn append(&mut self, address: usize, bytes: &[u8]) {
        let written = self.written.get_or_insert(address..address);
        assert_eq!(written.end, address);
        written.end += bytes.len();
        self.bytes[address..written.end].copy_from_slice(bytes);
    }

    /// Writes `bytes` to the start of `out` if they fit. Returns their length.
    pub(crate) fn write_if_fits(&mut self, out: Range<usize>, bytes: &[u8]) -> i64 {
        if bytes.len() <= out.len() {
            self.append(out.start, bytes);
        }
        bytes.len() as i64
    }
}

impl HostCall<'_> {
    pub(crate) fn run<T>(
        caller: &mut Caller<'_, Guest>,
        function: impl FnOnce(&mut HostCall<'_>) -> Result<T>,
    ) -> Result<T> {
        let parts = caller.data().parts()?;
        parts.fetch_fuel(&mut *caller);
        let (bytes, guest) = parts.memory.data_and_store_mut(&mut *caller);
        guest.check_deadline()?;
        let mut call = HostCall { memory: CallerMemory { bytes, written: None }, guest };
        let result = function(&mut call);
        if let Some(written) = call.memory.written {
            image::mark(parts.cards.data_mut(&mut *caller), written);
        }
        parts.store_fuel(caller)?;
        result
    }

    /// Takes `fuel` from the module. Traps if it has less.
    pub(crate) fn pay(&mut self, fuel: u64) -> Result<()> {
        self.guest.fuel.pay(fuel)
    }
}

/// Returns `pointer..pointer + length`, or `None` if it is not inside `memory`.
pub(crate) fn checked_range(memory: &[u8], pointer: u32, length: u32) -> Option<Range<usize>> {
    let start = pointer as usize;
    let end = start.checked_add(length as usize)?;
    (end <= memory.len()).then_some(start..end)
}
