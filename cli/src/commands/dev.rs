//! `quorate dev`: runs a whole cluster in one process, for development.

mod background;
mod clients;
mod cluster;
mod history;
mod http_port;
mod input;
mod layout;
mod messages;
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
use clap::builder::ArgPredicate;
use futures::future::{join_all, try_join_all};
use quorate_node::config::{BindAddress, Config, Endpoint, ModuleSource, Peers};
use quorate_raft::network::tls::node_name;
use tokio::time::Instant;

use self::cluster::Cluster;
use self::history::History;
use self::input::Input;
use self::layout::ClusterPlan;
use self::rust_project::RustProject;
use self::seed::Seed;
use self::typescript_project::TypeScriptProject;
use self::watch::{Target, Watch, Workshop};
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
use crate::services::Services;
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

With directories or --partitions, each directory is a service, and a relay carries their messages.
The command writes services.toml, so `quorate --service NAME` works here (docs/build/testing.md).

Examples:
  quorate dev
  quorate dev --watch
  quorate dev --watch --seed seed.jsonl
  quorate dev --watch orders billing
  quorate dev --watch --partitions 4
  quorate dev --nodes 1 --module ./mine.wasm
  quorate dev --client-port 7500 --data-dir ./data";

/// Folder in the data directory, with all keys of the cluster.
const KEYS: &str = "keys";
/// Distance from the first client port to the first port for HTTP.
const HTTP_PORT_OFFSET: u16 = 50;
/// The quick builds of `--watch` in Rust use two to three times the fuel of a build for production.
const WATCH_FUEL_FACTOR: u64 = 4;

#[derive(Debug, Clone, Args)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct DevArgs {
    /// With --watch: projects to run as services, by default with the names of their directories
    #[arg(value_name = "[NAME=]DIR", requires = "watch", conflicts_with_all = ["secure", "module"])]
    pub(crate) directories: Vec<String>,
    /// With --watch: number of partitions; with several services, repeat it as NAME=N
    #[arg(long, value_name = "[NAME=]N", value_parser = layout::parse_partitions)]
    #[arg(requires = "watch", conflicts_with_all = ["secure", "module"])]
    pub(crate) partitions: Vec<(Option<String>, u32)>,
    /// Number of nodes; with directories or --partitions, it is for each cluster, and 1 by default
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    #[arg(default_value_if("directories", ArgPredicate::IsPresent, "1"))]
    #[arg(default_value_if("partitions", ArgPredicate::IsPresent, "1"))]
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
    /// The first HTTP port of one of several clusters.
    #[arg(skip)]
    http_port: Option<u16>,
    /// The directory of one of several services.
    #[arg(skip)]
    project: Option<PathBuf>,
}

impl DevArgs {
    /// Returns the printed HTTP address for 1, and that of the node for other ids.
    fn http_address(&self, id: u16) -> SocketAddr {
        loopback(self.http_port.unwrap_or(self.client_port + HTTP_PORT_OFFSET) + (id - 1))
    }

    fn project(&self) -> &Path {
        self.project.as_deref().unwrap_or_else(|| Path::new("."))
    }

    fn watched_module(&self) -> Option<CrateArgs> {
        let (dir, package) = (self.project().to_owned(), self.package.clone());
        self.watch.then_some(CrateArgs { dir, package, offline: self.offline })
    }

    fn runs_services(&self) -> bool {
        !self.directories.is_empty() || !self.partitions.is_empty()
    }
}

enum WatchedProject {
    Rust(RustProject),
    TypeScript(Box<TypeScriptProject>),
}

