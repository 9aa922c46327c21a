//! `quorate snapshot save`: saves the data of a node to a file.

mod target;

use std::cmp::Reverse;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_admin_api::{ErrorBody, ErrorCode, SnapshotInfo, Status};
use quorate_core::snapshot::checked_payload;
use serde::Serialize;
use tokio::time::{Instant, sleep};

pub(crate) use self::target::Target;
use crate::client::admin_api::AdminClient;
use crate::client::any_node::{ADMIN_HINT, NodeError, first_answer, share_of_time};
use crate::client::http::RequestError;
use crate::client::survey::Survey;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::print_result;
use crate::terminal::progress::Progress;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
The file contains all replicated data, with sessions and modules. Protect it like the disks of the
nodes. Only its owner can read it. Tests can start from it (docs/reference/rust.md), and
`quorate module run` can try an upgrade on it.

The snapshot contains every command that was answered before. This needs a majority of the nodes.

Examples:
  quorate snapshot save today.snapshot
  quorate snapshot save - | gzip > today.snapshot.gz
  quorate snapshot save last.snapshot --stale";

/// Time limit for one response of the node that writes the snapshot.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two questions whether the snapshot is written.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// Pause before the nodes are asked again while none leads.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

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
    /// Unknown for a stream, which cannot be read again.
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
    let target = Target::open(&args.file, options)?;
    let download = Download { args, target, progress: Progress::new(options) };
    let mut signals = Signals::new()?;
    let saved = tokio::select! {
        saved = download.run(options) => saved?,
        // The temporary file is deleted.
        exit = signals.next() => return Ok(exit),
    };
    download.progress.end();
    if args.stale {
        tracing::warn!("the snapshot may lack acknowledged commands, because of --stale");
    }
    match (download.target.is_stream(), options.output) {
        (false, _) => return print_result(&saved, SnapshotOutput::text, options),
        (true, Format::Text) => eprintln!("{}", saved.text()),
        (true, Format::Json) => eprintln!("{}", serde_json::json!(saved)),
    }
    Ok(Exit::OK)
}

/// Downloads a snapshot to a file without a name, which vanishes however the process ends.
pub(crate) async fn to_temporary_file(stale: bool, options: &GlobalArgs) -> Result<File> {
    let args = SnapshotSaveArgs { file: std::env::temp_dir(), stale };
    let (target, file) = Target::temporary(&args.file)?;
    Download { args: &args, target, progress: Progress::new(options) }.run(options).await?;
    Ok(file)
}

struct Download<'a> {
    args: &'a SnapshotSaveArgs,
    target: Target,
    progress: Progress,
}

