//! `quorate snapshot restore`: starts a new cluster with a snapshot. `quorate backup restore` uses the same steps.
//!
//! A [`Restore`] has two steps. `begin` puts a marker into the empty data directory, and `finish` writes the data and
//! removes the marker. No node starts while the marker is there, so a failed restore cannot lead to an empty cluster.
//!
//! A snapshot also has the *list of clients*: the public keys that operators have admitted or revoked. The new cluster
//! keeps this list if it replaces the old cluster, but not if it is only a copy, as for a test (`restore/access.rs`).

mod access;
mod splits;

use std::error::Error;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use quorate_backup::LaterAccess;
use quorate_core::snapshot::{CHUNK_BYTES_MAX, SnapshotSource};
use quorate_core::split::restored::Decision;
use quorate_node::config::Config;
use quorate_node::repair::new_cluster::{self, ForkError, RestoredSnapshot};
use quorate_operator::Progress as _;
use quorate_runtime::error_chain::ErrorChain;
use quorate_storage::disk::Disk;
use quorate_storage::file_disk::FileDisk;
use serde::Serialize;

use self::access::RestoredAccess;
pub(crate) use self::access::RestoredAccessArgs;
pub(crate) use self::splits::{DecisionArg, RestoredSplits};
use crate::error::{CliError, Result, Slug};
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::local_node::data_dir::next_steps;
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::snapshot_file::problems::first_chunk_problem;
use crate::terminal::input;
use crate::terminal::output::print_result;
use crate::terminal::progress::ProgressBar;

pub(crate) const HELP: &str = "\
Restores the snapshot to the data directory of the configuration, which must be empty. This node is
then the only member of a new cluster, without the old sessions. The old cluster can still run.

A snapshot lacks later revocations. So it replaces a secure cluster only with --with-access, after
which you repeat them. Run the command as the user of the node.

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
    #[serde(flatten)]
    splits: RestoredSplits,
    /// Absent if the old cluster never had a list of clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<RestoredAccess>,
    #[serde(skip)]
    next_steps: &'static str,
}

pub(crate) async fn run(args: &SnapshotRestoreArgs, options: &GlobalArgs) -> Result {
    let config = read_config(&args.source)?.config;
    let restore = Restore::begin(config, input::name(&args.file)).await?;
    // Only a backup knows how the list of clients has changed after the snapshot, so `LaterAccess` is empty here.
    let output = restore.finish(&args.file, args.access, &LaterAccess::default(), options).await?;
    print_result(&output, RestoreOutput::text, options)
}

/// An empty data directory, in which no node starts until a restore has succeeded.
pub(crate) struct Restore {
    config: Config,
    disk: Arc<dyn Disk>,
    /// Names the snapshot or the backup in errors.
    source: String,
    /// Ends a split in which the cluster waits for partition 1.
    decision: Option<Decision>,
}

impl Restore {
    /// Checks that this node may restore, and marks its data directory.
    pub(crate) async fn begin(config: Config, source: String) -> Result<Self> {
        check_first_peer(&config, &source)?;
        let disk = FileDisk::open(&config.node.data_dir)
            .map_err(|error| refused(&source, Slug::RecoveryRefused, &error))?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let marked = new_cluster::begin_restore(&disk, &driver()?).await;
        marked.map_err(|error| restore_error(&source, &config, &error))?;
        Ok(Self { config, disk, source, decision: None })
    }

    pub(crate) fn with_decision(self, decision: Option<Decision>) -> Self {
        Self { decision, ..self }
    }

    /// Restores the snapshot in `file`, where `-` is standard input. `later` has the versions of the list of clients
    /// that a backup has recorded after the snapshot, so that a key that was revoked since then stays revoked.
    pub(crate) async fn finish(
        self,
        file: &Path,
        access: RestoredAccessArgs,
        later: &LaterAccess,
        options: &GlobalArgs,
    ) -> Result<RestoreOutput> {
        let Self { config, disk, source, decision } = self;
        let snapshot = input::open(file)
            .and_then(SnapshotStream::new)
            .map_err(|error| CliError::input(format!("cannot read {source}: {error}")))?;
        if let Some(problem) = first_chunk_problem(&snapshot.next_chunk) {
            let text = format!("cannot restore {source}: {}", problem.text);
            return Err(CliError::refused(Slug::RecoveryRefused, text).hint(problem.hint));
        }

        let progress = ProgressBar::new(options);
        progress.begin(0, "restoring the snapshot");
        let node = config.first_id();
        let choose_list = |old: &RestoredSnapshot| access.choose(old, later, &config);
        let restored =
            new_cluster::restore_with(disk, &driver()?, node, snapshot, &choose_list, decision)
                .await;
        progress.end();
        let restored = restored.map_err(|error| restore_error(&source, &config, &error))?;
        Ok(RestoreOutput::new(restored, later, decision, &config))
    }
}