pub(crate) fn run(args: &DevArgs, options: &GlobalArgs) -> Result {
    // The loop prints the module's log itself, and not once for each node.
    log_to_stderr_with(options, if args.watch { "guest=off" } else { "" });
    if options.partition.is_some() {
        return Err(CliError::input("--partition chooses a running cluster")
            .hint("--partitions N starts several"));
    }
    let services_file = args.runs_services().then(|| layout::services_file(options)).transpose()?;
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
    let plans = layout::plan(args, data)?;
    if args.secure {
        std::fs::create_dir_all(data).map_err(|error| {
            CliError::host(format!("cannot create {}: {error}", data.display()))
        })?;
        make_keys(&data.join(KEYS), args.nodes)?;
    }
    run_nodes(run_clusters(&plans, services_file, args, options))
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

async fn run_clusters(
    plans: &[Vec<ClusterPlan>],
    services_file: Option<PathBuf>,
    args: &DevArgs,
    options: &GlobalArgs,
) -> Result {
    let mut signals = Signals::new()?;
    let (mut projects, mut clusters) = (Vec::new(), Vec::new());
    for partitions in plans {
        let compiler = reusing_compiler().shared();
        if let Some(module) = partitions[0].args.watched_module() {
            let engine = engine()?.with_compiler(compiler.clone());
            projects.push(if typescript::is_project(&module) {
                WatchedProject::TypeScript(Box::new(TypeScriptProject::new(module.dir, engine)))
            } else {
                WatchedProject::Rust(RustProject::new(module, engine, options.is_colored())?)
            });
        }
        clusters.extend(partitions.iter().map(|plan| Cluster::new(plan, compiler.clone())));
    }
    let served = serve(&mut clusters, plans, projects, services_file, &mut signals, args, options);
    let served = Box::pin(served).await;
    join_all(clusters.into_iter().map(Cluster::shut_down))
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    served.map(|()| Exit::OK)
}

/// Starts the nodes of a cluster, and prints their addresses.
async fn start(cluster: &mut Cluster<'_>) -> Result<()> {
    let ClusterPlan { args, prefix, .. } = cluster.plan;
    for id in 1..=args.nodes {
        cluster.start(id).await?;
    }
    http_port::listen(args.http_address(1), cluster.running()).await?;
    print(&format!("{prefix}http   http://{}", args.http_address(1)))?;
    // The file of services has the endpoints of several clusters.
    for node in cluster.nodes().filter(|_| !args.runs_services()) {
        print(&format!("client tcp://{}", node.client_address()))?;
    }
    Ok(())
}

/// Starts the nodes, and serves until a signal arrives or a node fails.
async fn serve<'a>(
    clusters: &mut [Cluster<'a>],
    plans: &[Vec<ClusterPlan>],
    projects: Vec<WatchedProject>,
    services_file: Option<PathBuf>,
    signals: &mut Signals,
    args: &DevArgs,
    options: &GlobalArgs,
) -> Result<()> {
    let first = clusters[0].plan;
    let seed = &Seed::new(args, &first.data)?;
    for cluster in clusters.iter_mut() {
        start(cluster).await?;
    }
    let operator = args.secure.then(|| first.data.join(KEYS).join(FIRST_OPERATOR));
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
    let services: Vec<_> =
        plans.iter().map(|it| layout::service(it, operator.as_deref())).collect();
    let options = &options.for_cluster(services[0].partitions[0].endpoints.clone(), operator);
    identity::load(options)?;
    if let Some(file) = &services_file {
        layout::write_services(file, &services)?;
        eprintln!("wrote  {}, for `quorate --service NAME`", file.display());
    }
    let services = Services { path: services_file.unwrap_or_default(), services };
    let all_options =
        if args.runs_services() { services.clusters(options) } else { vec![options.clone()] };
    let target = |(cluster, options): (&Cluster<'a>, GlobalArgs)| {
        let (plan, running) = (cluster.plan, cluster.running());
        Ok(Target { plan, running, options, history: History::open(&plan.data)? })
    };
    let targets = clusters.iter().zip(all_options).map(target).collect::<Result<Vec<_>>>()?;
    let by_service: Vec<_> =
        targets.chunk_by(|one, other| one.plan.place.service == other.plan.place.service).collect();
    let input = &Input::open(args.runs_services());
    let workshop = &Workshop::new(input, seed, args, plans.len());
    let files: Vec<_> = by_service.iter().map(|_| WorkerFiles::default()).collect();
    let mut workers = Vec::new();
    for (targets, files) in by_service.iter().zip(&files) {
        workers.extend(targets.iter().map(|it| (Worker::new(it.plan, &it.options), files)));
    }
    let work = async {
        if projects.is_empty() {
            let node = targets[0].running.first().await;
            targets[0].history.begun().await;
            name_module(node.admin, args, options).await?;
            seed.apply(options).await?;
            input.announce_ready(options)?;
            return pending().await;
        }
        let services = projects.into_iter().zip(&by_service).zip(&files);
        let watches = services.map(|((project, targets), files)| async move {
            match project {
                WatchedProject::Rust(it) => Watch::run(it, targets, files, workshop).await,
                WatchedProject::TypeScript(it) => Watch::run(*it, targets, files, workshop).await,
            }
        });
        try_join_all(watches).await.map(drop)
    };
    let relaying = async {
        workshop.needs_relay().await;
        messages::relay(&targets).await
    };
    let histories = targets.iter().map(|it| Box::pin(it.history.keep(&it.running, &it.options)));
    let running_workers =
        workers.iter_mut().map(|(worker, files)| Box::pin(worker.keep_running(files)));
    let result = tokio::select! {
        // Ctrl-C also ends the compiler, whose failure is then of no interest.
        biased;
        result = cluster::obey(clusters, input, signals, options) => result,
        result = work => result,
        Err(error) = try_join_all(histories) => Err(error),
        Err(error) = try_join_all(running_workers) => Err(error),
        result = Box::pin(relaying) => result,
    };
    // A worker closes its session, which would otherwise take jobs in the next run.
    join_all(workers.iter_mut().map(|(worker, _)| worker.stop())).await;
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
