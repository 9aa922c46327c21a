//! `quorate dev`: runs whole clusters in one process, for development.
//!
//! By default there is one cluster. With directories or `--partitions`, *services* run instead. A service is one
//! module, with a cluster for each of its partitions. This file checks the flags and prepares the data directory. The
//! main parts that follow are:
//!
//! - `layout.rs` plans the name, the ports and the directory of each cluster.
//! - `serve.rs` starts the nodes (`local_cluster.rs`), and runs all other tasks until a signal arrives.
//! - `orders.rs` stops and starts nodes when the user types an order, such as `stop 1`.
//! - `split.rs` doubles the partitions of a service, after the order `split`.
//! - `watch.rs` builds and deploys a project whenever a file is saved.
//!
//! With `--test`, none of these run. `test_cluster.rs` then controls a process for each node.

mod args;
mod background;
mod build;
mod clients;
mod deploy;
mod event;
mod history;
mod input;
mod keys;
mod layout;
mod local_cluster;
mod module_log;
mod node_config;
mod orders;
mod plan;
mod ports;
mod project;
mod record;
mod refusal;
mod running;
mod rust_project;
mod seed;
mod serve;
mod services_file;
mod shared_ports;
mod sources;
mod split;
mod target;
mod test_cluster;
mod test_orders;
mod typescript_project;
mod watch;
mod watch_group;
mod worker;

use std::fs;

use quorate_node::config::ModuleSource;
use tempfile::TempDir;

pub(crate) use self::args::DevArgs;
use self::serve::DevRun;
use crate::error::{CliError, Result};
use crate::local_node::config::NO_REQUEST_WARNINGS;
use crate::local_node::runtime::run_nodes;
use crate::online::block_on;
use crate::options::GlobalArgs;
use crate::terminal::output::{hide_health_warnings, log_to_stderr_with};

pub(crate) const HELP: &str = "\
Prints the HTTP address, the client endpoints, and `ready` when the cluster accepts commands.
Without --module or --watch, it serves the built-in module kv. Without --data-dir, the data is
deleted when the command ends.
Keeps an archive of its recent past, so `quorate backup history` needs no --from.

While it runs, type `stop 1`, `stop leader` or `start 1` to stop or start a node. The HTTP address
and the first client endpoint answer as long as a majority of the nodes runs.

With --watch, run it in the directory of a module. Each saved file is then built and deployed over
the data, and the clients that Cargo.toml or package.json names are generated again. The worker that
they name runs too. If the leader objects to a build, the command asks whether to accept that, as
--accept does in advance. If the data does not fit, it offers to start empty, as --yes does.

With directories or --partitions, each directory is a service, and a relay carries their messages.
The command writes services.toml, so `quorate --service NAME` works here.
Type `split` or `split NAME` to double the partitions of a service, with its data.

With --test, each node is a process, and further orders kill a node or cut it off. Type `help` for
the list. --module may then be the directory of a project. With -o json, each line of output is an
event; see \"Test on a real cluster\" in the manual.

Examples:
  quorate dev
  quorate dev --watch
  quorate dev --watch --seed seed.jsonl
  quorate dev --watch orders billing
  quorate dev --watch --partitions 4
  quorate dev --nodes 1 --module ./mine.wasm
  quorate dev --test --module ./mine.wasm -o json
  quorate dev --client-port 7500 --data-dir ./data";

pub(crate) fn run(args: &DevArgs, options: &GlobalArgs) -> Result {
    let args = &mut DevArgs { output: options.output, ..args.clone() };
    // With `--watch`, `module_log.rs` prints each log line of the module once. `guest=off` keeps the nodes from
    // printing it again.
    let module_log = if args.watch { "guest=off" } else { "" };
    log_to_stderr_with(options, &format!("{NO_REQUEST_WARNINGS},{module_log}"));
    // Until `ready` is printed, the nodes form their cluster and compile the module, so they cannot be healthy yet.
    if options.verbose == 0 {
        hide_health_warnings();
    }
    if options.partition.is_some() {
        return Err(CliError::input("--partition chooses a running cluster")
            .hint("--partitions N starts several"));
    }
    let services_path =
        if args.runs_services() { Some(services_file::choose_path(options)?) } else { None };
    check_module_is_readable(args)?;
    if args.test {
        return block_on(test_cluster::run(args, options));
    }
    let _reserved_ports = ports::reserve_if_asked(args)?;

    // The temporary directory is deleted when this function returns.
    let temporary;
    let data = match &args.data_dir {
        Some(directory) => directory.as_path(),
        None => {
            temporary = temporary_directory()?;
            temporary.path()
        }
    };
    let services = layout::plan(args, data)?;
    if args.secure {
        keys::generate(data, args.nodes)?;
    }
    let dev_run = DevRun { args, options, data, services_path: services_path.as_deref() };
    run_nodes(dev_run.run(services))
}

/// Without this check, each node would report the same error.
fn check_module_is_readable(args: &DevArgs) -> Result<()> {
    let Some(ModuleSource::File(module)) = &args.module else { return Ok(()) };
    match fs::File::open(module) {
        Ok(_) => Ok(()),
        Err(error) => Err(CliError::input(format!("cannot read {}: {error}", module.display()))),
    }
}

fn temporary_directory() -> Result<TempDir> {
    let created = tempfile::Builder::new().prefix("quorate-dev-").tempdir();
    created.map_err(|error| CliError::host(format!("cannot create a temporary directory: {error}")))
}
