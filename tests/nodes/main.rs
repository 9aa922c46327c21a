//! Tests with nodes in memory. They are one program, because linking wasmtime takes long.
#![allow(clippy::unwrap_used, reason = "tests")]

mod memory;

mod backpressure;
mod backups;
mod bad_modules;
mod callers;
mod checks;
mod clusters;
mod consistency_checks;
mod deploys;
mod dry_runs;
mod elections;
mod failures;
mod forks;
mod forming;
mod forwarded_calls;
mod genesis;
mod health;
mod keyed_commands;
mod levels;
mod limits;
mod live;
mod logs;
mod lost_data;
mod lost_entries;
mod members;
mod migrations;
mod modules;
mod queries;
mod queue_limits;
mod releases;
mod requests;
mod restored;
mod revocations;
mod scrubs;
mod seats;
mod session_admin;
mod sessions;
mod simulation;
mod simulator;
mod splits;
mod stalls;
mod users;
mod verification;
mod version_1;
