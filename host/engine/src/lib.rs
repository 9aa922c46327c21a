//! Checks WebAssembly modules (*admission*), and runs them in wasmtime with limits on memory and instructions.
//!
//! [`Engine`] implements [`quorate_core::module::Modules`]. The result of a call depends only on
//! the module, the input, the context and the fuel. It is the same on all nodes with the same
//! engine level ([`LEVEL`]). If something fails on one node only, the call returns a
//! [`Fault`](quorate_core::state::Fault), never a trap.
//!
//! The host must call [`Engine::advance_epoch`] regularly, or queries never time out.
//!
//! This crate is internal: its API may change in any release.

mod admission;
mod cache;
mod code_reuse;
mod compiled_module;
mod compiler;
mod config;
mod conversion;
mod cost;
mod diagnostics;
mod engine;
mod guest;
mod imports;
mod instance;
mod loaded_modules;
mod query_runner;
mod recursion;
mod stack;

pub use admission::{ModuleInspection, ModuleItem, inspect};
pub use cache::{CodeCache, CodeKey, EngineKey, FileCache};
pub use code_reuse::{compile_for_node, compile_reusing};
pub use compiled_module::export_name;
pub use compiler::{CompilerProcess, compile};
pub use config::{
    INSTANCES_MAX, LEVEL, MEMORY_BYTES_CEILING, TABLE_ELEMENTS_MAX, THREAD_STACK_BYTES,
};
pub use conversion::Conversion;
pub use diagnostics::{
    Diagnostic, DiagnosticOrigin, DiagnosticSink, FuelUsage, LOG_LINES_MAX, LogLevel,
    TracingDiagnostics,
};
pub use engine::{Config, Engine, QueryError};
pub use query_runner::QueryRunner;
