//! Runs the commands that are asynchronous, most of which talk to a cluster.

use quorate_operator::report_waits;

use crate::error::{CliError, Result};
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::log_to_stderr;
use crate::terminal::progress::print_above_bar;

/// Runs a command to its end, with the log on standard error. If the command waits, a line there says for what.
pub(crate) fn online(command: impl Future<Output = Result>, options: &GlobalArgs) -> Result {
    let show = |line: &str| {
        // With JSON, scripts parse the error on standard error.
        if options.output == Format::Text {
            print_above_bar(line);
        }
    };
    online_as_server(report_waits(Box::pin(command), show), options)
}

/// Like [`online`], but reports no waits. A server has many at once, and reports its problems itself.
pub(crate) fn online_as_server(
    command: impl Future<Output = Result>,
    options: &GlobalArgs,
) -> Result {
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