impl Download<'_> {
    /// Waits for a leader, as a query does.
    async fn run(&self, options: &GlobalArgs) -> Result<SnapshotOutput> {
        let deadline = Instant::now() + options.timeout;
        loop {
            let survey = Survey::take(options, share_of_time(deadline, 3)).await?;
            match self.ask_nodes(survey, deadline).await {
                Err(error) if error.slug() == Slug::NoLeader && !self.args.stale => {
                    if Instant::now() + 4 * RETRY_PAUSE >= deadline {
                        return Err(error
                            .hint("if the majority is lost, --stale saves the data that is left"));
                    }
                    sleep(RETRY_PAUSE).await;
                }
                saved => return saved,
            }
        }
    }

    /// Asks the leader first, and then the nodes with the newest data.
    async fn ask_nodes(&self, mut survey: Survey, deadline: Instant) -> Result<SnapshotOutput> {
        if let Some(text) = survey.different_clusters() {
            return Err(CliError::new(Exit::UNHEALTHY, Slug::ClusterUnhealthy, text)
                .hint("stop the nodes of the wrong cluster, or leave them out of --endpoints"));
        }
        let rank =
            |it: &Status| (it.health.is_some() && it.leader == Some(it.node_id), it.applied_index);
        survey.nodes.sort_by_key(|node| Reverse(node.status.as_ref().ok().map(rank)));
        let admins: Vec<String> =
            survey.nodes.iter().map(|node| node.member.admin.clone()).collect();
        let save = async |admin: AdminClient| {
            let node = survey.nodes.iter().find(|node| node.member.admin == admin.address);
            let status = node.expect("the address is from the survey").status.as_ref();
            if status.map_err(Clone::clone)?.health.is_none() && !self.args.stale {
                confirm_old_node(&admin).await?;
            }
            self.save(&admin).await
        };
        first_answer(&admins, deadline, ADMIN_HINT, save).await
    }

    /// Saves the snapshot of one node. The node must begin before the deadline. Then it may take as long
    /// as it needs.
    async fn save(&self, admin: &AdminClient) -> Result<SnapshotOutput, NodeError> {
        let mut writer = self.target.writer()?;
        self.progress.begin(0, "waiting for the node to write the snapshot");
        let snapshot = admin.begin_snapshot(self.args.stale).await.map_err(try_next)?;
        let downloaded = async {
            let chunks = wait_until_written(admin, &snapshot).await?;
            self.progress.begin(chunks, "downloading the snapshot");
            for number in 0..chunks {
                let chunk =
                    admin.until(response_deadline()).snapshot_chunk(&snapshot, number).await;
                let chunk = chunk.map_err(try_next)?;
                if checked_payload(number, &chunk).is_none() {
                    return Err(NodeError::TryNext(format!("chunk {number} is damaged")));
                }
                writer.write(chunk).await?;
                self.progress.set_position(number + 1);
            }
            Ok(())
        }
        .await;
        // If this fails, the node deletes the snapshot a minute later.
        let _ = admin.until(response_deadline()).delete_snapshot(&snapshot).await;
        downloaded.map_err(|error| writer.abandon(error))?;
        let (keys, bytes) = writer.finish().await?;
        Ok(SnapshotOutput {
            file: self.args.file.display().to_string(),
            node_id: snapshot.node_id.to_string(),
            index: snapshot.index.to_string(),
            term: snapshot.term.to_string(),
            keys,
            bytes,
            stale: self.args.stale,
        })
    }
}

/// Lets a majority confirm a node of 0.1.1 as the leader. Such a node does not ask by itself before a
/// snapshot, but before it lists the members.
async fn confirm_old_node(admin: &AdminClient) -> Result<(), NodeError> {
    match admin.members().await {
        Err(RequestError::Refused(_, error)) if crate::error::is_too_old(&error) => {
            let text = "the node is too old to confirm that its data is current";
            Err(NodeError::Final(
                CliError::new(Exit::REFUSED, Slug::NodeTooOld, text).hint("add --stale"),
            ))
        }
        // Such a node waits for its majority.
        Err(RequestError::NoAnswer(why)) => Err(NodeError::Refused(ErrorBody {
            code: Slug::NoLeader.text().to_owned(),
            message: format!("no majority confirms that its data is current: {why}"),
            hint: None,
            leader: None,
        })),
        listed => listed.map(drop).map_err(try_next),
    }
}

/// Returns the number of chunks.
async fn wait_until_written(
    admin: &AdminClient,
    snapshot: &SnapshotInfo,
) -> Result<u64, NodeError> {
    let mut chunks = snapshot.chunks;
    loop {
        if let Some(chunks) = chunks {
            return Ok(chunks);
        }
        sleep(POLL_PAUSE).await;
        let current = admin.until(response_deadline()).snapshot(snapshot).await;
        chunks = current.map_err(try_next)?.chunks;
    }
}

fn response_deadline() -> Instant {
    Instant::now() + RESPONSE_TIMEOUT
}

/// Lets the caller try the next node after any error. If every node says that it does not lead, the
/// cluster has no leader.
fn try_next(error: RequestError) -> NodeError {
    match error {
        RequestError::Refused(_, mut error) => {
            if error.known_code() == Some(ErrorCode::NotLeader) {
                Slug::NoLeader.text().clone_into(&mut error.code);
            }
            NodeError::Refused(error)
        }
        error => NodeError::TryNext(error.to_string()),
    }
}
