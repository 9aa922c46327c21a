//! The cluster, as the HTTP API of a node uses it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::curve::SecretKey;
use quorate_client::{CurveTransport, NodeConnection, PlainTransport, Transport, TransportError};
use quorate_core::{levels, query};
use quorate_gateway::client_socket::Caller;
use quorate_gateway::converter::Converter;
use quorate_gateway::live_queries::LiveQueries;
use quorate_gateway::local_connections::LocalConnections;
use quorate_gateway::module_queries::Queries;
use quorate_protocol::v2::ClientMessage;
use quorate_raft::Consensus;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_storage::state::{AppliedView, StateStore};
use tokio::sync::watch;

/// A follower that has heard nothing from a leader for longer may have missed an activation.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Returns the key of the cluster, which changes when an operator replaces it.
pub type ClusterKey = Arc<dyn Fn() -> Option<SecretKey> + Send + Sync>;

/// The node that serves the API, and the way to the others. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    pub driver: Driver,
    pub consensus: Consensus,
    pub converter: Converter,
    /// Answers stale queries.
    pub queries: Queries,
    pub live_queries: LiveQueries,
    pub state: StateStore,
    pub apply_status: Arc<ApplyStatus>,
    /// Has the node's verdict while it has lacked a majority for longer than an election takes.
    pub lost_majority: watch::Receiver<Option<String>>,
    /// `None` if connections are not encrypted.
    pub key: Option<ClusterKey>,
    /// Connections to the gateway of this node. `None` in tests without sockets, which use `transport`.
    pub local_connections: Option<Arc<LocalConnections>>,
    /// Replaces the network in a simulation.
    pub transport: Option<Arc<dyn Transport>>,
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

    /// Waits until this node has applied the entry at `index`. Cancel-safe.
    pub(crate) async fn wait_until_applied(&self, index: u64) {
        // The sender lives as long as `self`.
        let _ = self.apply_status.applied().wait_for(|applied| *applied >= index).await;
    }

    /// Waits until this node has the same active module as the leader. Returns false if it cannot know,
    /// because it has not heard from a leader lately. Cancel-safe.
    pub(crate) async fn catch_up(&self) -> bool {
        if self.consensus.leadership().is_leader {
            return self.consensus.read_index().await.is_ok();
        }
        let heard = self.apply_status.index_with_leaders_module();
        let heard = heard.filter(|(_, at)| self.driver.now() < *at + SILENCE_MAX);
        let Some((index, _)) = heard else { return false };
        self.wait_until_applied(index).await;
        true
    }

    /// Returns the reason why a request should not wait for a leader.
    pub(crate) fn lost_majority(&self) -> Option<String> {
        self.lost_majority.borrow().clone()
    }

    /// Returns true if all members can serve users.
    pub(crate) fn supports_users(&self) -> bool {
        query::levels(&*self.state.view()).is_ok_and(|levels| levels.core >= levels::USERS)
    }

    /// Returns the client address of the leader, if this node knows it.
    pub(crate) fn leader(&self) -> Option<String> {
        let leader = self.consensus.leadership().leader?;
        self.consensus.client_address(leader)
    }

    /// Returns the client addresses of all nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.consensus.members().into_values().map(|member| member.client).collect()
    }

    /// Returns the transport for commands and queries to `leader`, which may be this node.
    pub(crate) fn transport_to(&self, leader: NodeId) -> Arc<dyn Transport> {
        let leadership = self.consensus.leadership();
        match &self.local_connections {
            Some(connections) if leadership.is_leader && leadership.leader == Some(leader) => {
                let caller = self.key.is_some().then(Caller::node);
                Arc::new(LocalTransport { connections: connections.clone(), caller })
            }
            _ => self.node_transport(),
        }
    }

    /// Returns the transport for connections of this node to the client ports of the cluster.
    pub(crate) fn node_transport(&self) -> Arc<dyn Transport> {
        self.transport.clone().unwrap_or_else(|| Arc::new(NodeTransport(self.key.clone())))
    }

    /// Returns a transport on whose connections this node acts for a client. `client` is the name of the
    /// client, if it has one.
    pub(crate) fn acting_for(
        &self,
        client: Option<&str>,
        transport: Arc<dyn Transport>,
    ) -> ActingTransport {
        // Without encryption, clients have no names.
        let client = self.key.as_ref().map(|_| client.unwrap_or_default().to_owned());
        ActingTransport { transport, client }
    }
}

/// Opens connections with the key of the cluster, if there is one.
struct NodeTransport(Option<ClusterKey>);

impl Transport for NodeTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        match self.0.as_ref().and_then(|key| key()) {
            Some(key) => CurveTransport::new(key.public_key(), key).connect(endpoint),
            None => PlainTransport.connect(endpoint),
        }
    }
}

/// Opens connections to the gateway of this node, whatever the endpoint.
struct LocalTransport {
    connections: Arc<LocalConnections>,
    caller: Option<Caller>,
}

impl Transport for LocalTransport {
    fn connect(&self, _: String) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let (outgoing, incoming) = self.connections.connect(self.caller.clone());
        Box::pin(async { Ok(NodeConnection { outgoing, incoming }) })
    }
}

/// Opens connections on which a node acts for a client.
pub(crate) struct ActingTransport {
    transport: Arc<dyn Transport>,
    client: Option<String>,
}

impl Transport for ActingTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let connecting = self.transport.connect(endpoint);
        let act_for = self.client.clone().map(|client| ClientMessage::ActFor { client }.encode());
        Box::pin(async move {
            let connection = connecting.await?;
            if let Some(Ok(frame)) = act_for {
                // If the connection has ended already, the next message fails.
                let _ = connection.outgoing.send(frame).await;
            }
            Ok(connection)
        })
    }
}
