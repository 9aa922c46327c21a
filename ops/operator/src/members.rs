//! Requests about one member of a cluster, which must be looked up first.

use std::time::Duration;

use quorate_admin_api::{Done, Drain, Role};
use tokio::time::{Instant, sleep};

use crate::leader::LeaderClient;
use crate::{
    AdminClient, CliError, Cluster, ErrorKind, RequestError, Result, Slug, UnconfirmedPolicy,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for a drained leader to find a successor.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(5);

/// A node's answer to a change of its drain.
#[derive(Debug)]
pub struct DrainOutcome {
    pub drain: Drain,
    /// The node is drained, but is not known to have given up its leadership.
    pub may_still_lead: bool,
}

impl Cluster {
    /// Removes a node, and waits until it is no member any more. Only then can its host be switched off safely.
    pub async fn remove_member(&self, id: u64) -> Result<Done> {
        let hint = "`quorate cluster status` shows the members";
        let mut leader = self.leader(self.deadline());
        let remove = async |node: AdminClient| node.remove_member(id).await;
        let done = leader.request(UnconfirmedPolicy::Unknown(hint), remove).await?;
        leader.deadline.allow(self.timeout());
        wait_until_gone(&mut leader, id).await.map_err(|why| {
            let text = format!("node {id} is to leave, but may still be a member: {why}");
            let hint = format!("keep it running until it stops by itself; {hint}");
            CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text).hint(hint)
        })?;
        Ok(done)
    }

    /// Keeps a node from leading, or lets it lead again. The request goes to the node itself, and needs no leader.
    pub async fn drain(&self, id: u64, drain: Drain) -> Result<DrainOutcome> {
        let deadline = self.deadline();
        let members = self.discover(deadline).await?.topology.members;
        let Some(member) = members.iter().find(|member| member.node.0 == id) else {
            let text = format!("the cluster has no node {id}");
            return Err(CliError::refused(Slug::MembersRefused, text)
                .hint("`quorate cluster status` shows the members"));
        };
        let admin = &member.admin;
        let answer = self.node(admin, deadline).drain(&drain).await;
        let drain = answer.map_err(|error| match error {
            RequestError::Refused(_, refusal) => refusal.into(),
            error => {
                CliError::unreachable(format!("node {id} does not answer at {admin}: {error}"))
            }
        })?;
        let may_still_lead = drain.drained && !self.wait_until_not_leading(admin).await;
        Ok(DrainOutcome { drain, may_still_lead })
    }

    /// Returns false if the node at this admin address has no successor in time.
    async fn wait_until_not_leading(&self, admin: &str) -> bool {
        let deadline = Instant::now() + TRANSFER_TIME_MAX.min(self.timeout());
        while Instant::now() < deadline {
            match self.node(admin, deadline).status().await {
                Ok(status) if status.role != Role::Leader => return true,
                Ok(status) if status.members.len() == 1 => return false,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        false
    }
}

/// Waits until the leader no longer lists the member. Returns the reason if that does not happen in time.
async fn wait_until_gone(leader: &mut LeaderClient, id: u64) -> Result<(), String> {
    loop {
        let list = async |node: AdminClient| node.members().await;
        let members = leader
            .request(UnconfirmedPolicy::Retry, list)
            .await
            .map_err(|error| error.message())?;
        if members.iter().all(|member| member.id != id) {
            return Ok(());
        }
        if Instant::now() + POLL_INTERVAL >= leader.deadline.get() {
            return Err("the leader has not finished the change".to_owned());
        }
        sleep(POLL_INTERVAL).await;
    }
}
