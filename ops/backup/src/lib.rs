//! Continuous backup. A [`Copier`] writes a cluster's snapshots and log to a [`Store`]. A [`Reader`] finds a past
//! state there, and a [`Replay`] rebuilds it. [`mod@history`], [`mod@compare`] and [`mod@bisect`] observe a replay.
//! A [`Replica`] is a replay that follows a running cluster instead of an archive.
//!
//! The crate uses these words:
//!
//! - An *archive* is the set of objects (files) in one store.
//! - A *timeline* is one history of the data. A new one begins when a cluster is restored, or when its disks are
//!   rolled back. Each timeline has its own directory.
//! - The *owner* of a timeline is the name and the public key of its cluster, which a restore does not change.
//! - A *segment* is an object with consecutive log entries. A snapshot is stored as several *parts*.
//! - A *span* is a snapshot and the entries that follow it without a gap. Every state in a span can be restored.
//! - The *tip* is a digest of a timeline's last entries. The cluster must confirm that it has the same entries before
//!   anything is appended.
//! - The *record* is one object that says what the archive should contain. It has a *promise* for each timeline: the
//!   entries that must be restorable, and the *retention*, the time for which old states are kept. The names of the
//!   objects say what the archive does contain, and the difference is a *loss*.
//!
//! An archive has these objects, none of which exceeds 18 MiB. Only `record` and `accepted` ever change.
//!
//! | object | content | specified in |
//! |---|---|---|
//! | `record` | the owner, retention, public keys and promised entries of each timeline | `record.rs` |
//! | `accepted` | the losses that an operator has accepted | `record.rs` |
//! | `TIMELINE/log/...` | segments, which may overlap | `names.rs`, `object.rs` |
//! | `TIMELINE/snapshots/...` | the parts of snapshots | `names.rs`, `object.rs` |
//! | `incoming/...` | in a directory: files that are being written | |
//!
//! This crate is internal: its API may change in any release.
//!
//! # Invariants
//!
//! - An archive has only committed entries, and no node waits for it.
//! - Entries are appended to a timeline only with the cluster's confirmation of its last entry.
//! - Unless an operator names the cluster, only the cluster that an archive records (docs/errors/recovery-refused.md)
//!   continues it.
//! - A restore that keeps the list of clients also keeps the later revocations in the archive, or warns
//!   (`ops/backup/src/access.rs`).
//! - A segment is deleted only by the retention, or after a larger one with its entries was read back.
//! - A snapshot counts only after all its parts are durable. It is deleted before its parts and its log.
//! - A state is called checked only if the replay has reproduced a hash that a node reported for this or a later entry.

mod access;
mod archive;
pub mod bisect;
mod catalog;
pub mod cluster;
pub mod compare;
mod contents;
mod copier;
mod encryption;
mod error;
mod freshness;
pub mod history;
pub mod invariants;
mod key_writes;
mod log_reader;
mod names;
mod object;
mod origin;
mod owner;
mod past;
mod reader;
pub mod recent_changes;
mod record;
mod replay;
mod replica;
mod scratch;
mod source;
mod store;
pub mod time;
mod tip;
mod verify;

pub use access::LaterAccess;
pub use archive::Archive;
pub use catalog::{Catalog, Span};
pub use contents::Loss;
pub use copier::{AcceptedCluster, Copier, CopyStatus, Delay, NewestEntry, Policy};
pub use encryption::{Keys, Recipient};
pub use error::{Error, Result, StoreAction};
pub use freshness::Freshness;
pub use key_writes::key_writes;
pub use names::{ClusterId, TimelineId};
pub use origin::{Cause, Origin};
pub use owner::Owner;
pub use past::{NodeLog, Past};
pub use reader::{Point, Reader};
pub use replay::{Export, Replay, Stage, Step};
pub use replica::{Advance, Bookmark, Replica, ReplicaSite};
pub use scratch::{Host, InstalledSnapshot};
pub use source::{Contact, Source, SourceSnapshot};
pub use store::{Directory, S3Bucket, Store};
pub use verify::{Scope, Verified, verify};
