//! `quorate snapshot restore`: begins a new cluster with a snapshot.

use std::error::Error;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use quorate_core::snapshot::{CHUNK_BYTES_MAX, SnapshotSource};
use quorate_node::config::Config;
use quorate_node::repair::new_cluster::{self, ForkError};
use quorate_runtime::error_chain::ErrorChain;
use quorate_storage::file_disk::FileDisk;
use serde::Serialize;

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
}

pub(crate) async fn run(args: &SnapshotRestoreArgs, options: &GlobalArgs) -> Result {
    let restore = Restore::begin(read_config(&args.source, None)?.config, input::name(&args.file))?;
    print_result(&restore.finish(&args.file, options).await?, RestoreOutput::text, options)
}

/// An empty data directory, in which no node starts until a restore has succeeded.
pub(crate) struct Restore {
    config: Config,
    disk: FileDisk,
    /// Names the source in errors.
    what: String,
}

impl Restore {
    /// Marks the directory. Whatever fails afterwards, no empty cluster starts there.
    pub(crate) fn begin(config: Config, what: String) -> Result<Self> {
        // If each founder took the data, there would be several clusters with the same keys.
        let peers = &config.cluster.peers.0;
        if let Some(first) = peers.keys().min().filter(|_| peers.len() > 1)
            && config.node_id() != Some(*first)
        {
            let text = format!(
                "cannot restore {what}: this is not node {first}, the first in [cluster.peers]"
            );
            return Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(format!(
                "restore on one host only: on node {first}, or here with only this host in \
                 [cluster.peers]. Then add the others with `quorate cluster token`"
            )));
        }
        let disk = FileDisk::open(&config.node.data_dir);
        let disk = disk.map_err(|error| refused(&what, Slug::RecoveryRefused, &error))?;
        new_cluster::begin_restore(&disk).map_err(|error| failed(&what, &config, &error))?;
        Ok(Self { config, disk, what })
    }

    pub(crate) async fn finish(self, file: &Path, options: &GlobalArgs) -> Result<RestoreOutput> {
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
        let node = config.node_id().unwrap_or(1);
        let restored = new_cluster::restore(Arc::new(disk), &driver()?, node, snapshot).await;
        progress.end();
        let restored = restored.map_err(|error| failed(&what, &config, &error))?;
        Ok(RestoreOutput {
            data_dir: config.node.data_dir.display().to_string(),
            old_cluster_id: hex::encode(restored.cluster),
            index: restored.index.to_string(),
            time: restored.time,
            module: restored.module.map(|module| format!("{} {}", module.name, module.version)),
            ended_sessions: restored.sessions,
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
        let Self { data_dir, old_cluster_id, index, time, module, ended_sessions } = self;
        let module = module.as_deref().unwrap_or("no module");
        format!(
            "restored to {data_dir}\n\
             from cluster {old_cluster_id}, entry {index} of {time}, {module}\n\
             This is a new cluster. The {ended_sessions} sessions of the old one end here.\n\
             {NEXT_STEPS}"
        )
    }
}
