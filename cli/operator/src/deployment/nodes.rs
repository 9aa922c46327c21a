//! The last step of a deployment: waits until the nodes have applied the activation.
//!
//! The activation is already committed. The wait only tells the user whether every node runs the new module.

use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{MemberInfo, Status};
use tokio::time::{Instant, sleep};

use crate::leader::LeaderClient;
use crate::waiting::Wait;
use crate::{AdminClient, CliError, Cluster, Exit, Progress, Result, Slug, UnconfirmedPolicy};

/// The backoff between two polls starts short, because nodes are usually quick. It doubles after each poll.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// Time for one node to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct NodeWait<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) progress: &'a dyn Progress,
    /// The name and version of the module, for the error message.
    pub(super) module_title: String,
    /// The log index of the activation.
    pub(super) index: u64,
    /// If false, all members must apply the activation.
    pub(super) is_majority_enough: bool,
}

/// The result of asking each member once.
#[derive(Default)]
struct PollResult {
    /// The ids of the members that have applied the activation.
    ready: Vec<String>,
    /// A line for each other member, with its log index or the reason why it does not answer.
    behind: Vec<String>,
}

impl PollResult {
    fn has_majority(&self) -> bool {
        self.ready.len() > self.behind.len()
    }
}

impl NodeWait<'_> {
    /// Polls the members until the deadline of `leader`. Returns the ids of those that have applied the activation.
    pub(super) async fn run(&self, leader: &mut LeaderClient) -> Result<Vec<String>> {
        let get_status = async |node: AdminClient| node.status().await;
        let mut newest = leader.request(UnconfirmedPolicy::Retry, get_status).await?;
        self.progress.begin(newest.members.len() as u64, "waiting for the nodes to apply it");
        let wait = Wait::for_work("the nodes to apply the activation");
        let mut backoff = BACKOFF_MIN;
        loop {
            let polled = self.poll(&mut newest).await;
            self.progress.set_position(polled.ready.len() as u64);
            if polled.behind.is_empty() || (self.is_majority_enough && polled.has_majority()) {
                self.progress.end();
                return Ok(polled.ready);
            }
            if Instant::now() + BACKOFF_MAX >= leader.deadline.get() {
                self.progress.end();
                return Err(self.not_everywhere(&polled.behind));
            }
            wait.set_failure(&polled.behind.join("\n"));
            sleep(backoff).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
        }
    }

    /// Asks the members that `newest` lists. `newest` is the status with the highest applied index so far. This
    /// method keeps it up to date, so that the next poll leaves out a member that has been removed meanwhile.
    async fn poll(&self, newest: &mut Status) -> PollResult {
        let members = newest.members.clone();
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let get_status =
            async |member: &MemberInfo| self.cluster.node(&member.admin, deadline).status().await;
        let statuses = join_all(members.iter().map(get_status)).await;

        let mut polled = PollResult::default();
        for (MemberInfo { id, .. }, status) in members.iter().zip(statuses) {
            let status = match status {
                Ok(status) => status,
                Err(error) => {
                    polled.behind.push(format!("node {id}: {error}"));
                    continue;
                }
            };
            // A node of a different cluster may have taken over the address.
            let is_same_cluster = status.cluster_id == newest.cluster_id;
            if !is_same_cluster || status.applied_index < self.index {
                polled.behind.push(format!("node {id} is at entry {}", status.applied_index));
                continue;
            }
            polled.ready.push(id.to_string());
            if status.applied_index >= newest.applied_index {
                *newest = status;
            }
        }
        polled
    }

    fn not_everywhere(&self, behind: &[String]) -> CliError {
        let text = format!(
            "{} is active since entry {}, but some nodes are behind\n  {}",
            self.module_title,
            self.index,
            behind.join("\n  ")
        );
        CliError::new(Exit::UNHEALTHY, Slug::ModuleNotEverywhere, text)
            .hint("these nodes follow by themselves; do not deploy again")
    }
}
