//! Holds the current code against released commits. The golden data in `releases/` was written by those
//! commits, and never changes.

mod data;
mod interfaces;
mod rolling;
