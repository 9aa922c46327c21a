//! Runs a module on a real cluster, inside a test.

#![deny(missing_docs)]

mod error;
#[doc(hidden)]
pub mod processes;

pub use error::{Error, Result};
pub use processes::status::{HashAt, Metrics, NodeStatus};
pub use quorate_client::protocol::NodeId;
