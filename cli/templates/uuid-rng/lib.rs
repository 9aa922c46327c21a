//! Stands in for the crate through which `uuid` reaches `getrandom` in WebAssembly.
//!
//! Some releases of `uuid`, such as 1.30, have no matching release of that crate. Cargo could then not resolve the
//! feature `rng-getrandom`, without which `v4` and `v7` do not compile.

#![no_std]

#[doc(hidden)]
pub mod __private {
    pub use getrandom;
}
