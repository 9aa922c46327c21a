//! Nodes that cannot continue: lost, full and read-only disks, and operations that panic or hang.
//!
//! `poison` and `stuck` make a node panic or hang with a failpoint, which exists only in debug builds.

pub(crate) mod full_disk;
mod load;
mod long_log;
mod new_cluster;
mod no_fallocate;
#[cfg(debug_assertions)]
mod poison;
mod read_only;
#[cfg(debug_assertions)]
mod stuck;
