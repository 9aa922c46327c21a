//! Continuous backup. A [`Copier`] writes a cluster's snapshots and log to a [`Store`]. A [`Reader`] finds a state
//! in one of its timelines, and a [`Replay`] rebuilds it. [`mod@history`] and [`mod@compare`] watch a replay.
//!
//! The names of the objects say what an archive has, and its record says what it should have. docs/internals/formats.md has
//! the format.
//!
//! This crate is internal: its API may change in any release.

mod archive;
mod catalog;
pub mod compare;
mod contents;
mod copier;
mod error;
pub mod history;
mod log_reader;
mod names;
mod object;
mod origin;
mod reader;
mod record;
mod replay;
mod scratch;
mod store;
pub mod time;
mod tip;
mod verify;

pub use archive::Archive;
pub use catalog::{Catalog, Span};
pub use contents::Loss;
pub use copier::{Contact, Copier, CopyStatus, NewestEntry, Policy, Source, SourceSnapshot};
pub use error::{Error, Result};
pub use names::{ClusterId, TimelineId};
pub use object::{Keys, Recipient};
pub use origin::{Cause, Origin};
pub use reader::{Point, Reader};
pub use replay::{Export, Replay, Stage};
pub use scratch::Host;
pub use store::{Directory, S3Bucket, Store};
pub use verify::{Scope, Verified, verify};
