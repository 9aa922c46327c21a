//! Runs the commands that are asynchronous, most of which talk to a cluster.

use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::log_to_stderr;

/// Runs a command to its end, with the log on standard error.
pub(crate) fn online(command: impl Future<Output = Result>, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    block_on(command)
}

/// Runs a future in a new runtime on this thread. Unlike [`online`], this sets up no log.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    let result = runtime.block_on(future);
    // Do not wait for connections that are still closing.
    runtime.shutdown_background();
    result
}
