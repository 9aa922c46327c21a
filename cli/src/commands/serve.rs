//! `quorate serve`: runs a node until it is told to stop or fails.

use std::io;
use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_core::state::Fault;
use quorate_gateway::genesis::UNREADABLE;
use quorate_node::config::{self, Config, LogFormat};
use quorate_node::error_chain::ErrorChain;
use quorate_node::node::{Node, StartError, raft_group};
use quorate_runtime::drive::Driver;
use sd_notify::NotifyState;
use tracing_subscriber::EnvFilter;

use crate::args::{GlobalArgs, ServeArgs};
use crate::commands::compile::compiler;
use crate::commands::config::read;
use crate::error::{CliError, Slug};
use crate::module_file::admission;
use crate::terminal::output::Exit;
use crate::terminal::signals::Signals;

/// Time for blocking tasks to end after the nodes. A snapshot that is being written could take
/// minutes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Advice if the engine for modules cannot start.
pub(crate) const ENGINE_HINT: &str = "check that the address space has no limit (ulimit -v), that\n\
     executable memory is allowed (MemoryDenyWriteExecute= of systemd, execmem of SELinux),\n\
     and that the processor is x86-64 or AArch64";

pub(crate) fn run(args: &ServeArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let config = configure(args, options);
    let config = config.map_err(|error| error.with_exit(Exit::NEEDS_OPERATOR))?;
    run_nodes(async {
        let mut signals = Signals::new()?;
        let data_dir = config.node.data_dir.clone();
        let driver = driver()?;
        notify(&[NotifyState::Status(
            "opening the data, replaying the log or joining the cluster",
        )]);
        let started = tokio::select! {
            started = Node::start(config, driver, Some(compiler())) => started,
            // Replaying the log can take long. The next start replays the rest.
            () = signals.next_stop() => {
                tracing::info!("stopping before the node has started");
                return Ok(Exit::OK);
            }
        };
        let node = started.map_err(|error| {
            let exit = error.needs_operator().then_some(Exit::NEEDS_OPERATOR);
            let error = start_error(&error, Some(&data_dir));
            match exit {
                Some(exit) => error.with_exit(exit),
                None => error,
            }
        })?;
        // Not only when there is a leader: systemctl must return, so that the next node can be started.
        notify(&[NotifyState::Ready, NotifyState::Status("started")]);
        tokio::select! {
            () = signals.next_stop() => tracing::info!("stopping"),
            _ = node.failed() => {}
        }
        notify(&[NotifyState::Stopping]);
        let stopped = node.shutdown().await;
        stopped.map_err(|fault| node_error(&fault, Some(&data_dir)))?;
        Ok(Exit::OK)
    })
}

/// Tells systemd the state of the node, if systemd has started it.
fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Reads the configuration, and starts the log of this process.
fn configure(args: &ServeArgs, options: &GlobalArgs) -> Result<Config, Box<CliError>> {
    let config = read(&args.source, args.join.as_ref())?.config;
    start_log(&config.log, options)?;
    Ok(config)
}

/// Writes the log to standard error.
fn start_log(log: &config::Log, options: &GlobalArgs) -> Result<(), Box<CliError>> {
    let filter = match options.verbose {
        0 => log.filter.as_str(),
        1 => "debug",
        _ => "trace",
    };
    let filter = parse_log_filter(filter)?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(options.is_colored())
        .with_writer(io::stderr);
    // Fails if this process has a subscriber already, which then stays.
    let _ = match log.format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
    Ok(())
}

pub(crate) fn parse_log_filter(filter: &str) -> Result<EnvFilter, Box<CliError>> {
    // These parts of openraft log errors at each ordinary stop. The node logs their real errors itself.
    let quiet = "openraft::raft=off,openraft::core=off,openraft::storage::callback=off,";
    let quiet = if filter.split(',').any(|part| part == "openraft=error") { quiet } else { "" };
    EnvFilter::try_new(format!("{quiet}{}", crate::compat::log_filter(filter)))
        .map_err(|error| CliError::input(format!("log.filter is {filter:?}: {error}")))
}

/// Runs `nodes` to its end, in a runtime whose threads can also run queries.
pub(crate) fn run_nodes<T>(
    nodes: impl Future<Output = Result<T, Box<CliError>>>,
) -> Result<T, Box<CliError>> {
    // Half of the processors are enough, because the log and the module have threads of their own. With
    // more threads, a single command costs more processor time.
    let threads = available_parallelism().map_or(1, |processors| processors.get().div_ceil(2));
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

pub(crate) fn driver() -> Result<Driver, Box<CliError>> {
    Driver::node().map_err(|error| CliError::host(format!("cannot get random bytes: {error}")))
}

/// Converts the error of a node that did not start. See [`node_error`] for `data_dir`.
pub(crate) fn start_error(error: &StartError, data_dir: Option<&Path>) -> Box<CliError> {
    match error {
        StartError::Bind { .. } => {
            CliError::new(Exit::REFUSED, Slug::CannotListen, error.to_string()).hint(
                "another process uses the port (`ss -ltnp` shows it), or the address does not\n\
                 belong to this computer",
            )
        }
        StartError::Identity(error) => CliError::input(error.to_string()).hint(error.hint),
        StartError::Store(raft_group::Error::Genesis(unusable)) if unusable.code == UNREADABLE => {
            CliError::input(error.to_string()).hint("correct `module` in the table [genesis]")
        }
        StartError::Store(raft_group::Error::Genesis(unusable)) => {
            CliError::new(Exit::MODULE_REJECTED, Slug::ModuleRejected, error.to_string())
                .hint(admission::hint(unusable.code))
        }
        StartError::Store(raft_group::Error::Replay(fault)) if fault.poison.is_some() => {
            node_error(fault, data_dir)
        }
        StartError::Engine(_) => stopped(error.to_string()).hint(ENGINE_HINT),
        StartError::Store(
            files @ (raft_group::Error::Log(_)
            | raft_group::Error::State(_)
            | raft_group::Error::NoLog
            | raft_group::Error::StateAhead { .. }),
        ) if files.needs_operator() => stopped(ErrorChain(error).to_string()).hint(
            "delete no single file. If this is not the right data directory or release, put the right one\n\
             back. Otherwise move all files away, and replace the node (docs/recovery.md)",
        ),
        other => stopped(ErrorChain(other).to_string()),
    }
}

/// Converts the fault of a node that has failed. If the node panicked at an operation, logs the
/// command that skips the operation in `data_dir`. `None` stands for a temporary directory.
pub(crate) fn node_error(fault: &Fault, data_dir: Option<&Path>) -> Box<CliError> {
    let Some(poison) = &fault.poison else {
        let error = stopped(&fault.message);
        return if fault.needs_operator { error.with_exit(Exit::NEEDS_OPERATOR) } else { error };
    };
    let error = CliError::new(Exit::NEEDS_OPERATOR, Slug::ApplyPanicked, &fault.message);
    let Some(data_dir) = data_dir else {
        return error;
    };
    let (directory, index, position) = (data_dir.display(), poison.index, poison.position);
    let command = format!("quorate repair skip --data-dir {directory} {index} {position}");
    tracing::error!(command, "this node panics at an operation, and would panic there again");
    error.hint(format!(
        "if other nodes went on, do not skip: start this node again with their release. If all nodes\n\
         stopped there, install a release without this bug, or skip the operation on each of them:\n\
         {command}"
    ))
}

fn stopped(text: impl Into<String>) -> Box<CliError> {
    CliError::new(Exit::REFUSED, Slug::NodeStopped, text)
}
