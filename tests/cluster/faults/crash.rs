//! Processes that are killed while they write, and damaged data directories.

mod files;
mod history;
mod kill;
pub(crate) mod load;
mod syscalls;
mod votes;
