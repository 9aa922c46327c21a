//! The cluster, as the HTTP API of a node uses it.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_client::curve::SecretKey;
use quorate_client::{CurveTransport, NodeConnection, PlainTransport, Transport, TransportError};
use quorate_gateway::query_runner::Queries;
use quorate_protocol::v2::ClientMessage;
use quorate_raft::Consensus;
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::Driver;
use quorate_storage::state::{AppliedView, StateStore};

/// Returns the key of the cluster, which changes when an operator replaces it.
pub type ClusterKey = Arc<dyn Fn() -> Option<SecretKey> + Send + Sync>;

/// The node that serves the API, and the way to the others. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    pub driver: Driver,
    pub consensus: Consensus,
    /// Converts between JSON and payloads, and answers stale queries.
    pub queries: Queries,
    pub state: StateStore,
    pub apply_status: Arc<ApplyStatus>,
    /// `None` if connections are not encrypted.
    pub key: Option<ClusterKey>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("consensus", &self.consensus).finish_non_exhaustive()
    }
}

impl Cluster {
    /// Returns a view of the data that has the same active module as the leader, unless this node is far
    /// behind.
    pub(crate) async fn view_with_newest_module(&self) -> Arc<AppliedView> {
        self.apply_status.wait_for_activation().await;
        self.state.view()
    }

    /// Returns the client address of the leader, if this node knows it.
    pub(crate) fn leader(&self) -> Option<String> {
        let leader = self.consensus.leadership().leader?;
        self.consensus.members().remove(&leader).map(|member| member.client)
    }

    /// Returns the client addresses of all nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.consensus.members().into_values().map(|member| member.client).collect()
    }

    /// Returns a transport for connections on which this node acts for a client. `client` is the name
    /// of the client, if it has one.
    pub(crate) fn transport(&self, client: Option<&str>) -> ActingTransport {
        ActingTransport { key: self.key.clone(), client: client.unwrap_or_default().to_owned() }
    }
}

/// Opens connections on which a node acts for a client.
pub(crate) struct ActingTransport {
    key: Option<ClusterKey>,
    client: String,
}

impl Transport for ActingTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        // Without encryption, clients have no names.
        let Some(key) = self.key.as_ref().and_then(|key| key()) else {
            return PlainTransport.connect(endpoint);
        };
        let connecting = CurveTransport::new(key.public_key(), key).connect(endpoint);
        let act_for = ClientMessage::ActFor { client: self.client.clone() }.encode();
        Box::pin(async move {
            let connection = connecting.await?;
            if let Ok(frame) = act_for {
                // If the connection has ended already, the next message fails.
                let _ = connection.outgoing.send(frame).await;
            }
            Ok(connection)
        })
    }
}
