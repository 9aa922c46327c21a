//! `quorate repair quorum`: starts a new cluster with one node, after the majority was lost.
//!
//! The command works on the files of a stopped node, the *survivor*. It shows how much data the node has, compares that
//! with the backup, and changes the files only after a confirmation.

use std::sync::Arc;

use clap::Args;
use quorate_backup::{ClusterId, Directory, Keys, Reader};
use quorate_node::repair::new_cluster::{ForkError, Survivor};
use quorate_runtime::error_chain::ErrorChain;
use quorate_storage::LogPosition;
use serde::Serialize;

use crate::commands::backup::location;
use crate::commands::snapshot::restore::RestoredSplits;
use crate::error::{CliError, Exit, Result, Slug};
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::local_node::data_dir::{next_steps, open_data_dir};
use crate::local_node::runtime::driver;
use crate::options::{Format, GlobalArgs};
use crate::terminal::confirm::confirm;
use crate::terminal::output::{format_fields, print, print_result};

pub(crate) const HELP: &str = "\
Run it on every node that is left, while the node is stopped. It shows how much data the node has.
Then confirm it on the node with the newest data. The data of the other nodes cannot be used any
more, and all sessions end. It refuses if the backup has newer data than the node, or cannot be read.

Examples:
  quorate repair quorum --config quorate.toml
  quorate repair quorum --config quorate.toml --archive s3://backups/orders";

const ADVICE: &str = "
Compare the end of the log on all nodes that are left. Continue with the node that has the greatest
term, or the greatest entry if the terms are equal. It keeps its whole log. Commands that only lost
nodes have are gone, even if they were acknowledged.";
/// Follows [`ADVICE`] if the number of voters is even. Exactly half of them can then be left, and every majority
/// includes a voter of that half.
const ADVICE_FOR_EVEN: &str = " If exactly half of the voters are left, no acknowledged\ncommand is lost, because every majority included one of them.";

/// Follows [`ADVICE`], whose last sentence is about the commands that are gone.
const ARCHIVE_ADVICE: &str =
    "A backup may have such commands. If you run one, add --archive to compare it with this node.";
const SKIP_ARCHIVE_HINT: &str = "to continue with this node anyway, pass --archive ''";

#[derive(Debug, Args)]
pub(crate) struct RepairQuorumArgs {
    #[command(flatten)]
    source: ConfigSourceArgs,
    /// The archive of `quorate backup run`: a directory, s3://BUCKET/PREFIX, or '' for none. By
    /// default, the one that has reported to the node
    #[arg(long, value_name = "ARCHIVE", env = "QUORATE_ARCHIVE", hide_env_values = true)]
    archive: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SurvivorOutput {
    node_id: String,
    cluster_id: String,
    voters: Vec<String>,
    sessions: u64,
    last_log_term: String,
    last_log_index: String,
    committed_index: String,
    #[serde(flatten)]
    splits: RestoredSplits,
}

pub(crate) async fn run(args: &RepairQuorumArgs, options: &GlobalArgs) -> Result {
    let config = read_config(&args.source)?.config;
    let disk = Arc::new(open_data_dir(&config.node.data_dir, Slug::RecoveryRefused)?);
    let survivor = Survivor::inspect(disk, driver()?).await;
    let survivor = survivor.map_err(|error| refused(&error))?;
    print_result(&SurvivorOutput::new(&survivor), SurvivorOutput::text, options)?;
    let about_backup = match args.archive.as_deref().or(survivor.archive.as_deref()) {
        None | Some("") => ARCHIVE_ADVICE,
        Some(archive) => {
            check_archive(archive, &survivor).await?;
            "The backup has no later entry."
        }
    };
    if options.output == Format::Text {
        print(about_backup)?;
    }
    let action = "this makes the node the only member of a new cluster, and ends all sessions. The \
                  data of the other nodes cannot be used any more";
    confirm(action, options)?;
    survivor.begin_cluster().await.map_err(|error| refused(&error))?;
    if options.output == Format::Text {
        print(next_steps(&config))?;
    }
    Ok(Exit::OK)
}

/// Fails if the archive can restore an entry that the node lacks. This works even without the archive's private key.
async fn check_archive(archive: &str, survivor: &Survivor) -> Result<()> {
    let archived = last_archived(archive, ClusterId(survivor.cluster)).await;
    let Some(archived) = archived.map_err(|error| not_compared(archive, &error))? else {
        return Ok(());
    };
    // Positions compare by term first. So entry 90 of term 3 is later than entry 100 of term 2, although its log is
    // shorter. The indexes must therefore be compared too.
    let own = survivor.last;
    let has_all_entries = archived <= own && archived.index <= own.index;
    if has_all_entries {
        return Ok(());
    }
    let text = format!(
        "the backup has entries up to {}, and this node lacks some of them",
        archived.index
    );
    Err(CliError::refused(Slug::RecoveryRefused, text).hint(format!(
        "use a node with a longer log, or move the data of this one away and run `quorate backup restore`; {SKIP_ARCHIVE_HINT}"
    )))
}

fn not_compared(archive: &str, error: &CliError) -> CliError {
    let text = format!(
        "the backup in {archive} may have commands that this node lacks, but cannot be read: {}",
        error.message()
    );
    CliError::refused(Slug::RecoveryRefused, text).hint(format!(
        "set the variables AWS_* of the backup, or name a copy of the archive with --archive; {SKIP_ARCHIVE_HINT}"
    ))
}

/// Returns the newest entry that the archive has of this cluster.
async fn last_archived(archive: &str, cluster: ClusterId) -> Result<Option<LogPosition>> {
    let store = location::open(archive, Directory::open)?;
    let reader = Reader::open(&*store, Keys::default(), &cluster.to_string()).await?;
    Ok(reader.current()?.last_position().await?)
}

impl SurvivorOutput {
    fn new(survivor: &Survivor) -> Self {
        Self {
            node_id: survivor.node.to_string(),
            cluster_id: hex::encode(survivor.cluster),
            voters: survivor.voters.iter().map(u64::to_string).collect(),
            sessions: survivor.sessions,
            last_log_term: survivor.last.term.to_string(),
            last_log_index: survivor.last.index.to_string(),
            committed_index: survivor.committed.to_string(),
            splits: RestoredSplits::of(&survivor.splits, None),
        }
    }

    fn text(&self) -> String {
        let fields = format_fields(&[
            ("node", self.node_id.clone()),
            ("cluster", self.cluster_id.clone()),
            ("voters", self.voters.join(", ")),
            ("sessions", self.sessions.to_string()),
            (
                "end of the log",
                format!("term {}, entry {}", self.last_log_term, self.last_log_index),
            ),
            ("committed", format!("up to entry {}", self.committed_index)),
        ]);
        let is_even = self.voters.len().is_multiple_of(2);
        let splits = self.splits.text();
        format!("{fields}\n{splits}{ADVICE}{}", if is_even { ADVICE_FOR_EVEN } else { "" })
    }
}

fn refused(error: &ForkError) -> CliError {
    CliError::refused(Slug::RecoveryRefused, ErrorChain(error).to_string())
}
