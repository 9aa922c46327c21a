//! Finds the archive that a command works on.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_backup::{Archive, Catalog, ClusterId, Directory, S3Bucket, Store};
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;

const POLL_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// A directory, or s3://BUCKET/PREFIX; by default the archive of `quorate dev`
    #[arg(long, value_name = "ARCHIVE", env = "QUORATE_ARCHIVE", hide_env_values = true)]
    from: Option<String>,
    /// First digits of the cluster's id, if the archive has several clusters
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

impl ArchiveArgs {
    pub(super) async fn store(&self, options: &GlobalArgs) -> Result<Box<dyn Store>> {
        match self.from.as_deref().filter(|from| !from.is_empty()) {
            Some(location) => open(location, Directory::open),
            None => Ok(Box::new(of_development_cluster(options).await?)),
        }
    }

    /// Lists the clusters that `--cluster` selects. There is at least one.
    pub(super) async fn catalogs(&self, store: &dyn Store) -> Result<BTreeMap<ClusterId, Catalog>> {
        let mut catalogs = Catalog::list(store).await?;
        let all = names(&catalogs);
        let start = self.cluster.as_deref().unwrap_or_default();
        catalogs.retain(|cluster, _| cluster.to_string().starts_with(start));
        if all.is_empty() {
            let text = format!("{} has no backup", self.from.as_deref().unwrap_or("the archive"));
            return Err(CliError::new(Exit::REFUSED, Slug::ArchiveIncomplete, text)
                .hint("--from must name the same place as --to of `quorate backup run`"));
        }
        if catalogs.is_empty() {
            return Err(CliError::input(format!("the archive has no cluster {start}, only {all}")));
        }
        Ok(catalogs)
    }

    /// Lists the only cluster that `--cluster` selects.
    pub(super) async fn archive<'a>(&self, store: &'a dyn Store) -> Result<Archive<'a>> {
        let mut catalogs = self.catalogs(store).await?;
        let all = names(&catalogs);
        match catalogs.pop_first().filter(|_| catalogs.is_empty()) {
            Some((cluster, catalog)) => Ok(Archive { store, cluster, catalog }),
            None => Err(CliError::input(format!("the archive has several clusters: {all}"))
                .hint("choose one with --cluster; `quorate backup list` shows their times")),
        }
    }
}

fn names(catalogs: &BTreeMap<ClusterId, Catalog>) -> String {
    catalogs.keys().map(|cluster| format!("{cluster:.8}")).collect::<Vec<_>>().join(", ")
}

/// Opens a bucket, or a directory with `open_directory`.
pub(super) fn open(
    location: &str,
    open_directory: fn(&Path) -> std::io::Result<Directory>,
) -> Result<Box<dyn Store>> {
    let invalid = |why: &str| CliError::input(format!("cannot use {location:?}: {why}"));
    if let Some(bucket) = location.strip_prefix("s3://") {
        return Ok(Box::new(S3Bucket::from_environment(bucket).map_err(|why| invalid(&why))?));
    }
    if location.is_empty() || location.contains(":/") {
        return Err(invalid("an archive is a directory, or s3://BUCKET/PREFIX"));
    }
    let directory = open_directory(Path::new(location));
    Ok(Box::new(directory.map_err(|error| unreachable(location, &error))?))
}

fn unreachable(location: &str, error: &std::io::Error) -> CliError {
    let text = format!("cannot open {location}: {error}");
    CliError::new(Exit::REFUSED, Slug::ArchiveUnreachable, text)
}

/// Asks `quorate dev` for its archive, and waits until this has all commands that were answered so far.
async fn of_development_cluster(options: &GlobalArgs) -> Result<Directory> {
    let no_archive = |why: &str| {
        CliError::input(format!("which archive? {why}"))
            .hint("name it with --from or QUORATE_ARCHIVE; only `quorate dev` keeps one by itself")
    };
    let deadline = Instant::now() + options.timeout;
    let found = discover(options, deadline).await.map_err(|error| no_archive(&error.message()))?;
    let (members, leader) = (found.topology.members, found.topology.leader);
    let member = members.iter().max_by_key(|member| Some(member.node) == leader);
    let admin = AdminClient::new(&member.ok_or_else(|| no_archive(""))?.admin, deadline);
    let info = admin.archive().await.map_err(|error| no_archive(&error.to_string()))?;
    let path = info.directory.ok_or_else(|| no_archive("The cluster has none of its own"))?;
    let applied =
        admin.status().await.map_err(|error| no_archive(&error.to_string()))?.applied_index;
    let directory = Directory::open(&PathBuf::from(&path));
    let directory = directory.map_err(|error| unreachable(&path, &error))?;
    loop {
        let catalogs = Catalog::list(&directory).await?;
        if catalogs.values().flat_map(Catalog::spans).any(|span| span.last >= applied) {
            return Ok(directory);
        }
        if Instant::now() >= deadline {
            let text = format!("{path} does not have entry {applied} yet");
            return Err(CliError::new(Exit::REFUSED, Slug::ArchiveIncomplete, text)
                .hint("`quorate dev` logs the reason; --from uses the archive as it is"));
        }
        sleep(POLL_PAUSE).await;
    }
}
