//! `quorate snapshot` and its subcommands.

pub(crate) mod restore;
pub(crate) mod save;
