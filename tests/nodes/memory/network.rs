//! The network between nodes in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_raft::network::{Caller, Lane, Link, LinkError, Service, Transport};
use quorate_raft::rpc::{Envelope, Kind};
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Driver;
use tokio::sync::{oneshot, watch};

use super::start::raft_address;

/// The network, as one node sees it. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct MemoryNetwork {
    /// Running nodes by address.
    listeners: Arc<Mutex<BTreeMap<String, Listener>>>,
    isolated: Arc<Mutex<BTreeSet<String>>>,
    /// Nodes whose appends are lost.
    without_appends: Arc<Mutex<BTreeSet<String>>>,
    /// Answers to appends are delayed from the first of these addresses to the second.
    delayed: watch::Sender<BTreeSet<[String; 2]>>,
    lost_calls: Arc<Mutex<Option<Kind>>>,
    lost_response: Arc<Mutex<Option<Kind>>>,
    repeated_call: Arc<Mutex<Option<Kind>>>,
    /// Number of calls of each kind.
    calls: Arc<Mutex<BTreeMap<u8, u32>>>,
    /// Address of this node.
    own: String,
}

type Connection = (Arc<dyn Service>, Driver, watch::Receiver<()>);

#[derive(Debug)]
struct Listener {
    service: Arc<dyn Service>,
    driver: Driver,
    /// Dropping this breaks all connections to the node.
    connections: watch::Sender<()>,
}

impl MemoryNetwork {
    pub fn of(&self, node: NodeId) -> Self {
        Self { own: raft_address(node), ..self.clone() }
    }

    fn service(&self, address: &str) -> Result<Arc<dyn Service>, LinkError> {
        self.connect(address).map(|(service, ..)| service)
    }

    /// Returns the service at an address, and the driver of its node. The receiver ends when the
    /// connection breaks.
    fn connect(&self, address: &str) -> Result<Connection, LinkError> {
        let isolated = self.isolated.lock().unwrap();
        let is_blocked = isolated.contains(address) || isolated.contains(&self.own);
        let listeners = self.listeners.lock().unwrap();
        let listener = listeners.get(address).filter(|_| !is_blocked);
        let listener = listener.ok_or_else(|| LinkError::Unreachable {
            address: address.to_owned(),
            reason: "connection refused".to_owned(),
        })?;
        let connection = listener.connections.subscribe();
        Ok((Arc::clone(&listener.service), listener.driver.clone(), connection))
    }

    fn connections(&self, address: &str) -> Option<watch::Receiver<()>> {
        let listeners = self.listeners.lock().unwrap();
        listeners.get(address).map(|listener| listener.connections.subscribe())
    }

    /// Separates a node from all others.
    pub fn isolate(&self, node: NodeId) {
        self.isolated.lock().unwrap().insert(raft_address(node));
    }

    /// Loses all appends and heartbeats from a node.
    pub fn lose_appends(&self, node: NodeId) {
        self.without_appends.lock().unwrap().insert(raft_address(node));
    }

    fn loses_appends(&self) -> bool {
        self.without_appends.lock().unwrap().contains(&self.own)
    }

    /// Delays the answers of a node to appends, until [`Self::deliver_answers`].
    pub fn delay_answers(&self, from: NodeId, to: NodeId) {
        self.delayed.send_if_modified(|delayed| delayed.insert([from, to].map(raft_address)));
    }

    /// Delivers the delayed answers of a node, even if the leader is isolated by now.
    pub fn deliver_answers(&self, from: NodeId, to: NodeId) {
        self.delayed.send_if_modified(|delayed| delayed.remove(&[from, to].map(raft_address)));
    }

    /// Loses all calls of this kind, until it is called with `None`.
    pub fn lose_calls(&self, kind: Option<Kind>) {
        *self.lost_calls.lock().unwrap() = kind;
    }

    /// Loses the next response to a call of this kind.
    pub fn lose_response(&self, kind: Kind) {
        *self.lost_response.lock().unwrap() = Some(kind);
    }

    /// Delivers the next call of this kind twice. TCP does so if a connection breaks before the
    /// response.
    pub fn repeat_call(&self, kind: Kind) {
        *self.repeated_call.lock().unwrap() = Some(kind);
    }

