//! The eight scenarios of the quickstart of zio-raft, whose client protocol Quorate continues.

mod commands;
mod connection_states;
mod event_stream;
mod leader_change;
mod network_failure;
mod server_requests;
mod session_management;
mod session_timeout;
