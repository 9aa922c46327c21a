//! The Quorate node: its configuration, its start and stop, the HTTP API for operators, and the
//! upload, dry run and activation of modules.

pub mod compat;
pub mod config;
pub mod error_chain;
pub mod identity;
pub mod modules;
pub mod node;
#[cfg(test)]
#[path = "../../raft/src/network/test_authority.rs"]
mod test_authority;
#[cfg(test)]
mod test_state;
mod text;

pub use node::admin;

/// Stack of each thread in a node's runtime, in bytes. The threads run queries.
pub use quorate_engine::THREAD_STACK_BYTES;
