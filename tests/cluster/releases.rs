//! Tests that the current code is compatible with earlier releases. They wrote the golden data in
//! `tests/releases/`, which never changes.

mod data;
mod imports;
mod interfaces;
mod projects;
mod rolling;
mod rolling_application;
mod rolling_leaders;
mod seats;
