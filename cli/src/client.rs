//! Connections to a running cluster: the admin API, and sessions.

#[path = "../operator/src/admin_api.rs"]
pub(crate) mod admin_api;
#[path = "../operator/src/any_node.rs"]
pub(crate) mod any_node;
pub(crate) mod call;
#[path = "../operator/src/credentials.rs"]
pub(crate) mod credentials;
#[path = "../operator/src/deployment.rs"]
pub(crate) mod deployment;
#[path = "../operator/src/deployment/watch.rs"]
pub(crate) mod deployment_progress;
#[path = "../operator/src/http.rs"]
pub(crate) mod http;
#[path = "../operator/src/identity.rs"]
pub(crate) mod identity;
#[path = "../operator/src/keyed.rs"]
pub(crate) mod keyed;
#[path = "../operator/src/leader.rs"]
pub(crate) mod leader;
#[path = "../operator/src/partitions.rs"]
pub(crate) mod partitions;
#[path = "../operator/src/place.rs"]
pub(crate) mod place;
#[path = "../operator/src/session.rs"]
pub(crate) mod session;
#[path = "../operator/src/survey.rs"]
pub(crate) mod survey;
#[path = "../operator/src/discovery.rs"]
pub(crate) mod topology;
#[path = "../operator/src/tunnel.rs"]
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
