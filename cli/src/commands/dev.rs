//! `quorate dev`: runs a whole cluster in one process, for development.

mod background;
mod clients;
mod cluster;
mod history;
mod http_port;
mod input;
mod module_log;
mod rust_project;
mod seed;
mod sources;
mod typescript_project;
mod watch;
mod worker;

use std::collections::BTreeMap;
use std::fs;
use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_node::config::{BindAddress, Config, Endpoint, ModuleSource, Peers};
use quorate_raft::network::tls::node_name;
use tokio::time::Instant;

use self::cluster::Cluster;
use self::history::History;
use self::input::Input;
use self::rust_project::RustProject;
use self::seed::Seed;
use self::typescript_project::TypeScriptProject;
use self::watch::Watch;
use self::worker::{Worker, WorkerFiles};
use crate::client::admin_api::AdminClient;
use crate::client::identity;
use crate::error::{CliError, Result};
use crate::exit_code::Exit;
use crate::keys::cluster_folder::{ClusterFolder, FIRST_OPERATOR, OperatorRole};
use crate::local_node::runtime::{reusing_compiler, run_nodes};
use crate::module_crate::{CrateArgs, enclosing_project};
use crate::module_file::admission::engine;
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;
use crate::terminal::output::{log_to_stderr_with, print};
use crate::terminal::signals::Signals;
use crate::typescript;

pub(crate) const HELP: &str = "\
Prints the HTTP address, the client endpoints, and `ready` when the cluster accepts commands.
Without --module or --watch, it serves the built-in module kv. Without --data-dir, the data is
deleted when the command ends.
Keeps an archive of its recent past, so `quorate backup history` needs no --from.

While it runs, type `stop 1`, `stop leader` or `start 1` to stop or start a node. The HTTP address
answers as long as a majority of the nodes runs.

With --watch, run it in the directory of a module. Each saved file is then built and deployed over
the data, and the clients that Cargo.toml or package.json names are generated again
(docs/call/typed-clients.md). The worker that they name runs too (docs/build/jobs.md). If the data
does not fit the new code, the command offers to start empty; --yes accepts that in advance.

Examples:
  quorate dev
  quorate dev --watch
  quorate dev --watch --seed seed.jsonl
  quorate dev --nodes 1 --module ./mine.wasm
  quorate dev --client-port 7500 --data-dir ./data";

/// Folder in the data directory, with all keys of the cluster.
const KEYS: &str = "keys";
/// Distance from the first client port to the first port for HTTP.
const HTTP_PORT_OFFSET: u16 = 50;
/// The quick builds of `--watch` in Rust use two to three times the fuel of a build for production.
const WATCH_FUEL_FACTOR: u64 = 4;

#[derive(Debug, Args)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct DevArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) nodes: u16,
    /// Client port of the first node; the other ports follow it, and its HTTP port is 50 higher
    #[arg(long, value_name = "PORT", default_value_t = 7400)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65477))]
    pub(crate) client_port: u16,
    /// Directory that keeps the data; later runs need the same number of nodes and the same ports
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// First module: kv (the default), counter, work-queue or a file
    #[arg(long, value_name = "NAME|FILE")]
    pub(crate) module: Option<ModuleSource>,
    /// File with a command as JSON in each line, which are applied once to new data
    #[arg(long, value_name = "FILE")]
    pub(crate) seed: Option<PathBuf>,
    /// Encrypt all connections, and print where the identities are
    #[arg(long)]
    pub(crate) secure: bool,
    /// Build and deploy the module in this directory whenever a file is saved, and show its log
    #[arg(long)]
    pub(crate) watch: bool,
    /// Crate to watch, if the directory is a workspace
    #[arg(long, value_name = "NAME", requires = "watch")]
    pub(crate) package: Option<String>,
    /// With --watch: do not download a compiler or crates
    #[arg(long, requires = "watch")]
    pub(crate) offline: bool,
}

impl DevArgs {
    /// Returns the printed HTTP address for 1, and that of the node for other ids.
    fn http_address(&self, id: u16) -> SocketAddr {
        loopback(self.client_port + HTTP_PORT_OFFSET + (id - 1))
    }

