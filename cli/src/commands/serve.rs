//! `quorate serve`: runs a node until it is told to stop or fails.

use clap::Args;
use quorate_engine::CompilerProcess;
use quorate_node::Node;
use quorate_node::config::{self, Config, LogFormat};
use sd_notify::NotifyState;

use crate::error::{ErrorKind, Exit, Result};
use crate::local_node::config::{ConfigSourceArgs, parse_log_filter, read_config};
use crate::local_node::errors::{node_error, start_error};
use crate::local_node::runtime::{compiler, driver, reusing_compiler, run_nodes};
use crate::options::GlobalArgs;
use crate::terminal::journal::LogStream;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Examples:
  quorate serve --config quorate.toml
  quorate serve --config quorate.toml --insecure";

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    source: ConfigSourceArgs,
    /// For the nodes of `quorate-cluster`: form a cluster without a command, and share compiled
    /// code through the user's cache directory
    #[arg(long = "reuse-code", hide = true)]
    is_in_test: bool,
}

pub(crate) fn run(args: &ServeArgs, options: &GlobalArgs) -> Result {
    let config = configure(args, options);
    // A restart cannot mend a wrong configuration. With this exit code, systemd does not try one.
    let mut config = config.map_err(|error| error.with_kind(ErrorKind::NeedsOperator))?;
    config.cluster.form |= args.is_in_test;
    if cfg!(not(target_os = "linux")) {
        tracing::warn!(
            "run nodes in production only on Linux; see \"Install Quorate\" in the manual"
        );
    }
    run_nodes(async {
        let mut signals = Signals::new()?;
        loop {
            let compiler = if args.is_in_test { reusing_compiler() } else { compiler() };
            match serve(config.clone(), compiler, &mut signals).await? {
                End::Stopped => return Ok(Exit::OK),
                End::Admitted => {} // The loop starts the node again.
            }
        }
    })
}

/// The reason why one run of the node has ended.
#[derive(PartialEq, Eq)]
enum End {
    Stopped,
    /// The cluster has given the node an id, and the node must start again to use it. This happens if the configuration
    /// names a *seat*, a numbered position in the cluster, instead of an id (docs/run/nodes.md).
    Admitted,
}

/// Starts the node, and shuts it down after a signal, a failure or its admission.
async fn serve(config: Config, compiler: CompilerProcess, signals: &mut Signals) -> Result<End> {
    let data_dir = config.node.data_dir.clone();
    let driver = driver()?;
    notify(&[NotifyState::Status("opening the data, replaying the log or joining the cluster")]);
    let started = tokio::select! {
        started = Node::start(config, driver, Some(compiler)) => started,
        // Replaying the log can take long. The next start replays the rest.
        () = signals.next_stop() => {
            tracing::info!("stopping before the node has started");
            return Ok(End::Stopped);
        }
    };
    let node = started.map_err(|error| {
        let explained = start_error(&error, Some(&data_dir));
        if error.needs_operator() {
            explained.with_kind(ErrorKind::NeedsOperator)
        } else {
            explained
        }
    })?;
    // Do not wait for a leader: systemctl must return, so that the next node can be started.
    notify(&[NotifyState::Ready, NotifyState::Status("started")]);
    let end = tokio::select! {
        () = signals.next_stop() => {
            tracing::info!("stopping");
            End::Stopped
        }
        // The shutdown below returns the fault.
        _ = node.failed() => End::Stopped,
        () = node.admitted() => End::Admitted,
    };
    if end == End::Stopped {
        notify(&[NotifyState::Stopping]);
    }
    let stopped = node.shutdown().await;
    stopped.map_err(|fault| node_error(&fault, Some(&data_dir)))?;
    Ok(end)
}

/// Tells systemd the state of the node, if systemd has started it.
fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Reads the configuration, and starts the log of this process.
fn configure(args: &ServeArgs, options: &GlobalArgs) -> Result<Config> {
    let config = read_config(&args.source)?.config;
    start_log(&config.log, options)?;
    for warning in config::ignored_variables(std::env::vars_os()) {
        tracing::warn!("{warning}");
    }
    Ok(config)
}

/// Writes the log to standard error.
fn start_log(log: &config::Log, options: &GlobalArgs) -> Result<()> {
    let filter = match options.verbose {
        0 => log.filter.as_str(),
        1 => "debug",
        _ => "trace",
    };
    let filter = parse_log_filter(filter)?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(options.is_colored())
        .with_writer(LogStream::detect());
    // Fails if this process has a subscriber already, which then stays.
    let _ = match log.format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
    Ok(())
}
