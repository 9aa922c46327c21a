//! Continuous backup. A [`Copier`] writes a cluster's snapshots and log to a [`Store`]. An [`Archive`] lists
//! them, and a [`Replay`] rebuilds the state at any entry. [`mod@history`] and [`mod@compare`] watch a replay.
//!
//! Objects never change, and their names are the only catalogue. docs/formats.md has the format.
//!
//! This crate is internal: its API may change in any release.

mod archive;
mod catalog;
pub mod compare;
mod copier;
mod error;
pub mod history;
mod names;
mod origin;
mod replay;
mod scratch;
mod store;
mod verify;

pub use archive::Archive;
pub use catalog::{Catalog, Span};
pub use copier::{Copier, CopyStatus, NewestEntry, Policy, Source, SourceSnapshot};
pub use error::{Error, Result};
pub use names::ClusterId;
pub use origin::{Cause, Origin};
pub use replay::{Export, Replay, Stage};
pub use scratch::Host;
pub use store::{Directory, S3Bucket, Store};
pub use verify::{Verified, verify};
