//! The commands, each with its arguments and its help. `quorate module build` is in `module/build.rs`.

pub(crate) mod backup;
pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod compile;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod data;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod generate;
pub(crate) mod identity;
pub(crate) mod limits;
pub(crate) mod man_pages;
pub(crate) mod module;
pub(crate) mod new;
pub(crate) mod probe;
pub(crate) mod query;
pub(crate) mod repair;
pub(crate) mod serve;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod stream;
pub(crate) mod version;
pub(crate) mod work;
