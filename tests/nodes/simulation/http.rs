//! The HTTP API of the nodes, and its clients. They exchange real HTTP over the simulated network.

mod caller;
mod connection;
mod subscriber;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use quorate_http::users::UserOptions;
use quorate_http::{ApiLimits, ApiOptions, Cluster, SimulatedApi};
use quorate_node::RaftGroup;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use tokio::sync::watch;

use crate::memory::Network;
use crate::simulation::client_socket::ClientTransport;
use crate::simulation::trace::{Party, Trace};
pub use caller::Caller;
pub use subscriber::Subscriber;
pub use watcher::Watcher;

/// Time after which a node gives up on a request. Many faults last longer.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Time that the requests of a stopping node get.
const STOP_TIME: Duration = Duration::from_millis(200);

/// The HTTP API of a running node.
pub struct NodeApi {
    api: SimulatedApi,
    stop: watch::Sender<bool>,
}

impl NodeApi {
    pub fn start(
        node: u64,
        driver: &Driver,
        group: &RaftGroup,
        network: &Network,
        trace: &Trace,
    ) -> Self {
        let (stop, stopping) = watch::channel(false);
        let options = ApiOptions {
            address: ([127, 0, 0, 1], 0).into(),
            own_name: "localhost".to_owned(),
            origins: Vec::new(),
            clients: Arc::new(|_| Ok(None)),
            users: UserOptions { accepts_test_users: true, ..UserOptions::default() },
            tls: None,
            limits: ApiLimits::new(32),
            live_queries_max: 1000,
            metrics: Arc::new(Metrics::new()),
            stopping,
        };
        let (network, trace) = (network.clone(), trace.clone());
        let cluster = Cluster {
            driver: driver.clone(),
            consensus: group.consensus().clone(),
            converter: group.converter().clone(),
            queries: group.queries().clone(),
            live_queries: group.live_queries().clone(),
            state: group.state().clone(),
            apply_status: Arc::clone(group.apply_status()),
            lost_majority: group.lost_majority(),
            key: None,
            local_connections: None,
            transport: Some(Arc::new(ClientTransport {
                network,
                trace,
                client: Party::Node(node),
            })),
        };
        Self { api: SimulatedApi::new(options, cluster, ANSWER_TIME), stop }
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
