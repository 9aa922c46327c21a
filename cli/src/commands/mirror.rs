//! `quorate mirror`: keeps a copy of the collections in PostgreSQL, or prints their changes, until a signal stops it.
//!
//! The mirror has a thread of its own, which modules and a full pipe can block. The main thread serves the metrics. At
//! a signal it simply ends the process, because the mirror must survive that at any moment anyway.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, thread};

use clap::Args;
use quorate_backup::ReplicaSite;
use quorate_backup::cluster::Nodes;
use quorate_engine::{Engine, FileCache};
use quorate_mirror::{Cursor, Database, Error, Lines, Mirror, Postgres, Status, Target};
use quorate_node::THREAD_STACK_BYTES;
use quorate_operator::Cluster;
use quorate_operator::escape::escape_controls;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::file_disk::FileDisk;
use tokio::sync::{oneshot, watch};

use super::backup::replay::{NoDiagnostics, temporary_directory};
use crate::cluster_choice::ListedCluster;
use crate::error::{CliError, ErrorKind, Exit, Result, Slug};
use crate::local_node::runtime::{compiler, driver};
use crate::metrics_page::{MetricsPage, serve_page};
use crate::module_file::admission::engine;
use crate::online::block_on;
use crate::options::GlobalArgs;
use crate::terminal::output::log_to_stderr_with;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Each collection becomes a table. Without --to, prints all rows and then their changes as lines of
JSON. After a failure, it logs a warning and tries again. The cluster never waits for it.

A database on another host needs TLS and a certificate for its name, unless the URL has an sslmode.
Name a private authority with ?sslrootcert=FILE.

Other users of this host can see a password in --to. Put it into PGPASSWORD instead, or the whole
URL into QUORATE_DATABASE.

Examples:
  quorate mirror --to postgres://mirror@localhost/reports --data-dir mirror
  quorate mirror --collections orders --data-dir changes --after CURSOR";

