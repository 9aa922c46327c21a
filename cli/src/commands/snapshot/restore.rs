//! `quorate snapshot restore`: begins a new cluster with a snapshot.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use quorate_admin_api::KeyInfo;
use quorate_core::access::AccessList;
use quorate_core::snapshot::{CHUNK_BYTES_MAX, SnapshotSource};
use quorate_node::config::Config;
use quorate_node::identity::read_curve;
use quorate_node::repair::new_cluster::{self, ForkError};
use quorate_runtime::error_chain::ErrorChain;
use quorate_storage::disk::Disk;
use quorate_storage::file_disk::FileDisk;
use serde::Serialize;

use crate::commands::access::format_keys;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::local_node::data_dir::NEXT_STEPS;
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::snapshot_file::first_chunk_problem;
use crate::terminal::input;
use crate::terminal::output::print_result;
use crate::terminal::progress::Progress;

pub(crate) const HELP: &str = "\
Restores the snapshot to the data directory of the configuration, which must be empty. This node is
then the only member of a new cluster, without the old sessions. The old cluster can still run.

Run the command as the user of the node.

Examples:
  quorate snapshot restore today.snapshot --config quorate.toml";

#[derive(Debug, Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// File that `quorate snapshot save` has written, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    source: ConfigSourceArgs,
    #[command(flatten)]
    access: RestoredAccessArgs,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RestoredAccessArgs {
    /// Begin without the list of `quorate access`; the default if the node has another identity, or none
    #[arg(long)]
    without_access: bool,
    /// Keep the list of `quorate access`, even if the node has another identity
    #[arg(long, conflicts_with = "without_access")]
    with_access: bool,
}

impl RestoredAccessArgs {
    /// A copy for a test has other keys than the cluster of the list, and must not admit its clients.
    fn keeps(self, list: &AccessList, config: &Config) -> bool {
        let is_copy = || match config.security.identity.as_deref().map(read_curve) {
            None => true,
            Some(Ok(own)) => {
                own.cluster_keys.iter().all(|key| *key.public_key().as_bytes() != list.cluster_key)
            }
            // The files may come later, and revocations must not get lost by accident.
            Some(Err(_)) => false,
        };
        self.with_access || !(self.without_access || is_copy())
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct RestoreOutput {
    data_dir: String,
    /// The cluster that wrote the snapshot.
    old_cluster_id: String,
    /// The last entry in the snapshot.
    index: String,
    /// Time of that entry.
    time: String,
    /// Name and version of the active module.
    module: Option<String>,
    ended_sessions: u64,
    /// Absent if the old cluster never had a list of clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<RestoredAccess>,
}

/// The list of clients in the snapshot.
#[derive(Debug, Serialize)]
struct RestoredAccess {
    kept: bool,
    keys: Vec<KeyInfo>,
    /// Names of which a key was revoked.
    revoked: BTreeSet<String>,
}

pub(crate) async fn run(args: &SnapshotRestoreArgs, options: &GlobalArgs) -> Result {
    let restore =
        Restore::begin(read_config(&args.source, None)?.config, input::name(&args.file)).await?;
    print_result(
        &restore.finish(&args.file, args.access, options).await?,
        RestoreOutput::text,
        options,
    )
}

/// An empty data directory, in which no node starts until a restore has succeeded.
pub(crate) struct Restore {
    config: Config,
    disk: Arc<dyn Disk>,
    /// Names the source in errors.
    what: String,
}

impl Restore {
    /// Marks the directory. Whatever fails afterwards, no empty cluster starts there.
    pub(crate) async fn begin(config: Config, what: String) -> Result<Self> {
        // If each founder took the data, there would be several clusters with the same keys.
        let peers = &config.cluster.peers.0;
        if let Some(first) = peers.keys().min().filter(|_| peers.len() > 1)
            && config.node_id().or(config.node.seat) != Some(*first)
        {
            let text = format!(
                "cannot restore {what}: this is not node {first}, the first in [cluster.peers]"
            );
            let hint = match config.node.seat {
                Some(_) => format!(
                    "restore only in seat {first}. Then admit the others with `quorate cluster seat open`"
                ),
                None => format!(
                    "restore on one host only: on node {first}, or here with only this host in \
                     [cluster.peers]. Then add the others with `quorate cluster token`"
                ),
            };
            return Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(hint));
        }
        let disk = FileDisk::open(&config.node.data_dir);
        let disk = disk.map_err(|error| refused(&what, Slug::RecoveryRefused, &error))?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let marked = new_cluster::begin_restore(&disk, &driver()?).await;
        marked.map_err(|error| failed(&what, &config, &error))?;
        Ok(Self { config, disk, what })
    }

    pub(crate) async fn finish(
        self,
        file: &Path,
        access: RestoredAccessArgs,
        options: &GlobalArgs,
    ) -> Result<RestoreOutput> {
        let Self { config, disk, what } = self;
        let snapshot = input::open(file).and_then(SnapshotStream::new);
        let snapshot =
            snapshot.map_err(|error| CliError::input(format!("cannot read {what}: {error}")))?;
        if let Some((problem, hint)) = first_chunk_problem(&snapshot.next_chunk) {
            let text = format!("cannot restore {what}: {problem}");
            return Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(hint));
        }
        let progress = Progress::new(options);
        progress.begin(0, "restoring the snapshot");
        let node = config.first_id();
        let keeps = |list: &AccessList| access.keeps(list, &config);
        let restored = new_cluster::restore_with(disk, &driver()?, node, snapshot, &keeps).await;
        progress.end();
        let restored = restored.map_err(|error| failed(&what, &config, &error))?;
        Ok(RestoreOutput {
            data_dir: config.node.data_dir.display().to_string(),
            old_cluster_id: hex::encode(restored.cluster),
            index: restored.index.to_string(),
            time: restored.time,
            module: restored.module.map(|module| format!("{} {}", module.name, module.version)),
            ended_sessions: restored.sessions,
            access: (restored.access.version > 0).then(|| RestoredAccess {
                kept: restored.keeps_access,
                keys: quorate_node::access::describe(&restored.access.keys),
                revoked: restored.access.revoked.iter().map(|key| key.name.clone()).collect(),
            }),
        })
    }
}

