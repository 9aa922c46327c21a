//! Changes to the data directory of a stopped node: `quorate repair` and `quorate snapshot restore`.

pub mod new_cluster;
pub mod skip;
