//! Runs a module on a real cluster, inside a test.

mod error;
#[doc(hidden)]
pub mod processes;

pub use error::{Error, Result};
