//! The position of a cluster among the partitions of a service.
//!
//! A service is one module with its data. It can be split into partitions, each of which is a cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum number of partitions of a service. The libraries of modules have the same limit.
pub const PARTITIONS_MAX: u32 = 64;

/// The position of a cluster in its service. The library of a module stores it in this JSON form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub service: String,
    /// From 1 to `count`.
    pub partition: u32,
    /// Number of partitions of the service.
    pub count: u32,
}

/// Writes `billing`, or `bank 2 of 4`.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => f.write_str(&self.service),
            count => write!(f, "{} {} of {count}", self.service, self.partition),
        }
    }
}
