//! Runs the HTTP API of each simulated node. Its clients exchange real HTTP with it, over the simulated network.
//!
//! There are three kinds of clients:
//!
//! - A [`Caller`] sends commands and queries.
//! - A [`Subscriber`] opens a stream, on which it receives the requests that the module sends to it.
//! - A [`Watcher`] follows a live query.

mod caller;
mod connection;
mod sequencer;
mod subscriber;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use quorate_http::SimulatedApi;
use tokio::sync::watch;

use crate::memory::{Host, Network};
use crate::simulation::client_socket::ClientTransport;
use crate::simulation::trace::{Party, Trace};
pub use caller::Caller;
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
