//! Tests that run `quorate`. They share one executable, because each further executable would have to be linked.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod backup;
mod calls;
mod console;
mod dev;
mod dev_test;
mod doctor;
mod generate;
mod http;
mod identity;
mod install;
mod journal;
mod library;
mod lines;
mod messages;
mod modules;
mod partitions;
mod readme;
mod s3;
mod saved_calls;
mod services;
mod templates;
