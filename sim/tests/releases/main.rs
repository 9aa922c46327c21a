//! Programs, modules and data of the releases. Add files here, but never change one to make it pass.
//!
//! The functions in `api_*.rs` name the public items with their types. They only have to compile.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod api_386b63d;
mod api_common;
mod api_ed451dc;
mod modules;
mod upgrades;