    fn watched_module(&self) -> Option<CrateArgs> {
        let package = self.package.clone();
        self.watch.then(|| CrateArgs { dir: ".".into(), package, offline: self.offline })
    }
}

enum WatchedProject {
    Rust(RustProject),
    TypeScript(Box<TypeScriptProject>),
}

pub(crate) fn run(args: &DevArgs, options: &GlobalArgs) -> Result {
    // The loop prints the module's log itself, and not once for each node.
    log_to_stderr_with(options, if args.watch { "guest=off" } else { "" });
    if let Some(ModuleSource::File(module)) = &args.module {
        // Otherwise, each node would report the same error.
        let readable = fs::File::open(module);
        let name = module.display();
        readable.map_err(|error| CliError::input(format!("cannot read {name}: {error}")))?;
    }
    // Deleted when this function returns.
    let temporary;
    let data = match &args.data_dir {
        Some(directory) => directory.as_path(),
        None => {
            temporary =
                tempfile::Builder::new().prefix("quorate-dev-").tempdir().map_err(|error| {
                    CliError::host(format!("cannot create a temporary directory: {error}"))
                })?;
            temporary.path()
        }
    };
    if args.secure {
        std::fs::create_dir_all(data).map_err(|error| {
            CliError::host(format!("cannot create {}: {error}", data.display()))
        })?;
        make_keys(&data.join(KEYS), args.nodes)?;
    }
    run_nodes(run_cluster(args, data, options))
}

/// Makes the keys of the nodes and of an operator, unless an earlier run has made them.
fn make_keys(folder: &Path, nodes: u16) -> Result<()> {
    if folder.exists() {
        return Ok(());
    }
    let keys = ClusterFolder::create(folder)?;
    keys.add_operator(FIRST_OPERATOR, OperatorRole::Admin)?;
    (1..=nodes).try_for_each(|id| keys.add_node(u64::from(id), "127.0.0.1", None).map(drop))
}

async fn run_cluster(args: &DevArgs, data: &Path, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    let compiler = reusing_compiler().shared();
    let mut project = None;
    if let Some(module) = args.watched_module() {
        let engine = engine()?.with_compiler(compiler.clone());
        project = Some(if typescript::is_project(&module) {
            WatchedProject::TypeScript(Box::new(TypeScriptProject::new(engine)))
        } else {
            WatchedProject::Rust(RustProject::new(module, engine, options.is_colored())?)
        });
    }
    let mut cluster = Cluster::new(args, data, compiler);
    let served = Box::pin(serve(&mut cluster, project, &mut signals, args, data, options)).await;
    cluster.shut_down().await?;
    served.map(|()| Exit::OK)
}

/// Starts the nodes, and serves until a signal arrives or a node fails.
async fn serve(
    cluster: &mut Cluster<'_>,
    project: Option<WatchedProject>,
    signals: &mut Signals,
    args: &DevArgs,
    data: &Path,
    options: &GlobalArgs,
) -> Result<()> {
    let seed = &Seed::new(args, data)?;
    for id in 1..=args.nodes {
        cluster.start(id).await?;
    }
    let running = &cluster.running();
    http_port::listen(args.http_address(1), running.clone()).await?;
    print(&format!("http   http://{}", args.http_address(1)))?;
    for node in cluster.nodes() {
        print(&format!("client tcp://{}", node.client_address()))?;
    }
    let operator = args.secure.then(|| data.join(KEYS).join(FIRST_OPERATOR));
    if let Some(operator) = &operator {
        print(&format!("export QUORATE_IDENTITY={}", operator.display()))?;
    }
    // Scripts read the addresses from standard output, so remarks go to standard error.
    match &args.data_dir {
        Some(data) => eprintln!("data   kept in {}", data.display()),
        None => {
            eprintln!("data   temporary, deleted when this command ends; --data-dir DIR keeps it")
        }
    }
    let endpoints = cluster.nodes().map(|node| node.client_address().into()).collect();
    let options = &options.for_cluster(endpoints, operator);
    identity::load(options)?;
    let (history, input) = (History::open(data)?, &Input::open());
    let (files, mut worker) = (&WorkerFiles::default(), Worker::new(args, options));
    let work = async {
        match project {
            Some(WatchedProject::Rust(it)) => {
                Watch::run(it, running, input, seed, files, args, options).await
            }
            Some(WatchedProject::TypeScript(it)) => {
                Watch::run(*it, running, input, seed, files, args, options).await
            }
            None => {
                let node = running.first().await;
                history.begun().await;
                name_module(node.admin, args, options).await?;
                seed.apply(options).await?;
                input.announce_ready(options)?;
                pending().await
            }
        }
    };
    let result = tokio::select! {
        // Ctrl-C also ends the compiler, whose failure is then of no interest.
        biased;
        result = cluster.obey(input, signals, options) => result,
        result = work => result,
        Err(error) = Box::pin(history.keep(running, options)) => Err(error),
        Err(error) = Box::pin(worker.keep_running(files)) => Err(error),
    };
    // The worker closes its session, which would otherwise take jobs in the next run.
    worker.stop().await;
    result
}

