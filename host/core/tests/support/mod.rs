//! A machine that applies entries to a state in memory, and a module that runs scripts.

pub(crate) mod machine;
pub(crate) mod memory;
pub(crate) mod module;
pub(crate) mod operations;
pub(crate) mod script;
pub(crate) mod splitting;

pub(crate) use machine::Machine;
pub(crate) use module::Code;
pub(crate) use operations::*;
pub(crate) use script::{Action, script, steps};
