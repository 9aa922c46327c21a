//! Runs the HTTP API of each simulated node. Its clients exchange real HTTP with it, over the simulated network.
//!
//! There are three kinds of clients:
//!
//! - A [`Caller`] sends commands and queries.
//! - A [`Subscriber`] opens a stream, on which it receives the requests that the module sends to it.
//! - A [`Watcher`] follows a live query.

mod caller;
mod connection;
mod joining;
mod sequencer;
mod subscriber;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use quorate_http::SimulatedApi;
use serde_json::Value;
use tokio::sync::watch;

use crate::memory::start::ANSWER_TIME;
use crate::memory::{Host, Network};
use crate::simulation::client_socket::ClientTransport;
use crate::simulation::trace::{Party, Trace};
pub use caller::Caller;
pub use connection::Request;
pub use joining::AppliedCommands;
pub use subscriber::Subscriber;
pub use watcher::Watcher;

/// Time in which a stopping node can still finish its requests.
const STOP_TIME: Duration = Duration::from_millis(200);

/// The HTTP API of a running node.
pub struct NodeApi {
    api: SimulatedApi,
    stop: watch::Sender<bool>,
}

impl NodeApi {
    pub fn start(node: u64, host: &Host, network: &Network, trace: &Trace) -> Self {
        // To reach the leader, the HTTP API is a client of it.
        let transport = ClientTransport {
            network: network.clone(),
            trace: trace.clone(),
            client: Party::Node(node),
        };
        // The closure could adjust the options of the API, and leaves them as they are.
        let (api, stop) = host.http_api(Arc::new(transport), |_| ());
        Self { api, stop }
    }

    pub fn api(&self) -> SimulatedApi {
        self.api.clone()
    }

    /// Ends the streams, and gives the other requests a moment.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        tokio::time::sleep(STOP_TIME).await;
    }
}

/// Sends one query to a node. Returns `None` if it fails.
pub async fn query(network: &Network, client: Party, node: u64, query: &[u8]) -> Option<Value> {
    let request = Request { path: "/v1/query".into(), headers: Vec::new(), body: query.to_vec() };
    let mut response = request.send(network, client, node, ANSWER_TIME * 2).await.ok()?;
    if response.status == 200 { response.json().await.ok() } else { None }
}
