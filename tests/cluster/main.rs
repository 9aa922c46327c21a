//! Clusters of real processes. Also tests of the documents and the fuzz corpora.
//!
//! `alerts` needs failpoints, which exist only in debug builds, and `dashboard` uses its helpers.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod aarch64;
mod access;
#[cfg(debug_assertions)]
mod alerts;
mod clients;
mod command_line;
mod console;
mod corpora;
#[cfg(debug_assertions)]
mod dashboard;
mod documents;
mod faults;
mod function_metrics;
mod graceful_stop;
mod health;
mod http;
mod incidents;
mod interop;
mod job_metrics;
mod languages;
mod large_answers;
mod live;
mod lossy_proxy;
mod many_clients;
mod members;
mod mirror;
mod module_tests;
mod network;
mod production;
mod recovery;
mod releases;
mod retries;
mod scenarios;
mod security;
mod terminal;
mod traces;
mod typescript;
mod upgrades;
mod users;
mod via;
mod work_queue;
