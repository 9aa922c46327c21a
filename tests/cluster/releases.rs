//! Holds the current code against released commits. Those commits wrote the golden data in `releases/` and
//! `tests/releases/`, which never changes.

mod data;
mod interfaces;
mod projects;
mod rolling;
mod rolling_application;
mod rolling_leaders;
