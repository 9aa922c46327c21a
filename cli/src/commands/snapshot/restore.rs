//! `quorate snapshot restore`: begins a new cluster with a snapshot.

use std::error::Error;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use quorate_core::snapshot::{CHUNK_BYTES_MAX, SnapshotSource};
use quorate_node::error_chain::ErrorChain;
use quorate_node::repair::new_cluster::{self, ForkError};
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
struct RestoreOutput {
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
    let config = read_config(&args.source, None)?.config;
    let data_dir = &config.node.data_dir;
    let file = input::name(&args.file);
    let refused = |slug, error: &dyn Error| {
        let text = format!("cannot restore {file}: {}", ErrorChain(error));
        CliError::new(Exit::REFUSED, slug, text)
    };
    if config.cluster.peers.0.len() > 1 {
        let text = format!("cannot restore {file}: [cluster.peers] has more than one node");
        return Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(
            "restore on one server only, and leave only this server in [cluster.peers]. Then add the \
             others with `quorate cluster token`",
        ));
    }
    let disk = FileDisk::open(data_dir);
    let disk = disk.map_err(|error| refused(Slug::RecoveryRefused, &error))?;
    let data_dir = data_dir.display().to_string();
    let failed = |error| match error {
        ForkError::NotEmpty => refused(Slug::DirectoryNotEmpty, &error)
            .hint(format!("restore it to an empty directory, or empty {data_dir}")),
        _ => refused(Slug::RecoveryRefused, &error),
    };
    // Mark the directory first. Whatever fails afterwards, no empty cluster starts there.
    new_cluster::begin_restore(&disk).map_err(failed)?;
    let snapshot = input::open(&args.file).and_then(SnapshotStream::new);
    let snapshot =
        snapshot.map_err(|error| CliError::input(format!("cannot read {file}: {error}")))?;
    if let Some((problem, hint)) = first_chunk_problem(&snapshot.next_chunk) {
        let text = format!("cannot restore {file}: {problem}");
        return Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(hint));
    }
    let progress = Progress::new(options);
    progress.begin(0, "restoring the snapshot");
    let node = config.node_id().unwrap_or(1);
    let restored = new_cluster::restore(Arc::new(disk), &driver()?, node, snapshot).await;
    progress.end();
    let restored = restored.map_err(failed)?;
    let output = RestoreOutput {
        data_dir,
        old_cluster_id: hex::encode(restored.cluster),
        index: restored.index.to_string(),
        time: restored.time,
        module: restored.module.map(|module| format!("{} {}", module.name, module.version)),
        ended_sessions: restored.sessions,
    };
    print_result(&output, RestoreOutput::text, options)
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
    fn text(&self) -> String {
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
