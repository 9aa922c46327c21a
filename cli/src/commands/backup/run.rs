//! `quorate backup run`: copies snapshots and the log to an archive.

use std::ffi::OsStr;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Args, Command};
use humantime_serde::re::humantime::parse_duration;
use quorate_backup::{Copier, CopyStatus, Directory, Policy, Recipient};
use quorate_node::admin::{HttpServer, serve};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::CLASSIC_CONTENT_TYPE;
use tokio::sync::watch;

use super::nodes::Nodes;
use super::{location, report};
use crate::client::identity;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::runtime::driver;
use crate::options::{GlobalArgs, parse_timeout};
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Takes a snapshot each day, and copies the log in between. After a failure, it logs a warning and
tries again. The cluster never waits for it. See docs/run/backup.md.

For S3, set AWS_REGION, and AWS_ENDPOINT_URL for another server than Amazon's. Credentials come
from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from a role. See docs/run/s3.md.

Examples:
  quorate backup run --to /var/lib/quorate-backup
  quorate backup run --to s3://backups/orders --keep 7d --metrics 0.0.0.0:7404";

/// Limits the time of a replay.
const LOG_BYTES_PER_SNAPSHOT: u64 = 1 << 30;
const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(crate) struct BackupRunArgs {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "ARCHIVE", env = "QUORATE_ARCHIVE", hide_env_values = true)]
    to: String,
    /// Keep every state of this long a time, and delete older ones; a retention that the archive
    /// has recorded replaces the default
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = KeepParser)]
    keep: Keep,
    /// Encrypt to this public key from age-keygen; can be repeated. By default as the archive has
    /// recorded it
    #[arg(long, value_name = "KEY")]
    encrypt_to: Vec<String>,
    /// Copy only the cluster whose id begins like this, even if it began empty
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    cluster: Option<String>,
    /// Copy new entries this often; a loss of the cluster loses the commands of about this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    interval: Duration,
    /// Serve /metrics at this address, such as 0.0.0.0:7404
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

/// The value of `--keep`. `None` stands for the default, which must not shorten the retention of an archive.
#[derive(Debug, Clone, Copy)]
struct Keep(Option<Duration>);

#[derive(Clone)]
struct KeepParser;

impl TypedValueParser for KeepParser {
    type Value = Keep;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        text: &OsStr,
    ) -> Result<Keep, clap::Error> {
        parse_keep.parse_ref(command, arg, text).map(|keep| Keep(Some(keep)))
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        text: &OsStr,
        source: ValueSource,
    ) -> Result<Keep, clap::Error> {
        if source == ValueSource::DefaultValue {
            Ok(Keep(None))
        } else {
            self.parse_ref(command, arg, text)
        }
    }
}

fn parse_keep(text: &str) -> Result<Duration, &'static str> {
    // Whoever writes 1m probably means a month, and would lose the archive.
    let keep = parse_duration(text).ok().filter(|keep| *keep >= Duration::from_secs(3600));
    keep.ok_or("expected a time of at least 1h, such as 30d")
}

fn parse_cluster(text: &str) -> Result<String, &'static str> {
    let is_id = (1..=32).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase()).ok_or("expected the first digits of a cluster's id")
}

pub(crate) async fn run(args: &BackupRunArgs, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    identity::check_operator()?;
    // The parser of arguments would repeat a private key in its error.
    let recipients = args.encrypt_to.iter().map(|key| key.parse::<Recipient>());
    let recipients: Vec<_> = recipients
        .collect::<Result<_, _>>()
        .map_err(|why| CliError::input(format!("--encrypt-to: {why}")))?;
    if recipients.windows(2).any(|pair| discriminant(&pair[0]) != discriminant(&pair[1])) {
        return Err(CliError::input("--encrypt-to cannot mix post-quantum keys with others"));
    }
    let store = location::open(&args.to, Directory::create)?;
    let (driver, status) = (driver()?, watch::Sender::default());
    let _server = match args.metrics {
        Some(address) => Some(serve_metrics(address, status.subscribe(), &driver).await?),
        None => None,
    };
    let policy = Policy {
        interval: args.interval,
        review_interval: REVIEW_INTERVAL,
        keep: args.keep.0,
        snapshots_max: usize::MAX,
        log_bytes_max: LOG_BYTES_PER_SNAPSHOT,
        recipients,
        cluster: args.cluster.clone(),
    };
    let nodes = Nodes::new(options.clone());
    let copier =
        Copier { source: &nodes, store: &*store, policy, driver: &driver, status: &status };
    tokio::select! {
        never = copier.run() => match never {},
        never = report::follow(&args.to, status.subscribe(), &driver, || nodes.options()) => match never {},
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
    let mut text = String::new();
    let mut add = |name: &str, help: &str, value: Option<String>| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let name = format!("quorate_backup_{name}");
        if let Some(value) = value {
            text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
        }
    };
    let age = status.newest.map(|newest| format!("{:.3}", newest.age(driver).as_secs_f64()));
    let age = age.unwrap_or_else(|| "+Inf".to_owned());
    add("age_seconds", "Time for which the archive may lack commands.", Some(age));
    let index = status.newest.map_or(0, |newest| newest.index).to_string();
    add("last_index", "Index of the newest entry that can be restored.", Some(index));
    let oldest = status.oldest_us.map(|time_us| time_us.div_ceil(1_000_000).to_string());
    add("oldest_time_seconds", "Unix time of the oldest state that can be restored.", oldest);
    let keep = status.keep.map(|keep| keep.as_secs().to_string());
    add("keep_seconds", "The retention.", keep);
    let gaps = status.losses.len().to_string();
    add("gaps", "Ranges of entries that should be in the archive, and are not.", Some(gaps));
    let failures = status.failures.to_string();
    add(
        "failures_total",
        "Failed attempts to read the cluster or to use the archive.",
        Some(failures),
    );
    text
}
