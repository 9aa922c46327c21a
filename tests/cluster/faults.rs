//! Crashes and hostile modules.

pub(crate) mod crash;
mod modules;
