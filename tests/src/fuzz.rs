//! Checks of the decoders. The targets in `tools/fuzz/`, their corpora and property tests run them.

pub mod curve;
pub mod entry;
pub mod javascript;
pub mod protocol;
pub mod segment;
pub mod zmtp;
