//! Connections to a running cluster: the admin API, and sessions.

pub(crate) mod admin_api;
pub(crate) mod any_node;
pub(crate) mod call;
pub(crate) mod credentials;
pub(crate) mod deployment;
pub(crate) mod deployment_progress;
pub(crate) mod http;
pub(crate) mod identity;
pub(crate) mod keyed;
pub(crate) mod leader;
pub(crate) mod partitions;
pub(crate) mod place;
pub(crate) mod session;
pub(crate) mod survey;
pub(crate) mod topology;
pub(crate) mod via;

use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::log_to_stderr;

/// Runs a command that talks to one cluster.
pub(crate) fn online(command: impl Future<Output = Result>, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    block_on(command, options)
}

/// Runs a command that can talk to several partitions of the chosen service. Each may have another
/// identity, so the command needs [`identity::scope`].
pub(crate) fn online_with_partitions(
    command: impl Future<Output = Result>,
    options: &GlobalArgs,
) -> Result {
    log_to_stderr(options);
    options.chosen_service()?;
    identity::load(options)?;
    via::load(options)?;
    run_to_end(command)
}

/// Runs a command that reads the file of services itself, and uses [`identity::scope`] for each cluster.
pub(crate) fn online_with_all(
    command: impl Future<Output = Result>,
    options: &GlobalArgs,
) -> Result {
    log_to_stderr(options);
    via::refuse_for_services(options)?;
    run_to_end(command)
}

/// Runs a future that talks to one cluster, with the identity of the user.
pub(crate) fn block_on<T>(
    future: impl Future<Output = Result<T>>,
    options: &GlobalArgs,
) -> Result<T> {
    options.check_one_cluster()?;
    identity::load(options)?;
    via::load(options)?;
    run_to_end(future)
}

fn run_to_end<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    let result = runtime.block_on(future);
    // Do not wait for connections that are still closing.
    runtime.shutdown_background();
    result
}
