//! Checks WebAssembly modules (*admission*), and runs them in wasmtime with limits on memory and instructions.
//!
//! [`Engine`] implements [`quorate_core::module::Modules`]. The result of a call depends only on the module, the input,
//! the data that the call sees, and its *fuel*, which is its budget of instructions. So all nodes get the same result,
//! if they have the same [`LEVEL`]: the version of the engine's settings, fuel costs and fixed limits.
//!
//! Calls are *isolated*: each starts from the module's initial memory, whatever ran before it. For that, and to count
//! fuel, the engine rewrites each module before wasmtime compiles it (`rewrite.rs`).
//!
//! A *trap* is a failure of the module, and is part of that result. If something fails on one node only, the call
//! returns a [`Fault`](quorate_core::state::Fault) instead.
//!
//! [`Engine::advance_epoch`] advances the clock for deadlines. The host must call it regularly, or queries never time
//! out.
//!
//! This crate is internal: its API may change in any release.

mod admission;
mod backtrace;
mod cache;
mod call_graph;
mod callers;
mod code_reuse;
mod compiled_module;
mod compiler;
mod config;
mod constants;
mod conversion;
mod cost;
mod deadline;
mod diagnostics;
mod engine;
mod fuel;
mod function_cache;
mod guest;
mod host_call;
mod idle_instances;
mod image;
mod imports;
mod instance;
mod isolation;
mod loaded_modules;
mod profile;
mod prune;
mod query_runner;
mod reached_limit;
mod recursion;
mod restorer;
mod rewrite;
mod sections;
mod shared_code;
mod stack;
mod variables;

pub use admission::{ModuleInspection, ModuleItem, inspect, memory_bytes_max};
pub use backtrace::readable_backtrace;
pub use cache::{CodeCache, CodeKey, EngineKey, FileCache};
pub use callers::Callers;
pub use code_reuse::compile_for_node;
pub use compiled_module::export_name;
pub use compiler::{CompilerProcess, compile, compile_within};
pub use config::{
    INSTANCES_MAX, LEVEL, MEMORY_BYTES_CEILING, TABLE_ELEMENTS_MAX, THREAD_STACK_BYTES,
};
pub use constants::{ConstantsError, prepare_constants};
pub use conversion::Conversion;
pub use diagnostics::{
    Diagnostic, DiagnosticOrigin, DiagnosticSink, FuelUsage, LOG_LINES_MAX, LogLevel,
    TracingDiagnostics, function_name, printable,
};
pub use engine::{Config, Engine, QueryError};
pub use isolation::{needs_isolation, require_isolation};
pub use profile::{Profile, ProfileFrame};
pub use prune::prune;
pub use query_runner::QueryRunner;
pub use sections::raw_section;
pub use shared_code::SharedCode;
