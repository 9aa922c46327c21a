//! Requests that every node can serve. They go to the next node if one does not answer.

use std::cmp::Reverse;

use hyper::StatusCode;
use quorate_admin_api::{ErrorBody, ErrorCode};
use quorate_client::Topology;
use tokio::time::Instant;

use crate::discovery::{admins_of, leader_of};
use crate::{AdminClient, CliError, Cluster, Discovery, RequestError, Result};

/// Advice if no node answers at its admin address.
pub(crate) const ADMIN_HINT: &str = "this machine must reach the admin addresses of the nodes\n\
                                     (`listen.advertise-admin`)";

/// Failed request to one of several nodes.
#[derive(Debug)]
pub(crate) enum NodeError {
    /// This node gave no answer, or is starting or stopping. Another node may answer.
    TryNext(String),
    /// This node refused, but another one may accept. If none does, the refusal is reported with its code and hint.
    Refused(ErrorBody),
    /// Every node would answer the same.
    Final(CliError),
}

impl From<RequestError> for NodeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(status, error) if status.is_client_error() => {
                Self::Final(error.into())
            }
            // A node that starts or stops is as good as absent.
            RequestError::Refused(_, error)
                if error.known_code() != Some(ErrorCode::NotRunning) =>
            {
                Self::Refused(error)
            }
            error => Self::TryNext(error.to_string()),
        }
    }
}

impl Cluster {
    /// Sends a request to the leader, or to another node if the leader does not answer. Warns unless a majority
    /// confirms that the node's data is current.
    pub async fn ask_any<T>(
        &self,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let deadline = self.deadline();
        self.discover(deadline).await?.ask_any_and_warn(deadline, send).await
    }

    /// Sends a request to the node that has applied the most entries. This works without a majority.
    pub async fn ask_newest<T>(
        &self,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let deadline = self.deadline();
        // Asking all nodes for their status may take a third of the time.
        let mut nodes = self.survey(share_of_time(deadline, 3)).await?.nodes;
        nodes.sort_by_key(|node| {
            let status = node.status.as_ref().ok();
            Reverse(status.map(|status| status.applied_index))
        });
        let admins: Vec<String> = nodes.into_iter().map(|node| node.member.admin).collect();
        self.first_answer(&admins, deadline, ADMIN_HINT, async |node| Ok(send(node).await?)).await
    }

    /// Like [`Self::first_answer`], for all members. The leader comes first, and loses its turn once it is replaced.
    pub(crate) async fn ask_in_turn<T>(
        &self,
        topology: &Topology,
        deadline: Instant,
        hint: &str,
        send: impl AsyncFn(AdminClient) -> Result<T, NodeError>,
    ) -> Result<T> {
        let send = async |node: AdminClient| match leader_of(topology) {
            Some(leader) if leader.admin == node.address => {
                let answer = self.unless_replaced(leader.node, &topology.members, send(node)).await;
                answer.map_err(|replaced| NodeError::TryNext(replaced.to_string()))?
            }
            _ => send(node).await,
        };
        self.first_answer(&admins_of(topology), deadline, hint, send).await
    }

    /// Sends a request to the nodes in this order, until one answers. `hint` is the advice if no node
    /// answers. If a node refuses, and no other one accepts, the error is that of the first refusal.
    pub(crate) async fn first_answer<T>(
        &self,
        admins: &[String],
        deadline: Instant,
        hint: &str,
        send: impl AsyncFn(AdminClient) -> Result<T, NodeError>,
    ) -> Result<T> {
        let mut failures = Vec::new();
        let mut first_refusal = None;
        for (asked, admin) in admins.iter().enumerate() {
            let node = self.node(admin, share_of_time(deadline, admins.len() - asked));
            match send(node).await {
                Ok(answer) => return Ok(answer),
                Err(NodeError::TryNext(why)) => failures.push(format!("{admin}: {why}")),
                Err(NodeError::Refused(error)) => {
                    failures.push(format!("{admin}: {}", error.message));
                    first_refusal.get_or_insert(error);
                }
                Err(NodeError::Final(error)) => return Err(error),
            }
        }
        let failures = failures.join("\n  ");
        if let Some(refusal) = first_refusal {
            return Err(ErrorBody { message: failures, ..refusal }.into());
        }
        let text = format!("no node answers at its admin address\n  {failures}");
        Err(CliError::unreachable(text).hint(hint))
    }
}

impl Discovery {
    /// Like [`Cluster::ask_any`], with the members that are known already.
    pub(crate) async fn ask_any_and_warn<T>(
        &self,
        deadline: Instant,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let send_and_warn = async |node: AdminClient| {
            let impatient = node.until(share_of_time(node.deadline, 2));
            let is_current = self.leader().is_some() && impatient.catch_up().await.is_ok();
            let answer = send(node).await;
            // "No such session" comes from the data too.
            let is_from_data =
                matches!(answer, Ok(_) | Err(RequestError::Refused(StatusCode::NOT_FOUND, _)));
            if is_from_data && !is_current {
                tracing::warn!(
                    "no majority has confirmed the answer in time, so it may come from old data"
                );
            }
            answer
        };
        self.ask_any(deadline, send_and_warn).await
    }
}

/// Returns the deadline for the first of `parts` equal parts of the remaining time. A silent node thus leaves time
/// for the others.
pub(crate) fn share_of_time(deadline: Instant, parts: usize) -> Instant {
    let now = Instant::now();
    let parts = u32::try_from(parts).unwrap_or(u32::MAX).max(1);
    now + deadline.saturating_duration_since(now) / parts
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn refusal_is_not_reported_as_silence() {
        let send = async |admin: AdminClient| {
            let error = ErrorBody {
                code: "busy".to_owned(),
                message: "too many snapshots".to_owned(),
                hint: Some("try again".to_owned()),
                leader: None,
                objections: Vec::new(),
            };
            Err::<(), _>(NodeError::from(match admin.address.as_str() {
                "busy" => RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, error),
                _ => RequestError::NotSent("refused".to_owned()),
            }))
        };
        // The node "dead" refuses the connection, and the node "busy" refuses the request.
        let admins = ["dead".to_owned(), "busy".to_owned()];
        let cluster = Cluster::new(Vec::new(), Duration::from_secs(9));
        let text = async |admins| {
            let error = cluster.first_answer(admins, cluster.deadline(), "network", &send).await;
            error.expect_err("no node accepts").text(false)
        };
        assert_eq!(
            text(&admins[..]).await,
            "error[not-applied]: dead: refused\n  busy: too many snapshots\n  hint: try again\n"
        );
        assert!(text(&admins[..1]).await.starts_with("error[unreachable]"));
    }
}
