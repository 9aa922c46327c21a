//! The HTTP API: programs in any language call the module with JSON. docs/call/http.md describes it.
//!
//! Every node serves the API as a client of the cluster: it sends commands and queries to the leader over
//! the client protocol. So it does not matter which node a program uses.
//!
//! [`server`] and [`cors`] also serve the admin API, and backups and the CLI use [`outbound`].
//!
//! This crate is internal: its API may change in any release.

mod api;
mod attempts;
mod batch;
mod calls;
mod cluster;
pub mod cors;
mod limits;
mod link;
mod live;
pub mod outbound;
mod payloads;
mod place;
mod problem;
mod routes;
mod schema;
mod sender;
mod sequences;
pub mod server;
mod streams;
pub mod users;
mod visitors;

pub use api::{Api, ApiOptions, CLIENTS_UNKNOWN, Clients, SimulatedApi, serve};
pub use cluster::{Cluster, ClusterKey};
pub use limits::ApiLimits;
