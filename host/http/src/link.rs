//! The link from the HTTP API to the leader's gateway. It opens all connections, which speak the session protocol.
//!
//! There are two kinds of connections:
//!
//! - All commands of one client share a connection ([`CallConnection`]). It is in memory if this node leads, and
//!   otherwise a socket.
//! - The session of each event stream needs a connection of its own. There may be thousands, so these are channels
//!   within a few sockets ([`carriers`]).
//!
//! All of them share one window of [`credit`].

mod carriers;
mod credit;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::sessionless::{CallConnection, ENDED, LEADER_CHANGING};
use quorate_client::{
    CurveTransport, NodeConnection, PlainNodeTransport, Transport, TransportError,
};
use quorate_gateway::acting_for::ActingFor;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::Caller;
use quorate_gateway::local_connections::LocalConnection;
use quorate_gateway::negotiation::offer_revision;
use quorate_raft::types::NodeId;
use tokio::time::timeout;

use self::carriers::Carriers;
pub(crate) use self::credit::CommandCredit;
use self::credit::{Framing, OwedCredit, Window};
use crate::cluster::Cluster;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
pub(crate) const NO_LEADER: &str = "the cluster has no leader";

type Connecting = BoxFuture<'static, Result<NodeConnection, TransportError>>;

#[derive(Debug)]
pub(crate) struct LeaderLink {
    pub(crate) cluster: Cluster,
    window: Window,
    /// The sockets that the channels of streams share.
    carriers: Arc<Carriers>,
    /// The connection for the commands of each client.
    calls: Mutex<BTreeMap<ActingFor, ToLeader>>,
    /// Held while a connection for calls is opened. Otherwise each request that has waited for a new leader would open
    /// one of its own.
    connecting: tokio::sync::Mutex<()>,
}

/// A connection for calls, and the leader for which it was opened.
#[derive(Debug)]
struct ToLeader {
    leader: NodeId,
    connection: Arc<CallConnection>,
}

impl ToLeader {
    fn reaches(&self, leader: NodeId) -> bool {
        self.leader == leader && self.connection.is_open()
    }
}

impl LeaderLink {
    /// The channels use at most `sockets_max` sockets.
    pub(crate) fn new(cluster: &Cluster, budget: &AnswerBudget, sockets_max: usize) -> Arc<Self> {
        let window = Window { node: cluster.local_node.name().node, budget: budget.clone() };
        let for_sockets = cluster.clone();
        let for_leader = cluster.clone();
        let carriers = Carriers::new(
            Box::new(move |endpoint| open_socket(&for_sockets, endpoint)),
            Box::new(move || for_leader.leader()),
            window.clone(),
            cluster.driver.clone(),
            sockets_max,
        );
        Arc::new(Self {
            cluster: cluster.clone(),
            window,
            carriers,
            calls: Mutex::default(),
            connecting: tokio::sync::Mutex::new(()),
        })
    }

    /// Returns the transport for a session of `client`, the HTTP client on whose behalf this node talks to the leader.
    pub(crate) fn for_session(self: &Arc<Self>, client: &ActingFor) -> SessionTransport {
        SessionTransport { link: Arc::clone(self), client: client.clone() }
    }

    /// Returns the connection for the commands of `client`, or the reason why there is none.
    pub(crate) async fn for_calls(
        &self,
        client: &ActingFor,
    ) -> Result<Arc<CallConnection>, String> {
        let leader = self.cluster.consensus.leadership().leader.ok_or(NO_LEADER)?;
        if let Some(connection) = self.find_for_calls(leader, client) {
            return Ok(connection);
        }
        let opening = Box::pin(timeout(CONNECT_TIME_MAX, self.open_for_calls(leader, client)));
        opening.await.map_err(|_| "cannot connect to the leader")?
    }

    fn find_for_calls(&self, leader: NodeId, client: &ActingFor) -> Option<Arc<CallConnection>> {
        let calls = self.calls.lock();
        calls
            .get(client)
            .filter(|kept| kept.reaches(leader))
            .map(|kept| Arc::clone(&kept.connection))
    }

