//! The layout of the data that a module's library stores, and of the calls that it handles itself.
//!
//! Partitions, messages, tables and jobs are code in the library, and ordinary keys and values to a node. Yet nodes,
//! clients and the CLI must read some of them, for example to split a service, or to show a job to an operator. All
//! Rust code takes these formats from this crate, which has no I/O. The library for TypeScript stores the same bytes.
//!
//! Released modules have written all of this, so nothing here may change.
//!
//! This crate is internal, except for the items that `quorate-guest` exports.

pub mod calls;
pub mod codes;
pub mod feeds;
pub mod jobs;
pub mod key;
pub mod messages;
pub mod names;
pub mod pairs;
pub mod place;
pub mod tables;
