//! The parts of a cluster on this machine.

pub mod http;
mod ports;
mod scope;
mod wait;

pub use self::ports::Ports;
pub use self::scope::Scope;
pub use self::wait::{DEADLINE, Wait};
