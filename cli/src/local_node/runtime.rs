//! The threads, randomness and compiler process with which nodes run.

use std::path::PathBuf;
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_engine::CompilerProcess;
use quorate_runtime::drive::Driver;

use crate::error::{CliError, Result};

/// The time to wait for blocking tasks once the nodes have stopped. Without a limit, a snapshot that is being written
/// could delay the exit by minutes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the future `nodes` to completion. The threads of the runtime have stacks that are large enough for a module.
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

/// Returns the source of time, tasks and random numbers for a real node, as opposed to a simulated one.
pub(crate) fn driver() -> Result<Driver> {
    Driver::node().map_err(|error| CliError::host(format!("cannot get random bytes: {error}")))
}

/// Returns the command that a node uses to compile modules: this program.
pub(crate) fn compiler() -> CompilerProcess {
    CompilerProcess::new(own_program(), &["compile"])
}

/// Like [`compiler`], for development. This compiler shares machine code with the user's other processes.
pub(crate) fn reusing_compiler() -> CompilerProcess {
    CompilerProcess::new(own_program(), &["compile", "--reuse"])
}

fn own_program() -> PathBuf {
    // This path works even if a different version has replaced the program on disk.
    let own = PathBuf::from("/proc/self/exe");
    if own.exists() { own } else { std::env::current_exe().unwrap_or_else(|_| "quorate".into()) }
}
