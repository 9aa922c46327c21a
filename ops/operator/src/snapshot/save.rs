//! Saves one snapshot of a cluster: chooses the node, and moves on to the next one if a download fails.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_admin_api::{ErrorCode, SnapshotInfo, Status};
use quorate_core::snapshot::checked_payload;
use tokio::time::{Instant, sleep};

use super::NodeSnapshot;
use super::writer::{FinishError, SnapshotWriter, WrittenSnapshot};
use crate::any_node::{ADMIN_HINT, NodeError, share_of_time};
use crate::survey::Survey;
use crate::{AdminClient, CliError, Cluster, ErrorKind, Progress, RequestError, Result, Slug};

/// Time limit for one request to the node that writes the snapshot.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the nodes are asked again while none leads.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The nodes are asked again only if this much time is left, for the pause and the requests that follow it.
const RETRY_TIME_MIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct SavedSnapshot {
    /// Names the node and the last log entry.
    pub info: SnapshotInfo,
    pub written: WrittenSnapshot,
}

impl Cluster {
    /// Downloads a snapshot. A node must begin within the timeout, and may then take as long as it needs.
    ///
    /// Unless `stale` is set, the snapshot contains every command that was answered before, so this waits for a leader
    /// as a query does. `new_writer` is called once for each node that is tried.
    pub async fn save_snapshot<W: SnapshotWriter>(
        &self,
        stale: bool,
        new_writer: impl Fn() -> Result<W>,
        progress: &dyn Progress,
    ) -> Result<SavedSnapshot> {
        let download = Download { cluster: self, stale, new_writer: &new_writer, progress };
        let deadline = self.deadline();
        loop {
            // The survey asks all nodes for their status. It may take a third of the time.
            let survey = self.survey(share_of_time(deadline, 3)).await?;
            // Try again only if the cluster has no leader. A stale snapshot needs no leader, so it is tried only once.
            let error = match download.try_nodes(survey, deadline).await {
                Err(error) if error.slug() == Slug::NoLeader && !stale => error,
                result => return result,
            };
            if Instant::now() + RETRY_TIME_MIN >= deadline {
                return Err(
                    error.hint("if the majority is lost, --stale saves the data that is left")
                );
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

struct Download<'a, W> {
    cluster: &'a Cluster,
    stale: bool,
    new_writer: &'a dyn Fn() -> Result<W>,
    progress: &'a dyn Progress,
}

impl<W: SnapshotWriter> Download<'_, W> {
    /// Tries the leader first, and then the nodes with the newest data.
    async fn try_nodes(&self, mut survey: Survey, deadline: Instant) -> Result<SavedSnapshot> {
        if let Some(text) = survey.different_clusters() {
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::ClusterUnhealthy, text)
                .hint("stop the nodes of the wrong cluster, or leave them out of --endpoints"));
        }
        survey.nodes.sort_by_key(|node| Reverse(node.status.as_ref().ok().map(Preference::of)));
        let admins: Vec<String> =
            survey.nodes.iter().map(|node| node.member.admin.clone()).collect();
        let try_node = async |node: AdminClient| {
            let surveyed = survey.nodes.iter().find(|other| other.member.admin == node.address);
            if let Err(error) = &surveyed.expect("the address is from the survey").status {
                return Err(NodeError::from(error.clone()));
            }
            self.save_from(node).await
        };
        self.cluster.first_answer(&admins, deadline, ADMIN_HINT, try_node).await
    }

    /// Lets one node write a snapshot, downloads it, and deletes it at the node, even if the download has failed.
    async fn save_from(&self, node: AdminClient) -> Result<SavedSnapshot, NodeError> {
        let mut writer = (self.new_writer)().map_err(NodeError::Final)?;
        self.progress.begin(0, "waiting for the node to write the snapshot");
        let snapshot =
            NodeSnapshot::begin(node, self.stale, REQUEST_TIMEOUT).await.map_err(try_next)?;
        let copied = self.copy_chunks(&snapshot, &mut writer).await;
        snapshot.delete().await;
        if let Err(error) = copied {
            return Err(if writer.can_start_over() { error } else { incomplete(error) });
        }
        match writer.finish().await {
            Ok(written) => Ok(SavedSnapshot { info: snapshot.info, written }),
            Err(FinishError::Invalid(why)) => Err(NodeError::TryNext(why)),
            Err(FinishError::Destination(error)) => Err(NodeError::Final(error)),
        }
    }

    async fn copy_chunks(&self, snapshot: &NodeSnapshot, writer: &mut W) -> Result<(), NodeError> {
        // The number of chunks is known only once the node has written the whole snapshot.
        let chunks = match snapshot.info.chunks {
            Some(chunks) => chunks,
            None => snapshot.wait_until_written().await.map_err(try_next)?,
        };
        self.progress.begin(chunks, "downloading the snapshot");
        for number in 0..chunks {
            let chunk = snapshot.chunk(number).await.map_err(try_next)?;
            if checked_payload(number, &chunk).is_none() {
                return Err(NodeError::TryNext(format!("chunk {number} is damaged")));
            }
            writer.write(chunk).await.map_err(NodeError::Final)?;
            self.progress.set_position(number + 1);
        }
        Ok(())
    }
}

/// Orders the nodes: the greatest value is tried first. The fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    is_confirmed_leader: bool,
    applied_index: u64,
}

impl Preference {
    fn of(status: &Status) -> Self {
        Self {
            is_confirmed_leader: status.leader == Some(status.node_id),
            applied_index: status.applied_index,
        }
    }
}

/// Lets the caller try the next node after any error of a request. `NodeError::from` would make a status 4xx final.
fn try_next(error: RequestError) -> NodeError {
    match error {
        RequestError::Refused(_, mut refusal) => {
            // The user sees this refusal only if no other node gives a snapshot either. So turn "this node is not the
            // leader" into "there is no leader", after which `save_snapshot` tries again.
            if refusal.known_code() == Some(ErrorCode::NotLeader) {
                Slug::NoLeader.text().clone_into(&mut refusal.code);
            }
            NodeError::Refused(refusal)
        }
        error => NodeError::TryNext(error.to_string()),
    }
}

/// Makes an error final, for a writer that cannot take back what it has written, such as a pipe. Trying the next node
/// would not help, because it cannot continue the snapshot of this one.
fn incomplete(error: NodeError) -> NodeError {
    let why = match error {
        NodeError::Final(error) => return NodeError::Final(error),
        NodeError::TryNext(why) => why,
        NodeError::Refused(refusal) => refusal.message,
    };
    NodeError::Final(CliError::host(format!("the written snapshot is incomplete: {why}")))
}
