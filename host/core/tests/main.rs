//! Tests that apply log entries and check the results. They share one binary to link faster.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod budgets;
mod chains;
mod decoding;
mod exactly_once;
mod golden;
mod keyed_commands;
mod migration;
mod model;
mod modules;
mod outbox;
mod overlay;
mod pauses;
mod poison;
mod preparation;
mod properties;
mod queries;
mod read_set;
mod releases;
mod repeats;
mod sequences;
mod sessions;
mod splits;
mod steps;
mod stored_modules;
mod support;
mod timers;
mod validation;
mod verification;
