//! Messages between the clients and the nodes of Quorate.
//!
//! Each message is the payload of one ZeroMQ message, called a frame here. [`peek_version`] tells
//! which of the two versions a frame has:
//!
//! - [`v2`] is the version of Quorate's own clients. Its documentation has the bytes of each message, and
//!   `docs/internals/protocol.md` in the manual has the rules for sessions, commands and queries.
//! - [`v1`] is the wire format of zio-raft, a Raft library for Scala, for its existing clients.
//!
//! This crate only encodes and decodes. It does no I/O and uses no clock.
//!
//! Decoding checks the shape of a frame, but not all [`limits`]. A node has to check the payloads
//! and the [`Capabilities`] of a decoded message, because it answers a client that exceeds these
//! limits. A frame that cannot be decoded gets no answer.
#![deny(missing_docs)]

mod capabilities;
mod error;
mod frame;
mod ids;
pub mod limits;
#[doc(hidden)]
pub mod text;
pub mod v1;
pub mod v2;
mod wire;

pub use capabilities::{Capabilities, CapabilitiesError};
pub use error::{DecodeError, EncodeError};
pub use frame::{Version, peek_version};
pub use ids::{
    CommitIndex, CreationKey, Generation, LogIndex, NodeId, Nonce, ParseSessionIdError, RequestId,
    SessionId, SessionSecret,
};
