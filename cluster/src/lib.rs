//! Runs a module on a real cluster, inside a test.

#![deny(missing_docs)]

mod code;
mod error;
mod network;
#[doc(hidden)]
pub mod processes;
mod program;

pub use code::Code;
pub use error::{Error, Result};
pub use processes::status::{HashAt, Metrics, NodeStatus};
pub use quorate_client::protocol::NodeId;
