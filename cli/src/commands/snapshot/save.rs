//! `quorate snapshot save`: saves the data of a node to a file.

use std::path::PathBuf;

use clap::Args;
use quorate_operator::Progress as _;
use serde::Serialize;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::snapshot_file::target::Target;
use crate::terminal::progress::ProgressBar;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
The file contains all replicated data, with sessions and modules. Protect it like the disks of the
nodes. Only its owner can read it. Tests in the simulator can start from it, and
`quorate module run` can try a new module on it.

The snapshot contains every command that was answered before. This needs a majority of the nodes.

Examples:
  quorate snapshot save today.snapshot
  quorate snapshot save - | gzip > today.snapshot.gz
  quorate snapshot save last.snapshot --stale";

#[derive(Debug, Args)]
pub(crate) struct SnapshotSaveArgs {
    /// File to write, or - for standard output; asks before it replaces a file
    file: PathBuf,
    /// Save without a majority; the snapshot may lack acknowledged commands
    #[arg(long)]
    stale: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SnapshotOutput {
    file: String,
    node_id: String,
    index: String,
    term: String,
    /// The number of keys. Unknown for a pipe, which cannot be read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
    bytes: u64,
    stale: bool,
}

impl SnapshotOutput {
    fn text(&self) -> String {
        let Self { file, node_id, index, keys, bytes, .. } = self;
        let keys = keys.map(|keys| format!("{keys} keys, ")).unwrap_or_default();
        format!("{file}: node {node_id} as of entry {index}, {keys}{bytes} bytes")
    }
}

pub(crate) async fn run(args: &SnapshotSaveArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let target = Target::open(&args.file, options)?;
    let progress = ProgressBar::new(options);
    let mut signals = Signals::new()?;
    let saved = tokio::select! {
        saved = cluster.save_snapshot(args.stale, || target.writer(), &progress) => saved?,
        // Cancelling the download deletes its temporary file.
        exit = signals.next() => return Ok(exit),
    };
    progress.end();
    if args.stale {
        tracing::warn!("the snapshot may lack acknowledged commands, because of --stale");
    }
    let output = SnapshotOutput {
        file: args.file.display().to_string(),
        node_id: saved.info.node_id.to_string(),
        index: saved.info.index.to_string(),
        term: saved.info.term.to_string(),
        keys: saved.written.keys,
        bytes: saved.written.bytes,
        stale: args.stale,
    };
    target.print_result(&output, SnapshotOutput::text, options)
}
