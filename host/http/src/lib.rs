//! The HTTP API: programs in any language call the module with JSON. docs/call/http.md describes it.
//!
//! Every node serves the API. It runs queries itself, and sends commands to the leader over the client protocol. So it
//! does not matter which node a program uses.
//!
//! A request passes from [`quorate_network::server`] through `handler.rs` (checks) and `routes.rs` (paths). Commands and
//! queries then become a `Call` (`calls.rs`). `queries.rs` runs a query, and `attempts.rs` sends a command to the leader
//! over `link.rs`.
//!
//! [`cors`] also serves the admin API.
//!
//! This crate is internal: its API may change in any release.
//!
//! # Batches and connections
//!
//! Generated clients batch calls into one request (`host/http/src/batch.rs`), and number their commands
//! (`host/core/src/apply/sequences.rs`). One link opens all connections to the leader (`host/http/src/link.rs`): in
//! memory on the leader, and otherwise over a socket. For each HTTP stream, the node holds a session. Up to 63 of them
//! share a socket, as channels. The gateway treats all three kinds alike.

mod api;
mod attempts;
mod backoff;
mod batch;
mod body;
mod calls;
mod cluster;
mod compat;
pub mod cors;
mod credentials;
mod handler;
mod idempotency_key;
mod limits;
mod link;
mod listener;
mod live;
mod outcomes;
mod payloads;
mod place;
mod problem;
mod queries;
mod room;
mod routes;
mod schema;
mod sender;
mod sequences;
mod session_header;
mod single_call;
mod sse;
mod streams;
mod trace;
pub mod users;
mod visitors;

pub use api::{Api, ApiOptions, CLIENTS_UNKNOWN, Clients, KEY_REVOKED};
pub use cluster::{Cluster, ClusterKey};
pub use limits::ApiLimits;
pub use listener::{SimulatedApi, serve};
pub use schema::SchemaCache;
