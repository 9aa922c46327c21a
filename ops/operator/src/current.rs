//! Reads that must include everything that the cluster has acknowledged.
//!
//! It is not enough to ask the node that is named as the leader. It may have been replaced, and if it is silent, a
//! lagging follower answers instead. So a majority confirms each of these reads, as it does for a query.

use std::time::Duration;

use quorate_admin_api::ErrorCode;
use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_protocol::v2::Consistency;
use tokio::time::{Instant, timeout_at};

use crate::any_node::{ADMIN_HINT, NodeError, share_of_time};
use crate::description::Described;
use crate::leader::no_leader;
use crate::retry::{Failed, repeat};
use crate::waiting::Wait;
use crate::{AdminClient, Cluster, Discovery, RequestError, Result};

/// The last attempt needs time for its answers, or it would report the nodes as unreachable.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(200);

impl Cluster {
    /// Sends a request to a node that has just caught up with a majority.
    pub(crate) async fn ask_current<T>(
        &self,
        deadline: Instant,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let send = async |node: AdminClient| match node.catch_up().await {
            Ok(()) => Ok(send(node).await?),
            Err(RequestError::Refused(_, error))
                if error.known_code() == Some(ErrorCode::NotLeader) =>
            {
                Err(NodeError::TryNext(error.message))
            }
            Err(error) => Err(error.into()),
        };
        let attempt = async |discovery: Discovery| {
            self.ask_in_turn(&discovery.topology, deadline, ADMIN_HINT, &send).await
        };
        self.retry_with_leader(deadline, attempt).await
    }

    /// Like [`Self::describe`], but with a linearizable query.
    pub(crate) async fn describe_current(&self, deadline: Instant) -> Result<Described> {
        let describe = async |discovery: &Discovery| {
            // This machine may reach the leader only at an endpoint that the user has given.
            for endpoint in discovery.session_endpoints() {
                let query = self.describe_at_leader(&endpoint);
                if let Ok(Some(result)) = timeout_at(share_of_time(deadline, 2), query).await {
                    return result;
                }
            }
            Err(no_leader("no majority confirms a leader, so the nodes may have old data"))
        };
        let attempt = async |discovery: Discovery| {
            let leader = discovery.leader().expect("an attempt has a leader").node;
            let members = &discovery.topology.members;
            let described = self.unless_replaced(leader, members, describe(&discovery)).await;
            described.map_err(|replaced| no_leader(&replaced.to_string()))?
        };
        self.retry_with_leader(deadline, attempt).await
    }

    /// Returns `None` if the node does not lead, or cannot answer now. Needs no session, which the module might refuse.
    async fn describe_at_leader(&self, endpoint: &str) -> Option<Result<Described>> {
        let connection = self.connect(endpoint).await.ok()?;
        let query = connection.query(1, None, Consistency::Linearizable, DESCRIBE_QUERY.to_vec());
        Some(Described::of(query.await.ok()?))
    }

    /// Waits until a node names a leader, and repeats `attempt` while that leader is unreachable or unconfirmed.
    async fn retry_with_leader<T>(
        &self,
        deadline: Instant,
        attempt: impl AsyncFn(Discovery) -> Result<T>,
    ) -> Result<T> {
        let wait = Wait::for_answer("a majority to confirm the leader");
        let with_leader = async |_| {
            // If no node answers at all, the endpoints are probably wrong.
            let discovery = self.discover(deadline).await.map_err(Failed::ForGood)?;
            if discovery.leader().is_none() {
                return Err(no_leader("no node leads, so the nodes may have old data").into());
            }
            Ok(attempt(discovery).await?)
        };
        repeat(wait, deadline - ATTEMPT_TIME_MIN, with_leader).await
    }
}
