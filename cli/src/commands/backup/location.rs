//! Finds the archive that a command works on.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_backup::{Directory, Keys, Reader, S3Bucket, Store};
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::input::read_text;

const POLL_PAUSE: Duration = Duration::from_millis(50);
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// A directory, or s3://BUCKET/PREFIX; by default the archive of `quorate dev`
    #[arg(long, value_name = "ARCHIVE", env = "QUORATE_ARCHIVE", hide_env_values = true)]
    from: Option<String>,
    /// First digits of a cluster's id, or a timeline such as 1a2b3c4d-2; by default the newest
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// File with the private key of an encrypted archive, from age-keygen; - for standard input
    #[arg(long = "key", value_name = "FILE", env = "QUORATE_ARCHIVE_KEY", hide_env_values = true)]
    key_file: Option<String>,
}

impl ArchiveArgs {
    pub(super) fn location(&self) -> Option<&str> {
        self.from.as_deref().filter(|from| !from.is_empty())
    }

    pub(super) async fn store(&self, options: &GlobalArgs) -> Result<Box<dyn Store>> {
        match self.location() {
            Some(location) => open(location, Directory::open),
            None => Ok(Box::new(of_development_cluster(options).await?)),
        }
    }

    /// Lists the timelines that `--cluster` selects. There is at least one.
    pub(super) async fn reader<'a>(&self, store: &'a dyn Store) -> Result<Reader<'a>> {
        let keys = self.key_file.as_deref().filter(|file| !file.is_empty()).map(|file| {
            if file.starts_with("AGE-SECRET-KEY-") {
                return Err(CliError::input("--key needs the name of a file, and not the key"));
            }
            let keys = Keys::parse(&read_text(Path::new(file), KEY_FILE_BYTES_MAX)?);
            keys.map_err(|cause| {
                CliError::input(format!("{file} is not a private key of age-keygen: {cause}"))
            })
        });
        let (keys, selector) = (keys.transpose()?, self.cluster.as_deref().unwrap_or_default());
        let reader = Reader::open(store, keys.unwrap_or_default(), selector).await?;
        if reader.timelines().is_empty() {
            let text = format!("{} has no backup", self.location().unwrap_or("the archive"));
            return Err(CliError::new(Exit::REFUSED, Slug::ArchiveIncomplete, text)
                .hint("--from must name the same place as --to of `quorate backup run`"));
        }
        Ok(reader)
    }
}

/// Opens a bucket, or a directory with `open_directory`.
pub(crate) fn open(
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
    let path = path_of(location).ok_or_else(|| invalid("write the home directory in full"))?;
    Ok(Box::new(open_directory(&path).map_err(|error| unreachable(location, &error))?))
}

/// Returns one spelling for all that name the same archive.
pub(super) fn full_name(location: &str) -> String {
    let directory = path_of(location).filter(|_| !location.starts_with("s3://"));
    let directory =
        directory.and_then(|it| it.canonicalize().or_else(|_| std::path::absolute(it)).ok());
    directory
        .map_or_else(|| location.trim_end_matches('/').to_owned(), |it| it.display().to_string())
}

/// Expands `~`, which a shell leaves in quotes, after `--to=`, and in a file of variables.
fn path_of(location: &str) -> Option<PathBuf> {
    match Path::new(location).strip_prefix("~") {
        Ok(rest) => Some(std::env::home_dir().filter(|home| home.is_absolute())?.join(rest)),
        Err(_) => (!location.starts_with('~')).then(|| location.into()),
    }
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
        let reader = Reader::open(&directory, Keys::default(), "").await?;
        let newest = reader.current().and_then(|current| current.newest());
        if newest.is_ok_and(|span| span.last >= applied) {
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