    /// Connects to the leader, names the client, and keeps the connection for the client's later calls.
    async fn open_for_calls(
        &self,
        leader: NodeId,
        client: &ActingFor,
    ) -> Result<Arc<CallConnection>, String> {
        let _connecting = self.connecting.lock().await;
        // Another request may have connected while this one waited for the lock.
        if let Some(connection) = self.find_for_calls(leader, client) {
            return Ok(connection);
        }
        let leadership = self.cluster.consensus.leadership();
        if leadership.leader != Some(leader) {
            return Err(LEADER_CHANGING.to_owned());
        }
        let endpoint = self.cluster.consensus.client_address(leader).ok_or(NO_LEADER)?;
        let mut node_connection = match &self.cluster.local_connections {
            Some(local) if leadership.is_leader => {
                // Appear to the gateway as a socket of this node would: with the key of a node, or with none.
                let caller = if self.cluster.key.is_some() { Some(Caller::node()) } else { None };
                let LocalConnection { requests, responses } = local.connect(caller);
                NodeConnection { outgoing: requests, incoming: responses }
            }
            _ => open_socket(&self.cluster, endpoint).await.map_err(|error| error.to_string())?,
        };
        let owed = self.window.join(&mut node_connection, Framing::Whole).await.ok_or(ENDED)?;
        self.act_for(client, &node_connection).await;
        // Tell the leader which revision of the protocol this node knows.
        node_connection.outgoing.send(offer_revision()).await.map_err(|_| ENDED)?;
        let connection = Arc::new(self.start_reading(node_connection, Arc::new(owed)));
        let mut calls = self.calls.lock();
        // Forget the connections that have ended, or that lead to an earlier leader.
        calls.retain(|_, other| other.reaches(leader));
        calls.insert(client.clone(), ToLeader { leader, connection: Arc::clone(&connection) });
        Ok(connection)
    }

    /// Starts the task that reads the responses, and returns their credit.
    fn start_reading(&self, connection: NodeConnection, owed: Arc<OwedCredit>) -> CallConnection {
        let to_leader = connection.outgoing.clone();
        let for_reader = Arc::clone(&owed);
        let (connection, reader) =
            CallConnection::observed(connection, move |frame| for_reader.count(frame));
        self.cluster.driver.task(async move {
            let returning = async {
                loop {
                    // If the connection has ended, the reader notices that, and fails the waiting calls.
                    let _ = to_leader.send(owed.next_return().await).await;
                }
            };
            tokio::select! {
                biased;
                () = reader => {}
                _ = returning => {}
            }
        });
        connection
    }

    /// Tells the leader for which client this node uses a connection. Does nothing without encryption, because clients
    /// have no names then.
    async fn act_for(&self, client: &ActingFor, connection: &NodeConnection) {
        if self.cluster.key.is_none() {
            return;
        }
        for frame in client.messages().filter_map(|message| message.encode().ok()) {
            // If the connection has ended already, the next message fails.
            let _ = connection.outgoing.send(frame).await;
        }
    }
}

/// Connects to the client port of a node, with the key of the cluster if there is one.
fn open_socket(cluster: &Cluster, endpoint: String) -> Connecting {
    if let Some(simulated) = &cluster.transport {
        return simulated.connect(endpoint);
    }
    match cluster.key.as_ref().and_then(|current_key| current_key()) {
        // All nodes have the same key, so it is also the key of the server.
        Some(key) => CurveTransport::new(key.public_key(), key).connect(endpoint),
        None => PlainNodeTransport.connect(endpoint),
    }
}

/// Lets a [`quorate_client::Client`] use the link.
#[derive(Clone)]
pub(crate) struct SessionTransport {
    link: Arc<LeaderLink>,
    client: ActingFor,
}

impl Transport for SessionTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        let Self { link, client } = self.clone();
        let channel = link.carriers.open_channel(endpoint);
        Box::pin(async move {
            link.act_for(&client, &channel).await;
            Ok(channel)
        })
    }
}
