//! Values of release 0.1.0 in the configuration.

use quorate_engine::MEMORY_BYTES_CEILING;

/// Largest `genesis.memory-max` that a configuration may have. Release 0.1.0 allowed this much, although a module's
/// instance gets less: see [`usable_memory`].
pub(crate) const MEMORY_MAX_GIB: u64 = 4;

/// Lowers a `memory-max` of 0.1.0 to the memory that an instance can get.
pub(crate) fn usable_memory(bytes: u64) -> u64 {
    bytes.min(MEMORY_BYTES_CEILING)
}
