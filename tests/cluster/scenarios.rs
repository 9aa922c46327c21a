//! The eight scenarios of the quickstart of zio-raft, whose client protocol Quorate continues.
//!
//! They start and control their clusters as the author of a module does, with `quorate-cluster`.

mod commands;
mod connection_states;
mod event_stream;
mod leader_change;
mod network_failure;
mod server_requests;
mod session_management;
mod session_timeout;