/// Says which module is active. With kept data, this need not be the one of `--module`.
async fn name_module(admin: SocketAddr, args: &DevArgs, options: &GlobalArgs) -> Result<()> {
    let admin = admin.to_string();
    let overview = AdminClient::new(&admin, Instant::now() + options.timeout).modules().await;
    let overview = overview.map_err(|error| CliError::host(format!("{admin}: {error}")))?;
    let Some(active) = overview.history.last() else { return Ok(()) };
    eprintln!("module {}", one_line(&format!("{} {}", active.name, active.version)));
    if let (None, Some(project)) = (&args.module, enclosing_project(Path::new("."))) {
        eprintln!(
            "warning: this does not build the project in {}; `quorate dev --watch` there builds and serves it",
            project.display()
        );
    }
    Ok(())
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn node_directory(data: &Path, id: u16) -> PathBuf {
    data.join(format!("node-{id}"))
}

fn config(args: &DevArgs, id: u16, data: &Path) -> Config {
    let nodes = args.nodes;
    let port = |of: u16, id: u16| args.client_port + of * nodes + (id - 1);
    let peer = |id: u16| (u64::from(id), Endpoint::from(loopback(port(1, id))));

    let mut config = Config::default();
    config.node.id = Some(u64::from(id));
    config.node.data_dir = node_directory(data, id);
    config.listen.client = BindAddress(loopback(port(0, id)));
    config.listen.raft = BindAddress(loopback(port(1, id)));
    config.listen.admin = loopback(port(2, id));
    // The first HTTP port must not close with the first node.
    config.listen.http = Some(if id == 1 { loopback(0) } else { args.http_address(id) });
    // The development server of a web page can use any port.
    config.http.origins = ["localhost", "127.0.0.1"].map(|host| format!("http://{host}")).into();
    config.cluster.peers = Peers((1..=nodes).map(peer).collect::<BTreeMap<_, _>>());
    config.security.identity = args.secure.then(|| data.join(KEYS).join(node_name(u64::from(id))));
    config.gateway.accept_version_1 = true;
    config.users.accepts_test_users = true;
    config.http.visitors = true;
    // All nodes share the file descriptors of one process.
    config.http.visitor_streams_max = 256;
    if args.watched_module().is_some_and(|module| !typescript::is_project(&module)) {
        config.genesis.fuel_per_command *= WATCH_FUEL_FACTOR;
    }
    if let Some(module) = &args.module {
        config.genesis.module = module.clone();
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_do_not_overlap() {
        for (nodes, client_port) in [(1, 7400), (3, 7400), (9, 65477)] {
            let args = DevArgs { nodes, client_port, ..DevArgs::default() };
            let mut ports = vec![args.http_address(1)];
            for id in 1..=nodes {
                let config = config(&args, id, Path::new("data"));
                assert_eq!(config.listen.client.0.port(), client_port + id - 1);
                let peer = &config.cluster.peers.0[&u64::from(id)];
                assert_eq!(peer.0.port(), config.listen.raft.0.port());
                let listen = &config.listen;
                ports.extend([listen.client.0, listen.raft.0, listen.admin]);
                ports.extend(listen.http);
            }
            let all = ports.len();
            ports.sort_unstable();
            ports.dedup();
            assert_eq!(ports.len(), all);
        }
    }
}
