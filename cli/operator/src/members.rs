//! Requests about one member of a cluster, which must be looked up first.

use quorate_admin_api::{Drain, Status};

use crate::{AdminClient, CliError, Cluster, Exit, RequestError, Result, Slug, UnconfirmedPolicy};

impl Cluster {
    /// Keeps a node from leading, or lets it lead again. The request goes to the node itself, and needs no leader.
    pub async fn drain(&self, id: u64, drain: Drain) -> Result<Drain> {
        let deadline = self.deadline();
        let members = self.discover(deadline).await?.topology.members;
        let Some(member) = members.iter().find(|member| member.node.0 == id) else {
            let text = format!("the cluster has no node {id}");
            return Err(CliError::new(Exit::REFUSED, Slug::MembersRefused, text)
                .hint("`quorate cluster status` shows the members"));
        };
        let admin = &member.admin;
        let answer = self.node(admin, deadline).drain(&drain).await;
        answer.map_err(|error| match error {
            RequestError::Refused(_, refusal) => refusal.into(),
            error => {
                CliError::unreachable(format!("node {id} does not answer at {admin}: {error}"))
            }
        })
    }

    /// Returns the id of a member that has the Raft address `raft`, and that answers the leader. A new node must not be
    /// given such an address, unless it replaces this member, which the caller then names in `except`.
    ///
    /// `status`, the status of any node, supplies the addresses of the members.
    pub async fn running_member_at(
        &self,
        raft: &str,
        except: Option<u64>,
        status: &Status,
    ) -> Result<Option<u64>> {
        for member in &status.members {
            if Some(member.id) == except || !member.raft.eq_ignore_ascii_case(raft) {
                continue;
            }
            let list = async |node: AdminClient| node.members().await;
            let leaders_list = self.ask_leader(UnconfirmedPolicy::Retry, list).await?;
            if leaders_list.iter().any(|listed| listed.id == member.id && listed.answers) {
                return Ok(Some(member.id));
            }
        }
        Ok(None)
    }
}
