//! `quorate cluster` and its subcommands.

pub(crate) mod hash;
pub(crate) mod members;
pub(crate) mod status;
