//! Operates running clusters, for the command line and the console.
//!
//! A [`Cluster`] has the endpoints, the identity (keys and certificate), the tunnel (`--via`) and the time limit.
//! Everything else starts from that value:
//!
//! ```ignore
//! let limits = cluster.ask_any(async |node| node.limits().await).await?;
//! let seat = cluster.ask_leader(UnconfirmedPolicy::Retry, async |node| node.open_seat(4).await).await?;
//! ```
//!
//! This crate chooses the node, retries, and recognises nodes of older releases (`compat.rs`). It parses no
//! flags and prints nothing. Long tasks report to a [`Progress`], and [`report_waits`] tells what a command
//! is waiting for.

pub mod access;
mod admin_api;
mod any_node;
mod call;
mod call_errors;
mod cluster;
mod compat;
mod converter;
pub mod corrections;
mod credentials;
mod current;
pub mod deployment;
mod description;
mod discovery;
mod error;
pub mod escape;
mod exit_code;
pub mod formation;
mod growth;
pub mod hashes;
pub mod health;
mod http;
mod idempotency_key;
mod identity;
pub mod import;
mod keyed;
mod leader;
mod members;
pub mod module_log;
pub mod pairs;
mod partitions;
mod place;
mod progress;
pub mod relay;
mod replacement;
mod retry;
mod session;
mod session_list;
mod sizes;
mod slug;
pub mod snapshot;
pub mod split;
pub mod survey;
mod tunnel;
mod waiting;

pub use admin_api::{AdminClient, LogFilter};
pub use call::{CallKind, CallOptions, Reply, UserPayload};
pub use call_errors::call_error;
pub use cluster::Cluster;
pub use compat::is_too_old;
pub use converter::PayloadConverter;
pub use credentials::SessionCredentials;
pub use discovery::Discovery;
pub use error::{CliError, ErrorKind, Result};
pub use exit_code::Exit;
pub use growth::{GrowingService, PartitionCount, check_count_is_listed, doubles_to};
pub use http::{RequestError, get_plain};
pub use idempotency_key::IdempotencyKey;
pub use identity::{Identities, Identity, read_tls};
pub use leader::UnconfirmedPolicy;
pub use partitions::Partitions;
pub use place::check_is_whole_service;
pub use progress::Progress;
pub use quorate_schema::SuspectTime;
pub use session::Session;
pub use sizes::CountedCollections;
pub use slug::{Slug, page_of, page_of_rule};
pub use waiting::report_waits;