#[derive(Debug, Clone, Args)]
pub(crate) struct MirrorArgs {
    // clap must not parse the URL: it would repeat the password in its error.
    /// The database, as postgres://USER@HOST/DATABASE
    #[arg(long, value_name = "URL", env = "QUORATE_DATABASE", hide_env_values = true)]
    to: Option<String>,
    /// The schema for the tables
    #[arg(long, value_name = "NAME", default_value = "quorate", requires = "to")]
    schema: String,
    /// Only these collections
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    collections: Vec<String>,
    /// Keep the mirror's own copy of the data here, so that it can continue after a restart;
    /// by default in TMPDIR, until it stops
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Print only the changes after this cursor
    #[arg(long, value_name = "CURSOR", conflicts_with = "to", requires = "data_dir")]
    after: Option<Cursor>,
    /// Serve /metrics at this address, such as 0.0.0.0:7404
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

/// A partition, or a cluster that a split may add, with the disk for its replica.
struct FollowedCluster {
    cluster: Cluster,
    disk: Arc<dyn Disk>,
}

pub(crate) fn run(args: &MirrorArgs, options: &GlobalArgs) -> Result {
    log_to_stderr_with(options, "quorate_mirror=info");
    block_on(supervise(args, options))
}

async fn supervise(args: &MirrorArgs, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    let driver = driver()?;
    let temporary;
    let directory = match &args.data_dir {
        Some(directory) => directory.as_path(),
        None => {
            temporary = temporary_directory()?;
            temporary.path()
        }
    };
    let clusters = clusters(directory, options)?;
    let target = target(args, &clusters[0].cluster, &driver).map_err(cli_error)?;
    let engine = Arc::new(caching_engine(&directory.join("replica-code"))?);
    let status = watch::Sender::<Status>::default();
    // The server runs until this value is dropped.
    let _server = match args.metrics {
        Some(address) => {
            let status = status.subscribe();
            let clock = driver.clone();
            Some(serve_page(address, &driver, move || metrics(&status.borrow(), &clock)).await?)
        }
        None => None,
    };

    let chosen = args.collections.clone();
    let (report, failure) = oneshot::channel();
    let work =
        move || report.send(block_on(follow(clusters, engine, chosen, target, status, driver)));
    let thread = thread::Builder::new().stack_size(THREAD_STACK_BYTES).spawn(work);
    thread.map_err(|error| CliError::host(format!("cannot start: {error}")))?;
    tokio::select! {
        result = failure => result.unwrap_or_else(|_| Err(CliError::host("the mirror has panicked"))),
        () = signals.next_stop() => Ok(Exit::OK),
    }
}

fn target(
    args: &MirrorArgs,
    first: &Cluster,
    driver: &Driver,
) -> Result<Box<dyn Target + Send>, Error> {
    let Some(url) = &args.to else {
        let print = |lines: &str| io::stdout().write_all(escape_controls(lines).as_bytes());
        return Ok(Box::new(Lines::new(print, args.after.clone().unwrap_or_default())));
    };
    let database = Database::parse(url, |name| env::var(name).ok(), env::home_dir())?;
    let endpoints = match first.tunnel() {
        Some(address) => vec![address.to_owned()],
        None => first.endpoints().to_vec(),
    };
    Ok(Box::new(Postgres::new(database, &args.schema, endpoints, driver.clone())?))
}

fn clusters(directory: &Path, options: &GlobalArgs) -> Result<Vec<FollowedCluster>> {
    if options.partition.is_some() {
        return Err(CliError::input("a mirror copies all partitions, so leave out --partition"));
    }
    let clusters = match options.chosen_service()? {
        Some(service) => {
            let listed = options.clusters_and_spares(&service);
            listed.into_iter().map(ListedCluster::into_cluster).collect()
        }
        None => vec![options.cluster_by_file()],
    };
    let mut followed = Vec::new();
    for (number, cluster) in (1..).zip(clusters) {
        let cluster = cluster?;
        cluster.check_operator()?;
        // A replica deletes the files of its directory, so it must never get one that a user has named.
        let disk = FileDisk::open(directory.join(format!("replica-{number}")));
        let disk = Arc::new(disk.map_err(|error| CliError::host(error.to_string()))?);
        followed.push(FollowedCluster { cluster, disk });
    }
    Ok(followed)
}

/// Like a node, the mirror compiles modules in a child process, and keeps their code for its next start.
fn caching_engine(directory: &Path) -> Result<Engine> {
    let cache = FileCache::open(directory)
        .map_err(|error| CliError::host(format!("{}: {error}", directory.display())))?;
    let engine = engine()?.with_compiler(compiler().with_cache(directory)).with_cache(cache);
    Ok(engine.with_diagnostics(Arc::new(NoDiagnostics)))
}

/// Returns only with an error.
async fn follow(
    clusters: Vec<FollowedCluster>,
    engine: Arc<Engine>,
    mut chosen: Vec<String>,
    mut target: Box<dyn Target + Send>,
    status: watch::Sender<Status>,
    driver: Driver,
) -> Result {
    chosen.sort();
    let purpose = chosen.join(",");
    let sources: Vec<_> = clusters.iter().map(|one| Nodes::new(one.cluster.clone())).collect();
    let mut sites = Vec::new();
    for (source, FollowedCluster { disk, .. }) in sources.iter().zip(&clusters) {
        sites.push(ReplicaSite {
            source,
            disk,
            engine: &engine,
            driver: &driver,
            purpose: &purpose,
        });
    }
    Err(cli_error(Mirror::new(sites, &chosen, &status).run(&mut *target).await))
}

fn cli_error(error: Error) -> CliError {
    match error {
        Error::Refused(text) | Error::Database { text, .. } => {
            CliError::new(ErrorKind::Usage, Slug::MirrorRefused, text)
        }
        Error::Output(cause) if cause.kind() == io::ErrorKind::BrokenPipe => {
            CliError::output_closed()
        }
        Error::Output(_) => CliError::host(error.to_string()),
        Error::Replica(error) => error.into(),
    }
}

/// docs/run/mirror.md lists these.
fn metrics(status: &Status, driver: &Driver) -> MetricsPage {
    let mut page = MetricsPage::new("quorate_mirror");
    page.age("lag_seconds", "Time for which the copy may lack commands.", status.lag(driver));
    page.counter("loads", "Times that all rows were copied.", status.loads);
    let help = "Failed attempts to read a cluster or to use the database.";
    page.counter("failures", help, status.failures);
    page
}