    /// Returns the number of calls of this kind that have arrived.
    pub fn calls(&self, kind: Kind) -> u32 {
        self.calls.lock().unwrap().get(&(kind as u8)).copied().unwrap_or(0)
    }

    /// Connects isolated nodes again, and delivers appends.
    pub fn heal(&self) {
        self.isolated.lock().unwrap().clear();
        self.without_appends.lock().unwrap().clear();
    }

    pub fn serve(&self, address: &str, service: Arc<dyn Service>, driver: Driver) {
        let listener = Listener { service, driver, connections: watch::Sender::new(()) };
        self.listeners.lock().unwrap().insert(address.to_owned(), listener);
    }

    /// Removes a node that ends, and breaks its connections.
    pub fn remove(&self, address: &str) {
        self.listeners.lock().unwrap().remove(address);
    }
}

impl Transport for MemoryNetwork {
    fn link(&self, _node: NodeId, member: &Member) -> Arc<dyn Link> {
        Arc::new(MemoryLink { network: self.clone(), address: member.raft.clone() })
    }
}

#[derive(Debug, Clone)]
struct MemoryLink {
    network: MemoryNetwork,
    address: String,
}

impl MemoryLink {
    fn broken(&self, reason: String) -> LinkError {
        let address = self.address.clone();
        LinkError::Broken { address, reason }
    }
}

impl Link for MemoryLink {
    fn call(&self, _lane: Lane, frame: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let link = self.clone();
        Box::pin(async move {
            let kind = Envelope::decode(&frame).unwrap().0.kind;
            let network = &link.network;
            let is_lost_append = kind == Kind::Append && network.loses_appends();
            if is_lost_append || *network.lost_calls.lock().unwrap() == Some(kind) {
                return Err(link.broken("lost".to_owned()));
            }
            let service = network.service(&link.address)?;
            *network.calls.lock().unwrap().entry(kind as u8).or_default() += 1;
            if network.repeated_call.lock().unwrap().take_if(|repeated| *repeated == kind).is_some()
            {
                let _lost = Arc::clone(&service).call(Caller::Unproven, frame.clone()).await;
            }
            let response = service.call(Caller::Unproven, frame).await;
            // The node may be isolated or gone by now.
            network.service(&link.address)?;
            if network.lost_response.lock().unwrap().take_if(|lost| *lost == kind).is_some() {
                return Err(link.broken("lost".to_owned()));
            }
            response.map_err(|refused| link.broken(refused.reason))
        })
    }

    fn stream(
        &self,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError>> {
        let link = self.clone();
        Box::pin(async move {
            if link.network.loses_appends() {
                return Err(link.broken("lost".to_owned()));
            }
            let sender = link.clone();
            let frames = frames.take_while(move |_| {
                let is_lost = sender.network.loses_appends();
                std::future::ready(!is_lost && sender.network.service(&sender.address).is_ok())
            });
            let frames = frames.take_until(ended(link.network.connections(&link.network.own)));
            let (service, driver, connection) = link.network.connect(&link.address)?;
            let (result, opened) = oneshot::channel();
            // What the service starts belongs to its node.
            driver.task(async move {
                drop(result.send(service.stream(Caller::Unproven, frames.boxed()).await));
            });
            let opened = opened.await.map_err(|_| link.broken("the node has ended".to_owned()))?;
            let responses = opened.map_err(|refused| link.broken(refused.reason))?;
            let responses = responses.then(move |response| {
                let link = link.clone();
                async move {
                    link.network.service(&link.address)?;
                    let route = [link.address.clone(), link.network.own.clone()];
                    let mut delayed = link.network.delayed.subscribe();
                    delayed.wait_for(|delayed| !delayed.contains(&route)).await.unwrap();
                    response.map_err(|refused| link.broken(refused.reason))
                }
            });
            Ok(responses.take_until(ended(Some(connection))).boxed())
        })
    }
}

/// Waits until a node has ended, which breaks its connections.
async fn ended(connections: Option<watch::Receiver<()>>) {
    match connections {
        // Nothing is sent. This returns an error at the end.
        Some(mut connections) => drop(connections.changed().await),
        None => std::future::pending().await,
    }
}
