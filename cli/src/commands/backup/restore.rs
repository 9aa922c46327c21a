//! `quorate backup restore`: starts a new cluster with a state from an archive.
//!
//! This is `quorate backup extract` to a temporary file, followed by `quorate snapshot restore`.

use clap::Args;
use quorate_backup::{LaterAccess, Owner, TimelineId};
use quorate_network::identity;
use quorate_node::config::Config;
use serde::Serialize;

use super::extract::{StateArgs, extract};
use super::location::ArchiveArgs;
use super::moment::now_us;
use super::owner::{check_owner, cluster_keys};
use super::replay::{ThisHost, temporary_directory};
use crate::commands::snapshot::restore::{DecisionArg, Restore, RestoreOutput, RestoredAccessArgs};
use crate::error::{CliError, Result};
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::options::GlobalArgs;
use crate::snapshot_file::target::Target;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Rebuilds the state as `quorate backup extract` does, and writes it to the data directory of the
configuration, which must be empty. Without an option, restores the newest entry. This node is then
the only member of a new cluster. With its old configuration and identity, all clients and the
backup keep their keys. The list of clients is the newest one in the archive, so revocations hold.
The data of another cluster is restored only with --cluster.

Try it with --dry-run before you delete anything. Then stop all old nodes. Run the command on one
host only, as the user of the node.

Examples:
  quorate backup restore --from s3://backups/orders --config quorate.toml --dry-run
  quorate backup restore --from s3://backups/orders --config quorate.toml
  quorate backup restore --from s3://backups/orders --config quorate.toml --before 81204007";

#[derive(Debug, Args)]
pub(crate) struct BackupRestoreArgs {
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    source: ConfigSourceArgs,
    #[command(flatten)]
    access: RestoredAccessArgs,
    /// End a split as partition 1 does; pass it only where `quorate service restore` prints it
    #[arg(long, value_name = "DECISION")]
    split: Option<DecisionArg>,
    /// Restore to a temporary directory, and delete it again; the old nodes may still run
    #[arg(long)]
    dry_run: bool,
}

impl BackupRestoreArgs {
    /// Returns the arguments of a real restore of the state at a time.
    pub(crate) fn at(
        time_us: u64,
        archive: ArchiveArgs,
        source: ConfigSourceArgs,
        access: RestoredAccessArgs,
    ) -> Self {
        Self { state: StateArgs::at(time_us, archive), source, access, split: None, dry_run: false }
    }

    pub(crate) fn with_decision(self, split: Option<DecisionArg>) -> Self {
        Self { split, ..self }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BackupRestoreOutput {
    #[serde(flatten)]
    restored: RestoreOutput,
    /// The timeline from which the state comes. An archive has one for each history of the data.
    timeline: String,
    /// True if the archive had a hash from the cluster to compare with.
    hash_checked: bool,
    /// The name and the public key of the cluster whose data this is. Null if the archive has not recorded them.
    owner: Option<Owner>,
    dry_run: bool,
    /// The same result for people.
    #[serde(skip)]
    pub(crate) text: String,
}

pub(crate) async fn run(args: &BackupRestoreArgs, options: &GlobalArgs) -> Result {
    let output = restore(args, options).await?;
    print_result(&output, |output| output.text.clone(), options)
}

/// Extracts the selected state to a temporary snapshot file, and restores that file. `quorate service restore` also
/// calls this, so the caller prints the result.
pub(crate) async fn restore(
    args: &BackupRestoreArgs,
    options: &GlobalArgs,
) -> Result<BackupRestoreOutput> {
    let archive_source = args.state.archive.source(options)?;
    let mut config = read_config(&args.source)?.config;
    let directory = temporary_directory()?;
    if args.dry_run {
        check_identity(&config)?;
        config.node.data_dir = directory.path().join("data");
    }
    // Check that the data directory is empty, and keep nodes from starting in it. This comes before the long replay of
    // the log, so that an unsuitable directory fails early.
    let restore = Restore::begin(config.clone(), "the backup".to_owned()).await?;
    let restore = restore.with_decision(args.split.map(Into::into));

    let store = archive_source.open().await?;
    let reader = args.state.archive.reader(&*store).await?;
    let (archive, index) = args.state.find(&reader).await?;
    let timeline = archive.timeline;
    // The owner is the cluster whose data the timeline has. Only `--cluster` allows the data of a different cluster.
    if !args.state.archive.names_a_cluster()
        && let Some(owner) = archive.owner()
    {
        check_owner(timeline, owner, &config)?;
    }

    // The replay gets its temporary storage and its progress bar from `host`.
    let host = ThisHost::new(options)?;
    // The selected state has an old list of the clients that may connect. If the node uses such a list, read its later
    // changes too, so that a client that was revoked since then stays revoked.
    let later_access = if args.access.can_use_list(&config) {
        // The public keys of this cluster tell its lists from those of other clusters in the archive.
        let keys: Vec<[u8; 32]> = cluster_keys(&config).iter().map(|key| *key.as_bytes()).collect();
        LaterAccess::read(&reader, &host, timeline, index, &keys).await
    } else {
        LaterAccess::default()
    };
    let file = directory.path().join("snapshot");
    let target = Target::open(&file, options)?;
    let extracted = extract(&archive, index, &host, &file, &target).await?;
    // This fails if the later changes of the list could not be read, for example without the private key of the
    // archive. Check it only now: if the extraction fails too, the user should see that error.
    args.access.check_revocations(&later_access)?;
    let restored = restore.finish(&file, args.access, &later_access, options).await?;

    let outcome =
        if args.dry_run { dry_run_text(&restored, timeline, index) } else { restored.text() };
    let text = format!("{}\n{outcome}", extracted.remarks());
    Ok(BackupRestoreOutput {
        restored,
        timeline: extracted.timeline,
        hash_checked: extracted.hash_checked,
        owner: extracted.owner,
        dry_run: args.dry_run,
        text,
    })
}

/// Describes a successful dry run. `--cluster` also accepts a timeline, so the advice selects exactly this state.
fn dry_run_text(restored: &RestoreOutput, timeline: TimelineId, index: u64) -> String {
    format!(
        "{}The restore works. This was a dry run, which has changed nothing.\n\
         To restore this very state, pass --cluster {timeline} --entry {index}",
        restored.contents()
    )
}

/// Fails if the restored node could not start with its identity, for example because its certificate has expired.
fn check_identity(config: &Config) -> Result<()> {
    let Some(directory) = config.security.identity.as_deref() else { return Ok(()) };
    identity::check(directory, config.node.id, config.node.seat, now_us())
        .map_err(|error| CliError::input(error.to_string()).hint(error.hint))
}
