//! Compiled modules on this machine.

pub(crate) mod admission;