fn refused(what: &str, slug: Slug, error: &dyn Error) -> CliError {
    CliError::new(Exit::REFUSED, slug, format!("cannot restore {what}: {}", ErrorChain(error)))
}

fn failed(what: &str, config: &Config, error: &ForkError) -> CliError {
    let data_dir = config.node.data_dir.display();
    match error {
        ForkError::NotEmpty => refused(what, Slug::DirectoryNotEmpty, error)
            .hint(format!("restore it to an empty directory, or empty {data_dir}")),
        _ => refused(what, Slug::RecoveryRefused, error),
    }
}

/// A snapshot that is read once, from its start to its end, so that it can come from a pipe.
struct SnapshotStream {
    reader: Box<dyn Read>,
    next_chunk: Vec<u8>,
}

impl SnapshotStream {
    fn new(reader: Box<dyn Read>) -> io::Result<Self> {
        let mut stream = Self { reader, next_chunk: Vec::new() };
        stream.advance()?;
        Ok(stream)
    }

    /// Returns the next chunk, and reads the one after it.
    fn advance(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        self.reader.by_ref().take(CHUNK_BYTES_MAX as u64).read_to_end(&mut chunk)?;
        Ok(std::mem::replace(&mut self.next_chunk, chunk))
    }
}

impl SnapshotSource for SnapshotStream {
    /// A restore asks for each chunk once, in order. The hash of a chunk covers its number.
    fn chunk(&mut self, _number: u64) -> io::Result<Option<Vec<u8>>> {
        Ok(Some(self.advance()?).filter(|chunk| !chunk.is_empty()))
    }
}

impl RestoreOutput {
    pub(crate) fn text(&self) -> String {
        let Self { data_dir, old_cluster_id, index, time, module, ended_sessions, access } = self;
        let access = access.as_ref().map(RestoredAccess::text).unwrap_or_default();
        let module = module.as_deref().unwrap_or("no module");
        format!(
            "restored to {data_dir}\n\
             from cluster {old_cluster_id}, entry {index} of {time}, {module}\n\
             This is a new cluster. The {ended_sessions} sessions of the old one end here.\n\
             {access}{NEXT_STEPS}"
        )
    }
}

impl RestoredAccess {
    fn text(&self) -> String {
        let keys = format_keys(&self.keys);
        if self.kept {
            return format!(
                "It has the list of clients of that time, with keys that may have been revoked since.\n\
                 Revoke them again. --without-access admits the whole file `clients` instead.\n{keys}\n"
            );
        }
        let mut text = format!(
            "It admits only the file `clients`. This list of clients was left out (--with-access \
             keeps it):\n{keys}\n"
        );
        if !self.revoked.is_empty() {
            let names = Vec::from_iter(self.revoked.iter().map(String::as_str)).join(", ");
            text +=
                &format!("If the file has revoked keys of these names, they work again: {names}\n");
        }
        text
    }
}
