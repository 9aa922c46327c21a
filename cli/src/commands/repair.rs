//! `quorate repair` and its subcommands.

pub(crate) mod quorum;
pub(crate) mod skip;
