//! The threads, randomness and compiler process with which nodes run.

use std::path::PathBuf;
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_engine::CompilerProcess;
use quorate_runtime::drive::Driver;

use crate::error::{CliError, Result};

/// Time for blocking tasks to end after the nodes. A snapshot that is being written could take
/// minutes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `nodes` to its end, in a runtime whose threads can also run queries.
pub(crate) fn run_nodes<T>(nodes: impl Future<Output = Result<T>>) -> Result<T> {
    // Half of the CPUs are enough, because the log and the module have threads of their own. With
    // more threads, a single command costs more CPU time.
    let threads = available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_stack_size(quorate_node::THREAD_STACK_BYTES)
        .enable_all()
        .build()
        .map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    let result = runtime.block_on(nodes);
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

pub(crate) fn driver() -> Result<Driver> {
    Driver::node().map_err(|error| CliError::host(format!("cannot get random bytes: {error}")))
}

/// Returns the command that a node uses to compile modules: this program.
pub(crate) fn compiler() -> CompilerProcess {
    CompilerProcess::new(own_program(), &["compile"])
}

/// Returns the compiler for development, which compiles QuickJS only once for all modules.
pub(crate) fn reusing_compiler() -> CompilerProcess {
    CompilerProcess::new(own_program(), &["compile", "--reuse"]).patching()
}

fn own_program() -> PathBuf {
    // This path works even if another version has replaced the program on disk.
    let own = PathBuf::from("/proc/self/exe");
    if own.exists() { own } else { std::env::current_exe().unwrap_or_else(|_| "quorate".into()) }
}
