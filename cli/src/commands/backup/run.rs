//! `quorate backup run`: copies snapshots and the log to an archive.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use clap::Args;
use humantime_serde::re::humantime::parse_duration;
use quorate_backup::{Copier, CopyStatus, Directory, Policy};
use quorate_node::admin::{HttpServer, serve};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::CLASSIC_CONTENT_TYPE;
use tokio::sync::watch;

use super::location;
use super::nodes::Nodes;
use crate::client::identity;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::runtime::driver;
use crate::options::{GlobalArgs, parse_timeout};
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Takes a snapshot each day, and copies the log in between. After a failure, it logs a warning and
tries again. The cluster never waits for it. See docs/backup.md.

For S3, set AWS_REGION, and AWS_ENDPOINT_URL for another server than Amazon's. Credentials come
from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from a role. See docs/s3.md.

Examples:
  quorate backup run --to /var/lib/quorate-backup
  quorate backup run --to s3://backups/orders --keep 7d --metrics 0.0.0.0:7404";

/// Limits the time of a replay.
const LOG_BYTES_PER_SNAPSHOT: u64 = 1 << 30;

#[derive(Debug, Args)]
pub(crate) struct BackupRunArgs {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "ARCHIVE", env = "QUORATE_ARCHIVE", hide_env_values = true)]
    to: String,
    /// Keep every state of this long a time, and delete older ones
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_keep)]
    keep: Duration,
    /// Copy new entries this often; a loss of the cluster loses the commands of about this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    interval: Duration,
    /// Serve /metrics at this address, such as 0.0.0.0:7404
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

fn parse_keep(text: &str) -> Result<Duration, &'static str> {
    // Whoever writes 1m probably means a month, and would lose the archive.
    let keep = parse_duration(text).ok().filter(|keep| *keep >= Duration::from_secs(3600));
    keep.ok_or("expected a time of at least 1h, such as 30d")
}

pub(crate) async fn run(args: &BackupRunArgs, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    identity::check_operator()?;
    let store = location::open(&args.to, Directory::create)?;
    let (driver, status) = (driver()?, watch::Sender::default());
    let _server = match args.metrics {
        Some(address) => Some(serve_metrics(address, status.subscribe(), &driver).await?),
        None => None,
    };
    let policy = Policy {
        interval: args.interval,
        keep: args.keep,
        snapshots_max: usize::MAX,
        log_bytes_max: LOG_BYTES_PER_SNAPSHOT,
    };
    let nodes = Nodes::new(options.clone());
    let copier =
        Copier { source: &nodes, store: &*store, policy, driver: &driver, status: &status };
    tokio::select! {
        never = copier.run() => match never {},
        () = signals.next_stop() => Ok(Exit::OK),
    }
}

async fn serve_metrics(
    address: SocketAddr,
    status: watch::Receiver<CopyStatus>,
    driver: &Driver,
) -> Result<HttpServer> {
    let clock = driver.clone();
    let scrape = move || {
        let text = metrics(&status.borrow(), &clock);
        async { ([(CONTENT_TYPE, CLASSIC_CONTENT_TYPE)], text) }
    };
    let router = Router::new().route("/metrics", get(scrape));
    serve(address, "", router, None, driver.clone()).await.map_err(|error| {
        let text = format!("cannot listen on {address} (--metrics): {error}");
        CliError::new(Exit::REFUSED, Slug::CannotListen, text)
    })
}

fn metrics(status: &CopyStatus, driver: &Driver) -> String {
    let age = status.newest.map(|newest| format!("{:.3}", newest.age(driver).as_secs_f64()));
    let age = age.as_deref().unwrap_or("+Inf");
    let index = status.newest.map_or(0, |newest| newest.index);
    let CopyStatus { gaps, failures, .. } = status;
    format!(
        "# HELP quorate_backup_age_seconds Time for which the archive may lack commands.\n\
         # TYPE quorate_backup_age_seconds gauge\n\
         quorate_backup_age_seconds {age}\n\
         # HELP quorate_backup_last_index Index of the newest entry that can be restored.\n\
         # TYPE quorate_backup_last_index gauge\n\
         quorate_backup_last_index {index}\n\
         # HELP quorate_backup_gaps Ranges of entries that cannot be restored.\n\
         # TYPE quorate_backup_gaps gauge\n\
         quorate_backup_gaps {gaps}\n\
         # HELP quorate_backup_failures_total Failed attempts to read the cluster or to use the archive.\n\
         # TYPE quorate_backup_failures_total counter\n\
         quorate_backup_failures_total {failures}\n"
    )
}
