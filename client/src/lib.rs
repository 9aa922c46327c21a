//! Async client for Quorate.
//!
//! A [`Client`] has a durable session with a cluster. The cluster applies each command exactly
//! once, even if connections break or the leader changes. The client finds the leader, reconnects
//! and sends unanswered commands again. If a call fails, [`CallError`] tells whether the command
//! may have been applied. With [`Idempotent`], a later process can repeat the command safely too.
//!
//! The client in this example has a *capability*: a name and a value that describe it to the module.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::Client;
//!
//! let client = Client::builder(["tcp://10.0.0.1:7400", "tcp://10.0.0.2:7400"])
//!     .capability("worker", "v1.2")
//!     .connect()
//!     .await?;
//! let applied = client.call_bytes(br#"{"add":1}"#.to_vec()).await?;
//! println!("response at log index {}: {:?}", applied.commit_index, applied.response);
//! client.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Encryption
//!
//! A secure cluster accepts only clients with a key. `quorate access add` creates one, and [`CurveTransport`] uses it.
//! Without encryption, the client uses [`PlainTransport`]. [`ZmqTransport`] does the same with the crate `zeromq`.
//!
//! # Traces
//!
//! A command or query continues the trace of the current [`opentelemetry::Context`], if the nodes export spans.
//!
//! # Features
//!
//! - `typed`: calls with the Rust types of a module instead of bytes, workers for its typed jobs, consumers of its
//!   feeds, and a client of a service with partitions.
//! - `blocking`: a client for programs without an async runtime.
//!
//! # Simulation
//!
//! Each client runs in one task. A test can control everything that is not deterministic:
//! connections with a [`Transport`], random numbers with a [`Randomness`], and time with
//! [`tokio::time::pause`](https://docs.rs/tokio/latest/tokio/time/fn.pause.html).
#![deny(missing_docs)]

#[cfg(feature = "blocking")]
pub mod blocking;
mod builder;
mod client;
mod error;
mod events;
#[cfg(feature = "typed")]
mod follow;
mod handlers;
mod idempotent;
#[doc(hidden)]
pub mod keyed;
mod parent_span;
#[cfg(feature = "typed")]
mod partitions;
mod randomness;
mod requests;
mod session;
mod session_deadline;
#[doc(hidden)]
pub mod sessionless;
mod task;
mod transport;
#[cfg(feature = "typed")]
mod typed;
#[cfg(feature = "typed")]
mod worker;
#[cfg(feature = "typed")]
#[doc(hidden)]
pub mod worker_loop;

pub use builder::ClientBuilder;
pub use client::{AppliedCommand, Client, ConnectionState, QueryAnswer, Topology};
pub use error::{
    AttemptError, CallError, CallRejection, CloseError, ConnectError, KeyFileError,
    NotAppliedReason, SessionEndReason, StaleQueryError, TransportError,
};
pub use events::{ClientEvent, ClientEventKind, ClientEvents, MissedEvents};
#[cfg(all(feature = "typed", feature = "blocking"))]
pub use follow::BlockingFollower;
#[cfg(feature = "typed")]
#[doc(hidden)]
pub use follow::PageReader;
#[cfg(feature = "typed")]
pub use follow::{Follow, Follower};
pub use handlers::{RequestHandlers, UnhandledRequest};
pub use idempotent::Idempotent;
#[cfg(feature = "typed")]
pub use partitions::PartitionedClient;
#[cfg(feature = "typed")]
pub use quorate_guest::ModuleFunctions;
pub use quorate_protocol as protocol;
/// CURVE keys for [`CurveTransport::new`].
pub use quorate_zmtp::curve;
pub use quorate_zmtp::tcp::connect_tcp;
pub use randomness::{OsRandomness, Randomness, SeededRandomness};
pub use requests::{ServerRequest, ServerRequests};
pub use session_deadline::SessionDeadline;
#[doc(hidden)]
pub use transport::PlainNodeTransport;
pub use transport::{CurveTransport, NodeConnection, PlainTransport, Transport, ZmqTransport};
#[cfg(feature = "typed")]
pub use typed::{
    OutcomeOf, StaleQueries, TypedCallError, TypedRequest, TypedRequests, UnreadableRequest,
};
#[cfg(feature = "typed")]
pub use worker::Worker;