/// Fails unless this node is the first in `[cluster.peers]`. Each restore creates a cluster of its own, so running the
/// command on all three nodes would give three separate clusters.
fn check_first_peer(config: &Config, source: &str) -> Result<()> {
    let peers = &config.cluster.peers.0;
    let Some(&first) = peers.keys().min() else { return Ok(()) };
    // A node is configured either with an id or with a seat, a numbered position in the cluster. `[cluster.peers]`
    // lists the same kind of number.
    let own_number = config.node.id.or(config.node.seat);
    if peers.len() == 1 || own_number == Some(first) {
        return Ok(());
    }
    let kind = if config.node.seat.is_some() { "seat" } else { "node" };
    let text = format!(
        "cannot restore {source}: this is not {kind} {first}, the first in [cluster.peers]"
    );
    let hint = if config.cluster.seats_only {
        format!("restore only in seat {first}. The others then join with empty data directories")
    } else if config.node.seat.is_some() {
        format!(
            "restore only in seat {first}. Then admit the others with `quorate cluster seat open`"
        )
    } else {
        format!(
            "restore on one host only: on node {first}, or here with only this host in \
             [cluster.peers]. To add the others, see \"Move to seats\" in the manual"
        )
    };
    Err(CliError::refused(Slug::RecoveryRefused, text).hint(hint))
}

fn refused(source: &str, slug: Slug, error: &dyn Error) -> CliError {
    CliError::refused(slug, format!("cannot restore {source}: {}", ErrorChain(error)))
}

fn restore_error(source: &str, config: &Config, error: &ForkError) -> CliError {
    let data_dir = config.node.data_dir.display();
    match error {
        ForkError::NotEmpty => refused(source, Slug::DirectoryNotEmpty, error).hint(format!(
            "if a restore has just succeeded here, start the node. Otherwise move the files in \
             {data_dir} away, and keep them until you have checked the restored data"
        )),
        ForkError::NothingToDecide => refused(source, Slug::RecoveryRefused, error).hint(
            "pass --split only where `quorate service restore` prints it, with the same --at",
        ),
        ForkError::UnknownRevocations => refused(source, Slug::RecoveryRefused, error).hint(
            "`quorate backup restore` keeps the revocations that it can read in an archive. Otherwise pass\n\
             --with-access, and repeat the later revocations before you let clients reach the node.\n\
             For a copy with new identities, pass --without-access",
        ),
        _ => refused(source, Slug::RecoveryRefused, error),
    }
}

/// A snapshot that is read once, from its start to its end, so that it can come from a pipe.
struct SnapshotStream {
    reader: Box<dyn Read>,
    /// This chunk is read ahead, so that the first chunk can be checked before the restore starts. Empty at the end.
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
    /// Ignores the number, because a restore asks for each chunk once, in order. A chunk out of order would be noticed,
    /// because its hash covers its number.
    fn chunk(&mut self, _number: u64) -> io::Result<Option<Vec<u8>>> {
        let chunk = self.advance()?;
        Ok(if chunk.is_empty() { None } else { Some(chunk) })
    }
}

impl RestoreOutput {
    fn new(
        restored: RestoredSnapshot,
        later: &LaterAccess,
        decision: Option<Decision>,
        config: &Config,
    ) -> Self {
        let access = RestoredAccess::of(&restored, later);
        Self {
            data_dir: config.node.data_dir.display().to_string(),
            old_cluster_id: hex::encode(restored.cluster),
            index: restored.index.to_string(),
            time: restored.time,
            module: restored.module.map(|module| format!("{} {}", module.name, module.version)),
            ended_sessions: restored.sessions,
            splits: RestoredSplits::of(&restored.splits, decision),
            next_steps: next_steps(config),
            access,
        }
    }

    pub(crate) fn text(&self) -> String {
        let Self { data_dir, ended_sessions, next_steps, .. } = self;
        format!(
            "restored to {data_dir}\n{}\
             This is a new cluster. Sessions of the old one that end here: {ended_sessions}\n\
             {next_steps}",
            self.contents()
        )
    }

    /// Returns the lines that say which data, splits and clients the new cluster has.
    pub(crate) fn contents(&self) -> String {
        let Self { old_cluster_id, index, time, module, access, .. } = self;
        let access = access.as_ref().map(RestoredAccess::text).unwrap_or_default();
        let module = module.as_deref().unwrap_or("no module");
        let splits = self.splits.text();
        format!(
            "from cluster {old_cluster_id}, entry {index} of {time}, {module}\n{splits}{access}"
        )
    }
}
