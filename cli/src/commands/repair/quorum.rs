//! `quorate repair quorum`: begins a new cluster with one node, after the majority was lost.

use std::sync::Arc;

use clap::Args;
use quorate_backup::{ClusterId, Directory, Keys, Reader};
use quorate_node::repair::new_cluster::{ForkError, Survivor};
use quorate_runtime::error_chain::ErrorChain;
use serde::Serialize;

use crate::commands::backup::location;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::local_node::data_dir::{NEXT_STEPS, open_data_dir};
use crate::local_node::runtime::driver;
use crate::options::{Format, GlobalArgs};
use crate::terminal::confirm::confirm;
use crate::terminal::output::{format_fields, print, print_result};

pub(crate) const HELP: &str = "\
Run it on every node that is left, while the node is stopped. It shows how much data the node has.
Then confirm it on the node with the newest data. The data of the other nodes cannot be used any
more, and all sessions end. With --archive, it refuses if the backup has newer data than the node.

Examples:
  quorate repair quorum --config quorate.toml --archive s3://backups/orders";

const ADVICE: &str = "
Compare the end of the log on all nodes that are left. Continue with the node that has the greatest
term, or the greatest entry if the terms are equal. It keeps its whole log. Commands that only lost
nodes have are gone, even if they were acknowledged.";
/// With an even number of voters, every majority includes a voter of each half.
const ADVICE_FOR_EVEN: &str = " If exactly half of the voters are left, no acknowledged\ncommand is lost, because every majority included one of them.";

const ARCHIVE_ADVICE: &str =
    "A backup may have such commands. If you run one, add --archive to compare it with this node.";

#[derive(Debug, Args)]
pub(crate) struct RepairQuorumArgs {
    #[command(flatten)]
    source: ConfigSourceArgs,
    /// The archive of `quorate backup run`: a directory, or s3://BUCKET/PREFIX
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
}

pub(crate) async fn run(args: &RepairQuorumArgs, options: &GlobalArgs) -> Result {
    let data_dir = read_config(&args.source, None)?.config.node.data_dir;
    let disk = Arc::new(open_data_dir(&data_dir, Slug::RecoveryRefused)?);
    let survivor = Survivor::inspect(disk, driver()?).await;
    let survivor = survivor.map_err(|error| refused(&error))?;
    let output = SurvivorOutput {
        node_id: survivor.node.to_string(),
        cluster_id: hex::encode(survivor.cluster),
        voters: survivor.voters.iter().map(u64::to_string).collect(),
        sessions: survivor.sessions,
        last_log_term: survivor.last.term.to_string(),
        last_log_index: survivor.last.index.to_string(),
        committed_index: survivor.committed.to_string(),
    };
    print_result(&output, SurvivorOutput::text, options)?;
    let verdict = match args.archive.as_deref().filter(|archive| !archive.is_empty()) {
        Some(archive) => {
            check_archive(archive, &survivor).await.map(|()| "The backup has no later entry.")
        }
        None => Ok(ARCHIVE_ADVICE),
    }?;
    if options.output == Format::Text {
        print(verdict)?;
    }
    let action = "this makes the node the only member of a new cluster, and ends all sessions. The \
                  data of the other nodes cannot be used any more";
    confirm(action, options)?;
    survivor.begin_cluster().await.map_err(|error| refused(&error))?;
    if options.output == Format::Text {
        print(NEXT_STEPS)?;
    }
    Ok(Exit::OK)
}

/// Fails if the archive can restore an entry that the node lacks. This needs no key.
async fn check_archive(archive: &str, survivor: &Survivor) -> Result<()> {
    const WITHOUT: &str = "to go on with this node all the same, pass --archive ''";
    let last_position = async {
        let store = location::open(archive, Directory::open)?;
        let cluster = ClusterId(survivor.cluster).to_string();
        let reader = Reader::open(&*store, Keys::default(), &cluster).await?;
        Ok::<_, CliError>(reader.current()?.last_position().await?)
    };
    let last = last_position.await.map_err(|error| error.hint(WITHOUT))?;
    let own = survivor.last;
    match last.filter(|(term, index)| (*term, *index) > (own.term, own.index) || *index > own.index)
    {
        None => Ok(()),
        Some((_, index)) => {
            let text =
                format!("the backup has entries up to {index}, and this node lacks some of them");
            Err(CliError::new(Exit::REFUSED, Slug::RecoveryRefused, text).hint(format!(
                "use a node with a longer log, or move the data of this one away and run `quorate backup restore`; {WITHOUT}"
            )))
        }
    }
}

impl SurvivorOutput {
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
        format!("{fields}\n{ADVICE}{}", if is_even { ADVICE_FOR_EVEN } else { "" })
    }
}

fn refused(error: &ForkError) -> CliError {
    CliError::new(Exit::REFUSED, Slug::RecoveryRefused, ErrorChain(error).to_string())
}
