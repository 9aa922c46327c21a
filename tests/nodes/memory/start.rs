//! Configures and starts one node in memory.
//!
//! [`NodeSetup`] connects the real node code to a disk, a network and a clock in memory. Each node has made-up
//! addresses, which are derived from its id.

use std::sync::Arc;
use std::time::Duration;

use quorate_deployment::ModuleLog;
use quorate_engine::Engine;
use quorate_gateway as gateway;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::genesis::Genesis;
use quorate_http::users::UserOptions;
use quorate_http::{ApiLimits, ApiOptions, SimulatedApi};
use quorate_node::{Environment, RaftGroup, Settings, StartError, Timing, Tuning};
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_storage::memory_disk::MemoryDisk;
use tokio::sync::{mpsc, oneshot, watch};

use super::transport::MemoryTransport;
use super::{ClientPort, Host, Listener, Network};

/// Time after which a request to the HTTP API times out. Many faults last longer.
pub const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Returns the IP address of a node. `network` is its third byte: 0 at first, and a different one after a move. An id
/// can exceed 1,000, so its thousands go into the second byte.
pub fn host(node: NodeId, network: u32) -> String {
    format!("10.{}.{network}.{}", node / 1000, node % 1000)
}

pub fn raft_address(node: NodeId) -> String {
    format!("{}:7100", host(node, 0))
}

pub fn client_endpoint(node: NodeId) -> String {
    format!("tcp://{}:7001", host(node, 0))
}

pub fn admin_address(node: NodeId) -> String {
    format!("{}:7200", host(node, 0))
}

pub fn node_name(node: NodeId) -> String {
    format!("node-{node}")
}

/// Returns the settings of a node in a cluster with the nodes 1 to `nodes`. The node has no *seat*, the number with
/// which it could replace itself after the loss of its disk.
pub fn settings(node: NodeId, nodes: NodeId) -> Settings {
    Settings {
        node,
        seat: None,
        cluster_name: "simulation".to_owned(),
        member: Member {
            // This is a placeholder for the random id of the node's data directory.
            incarnation: [0; 16],
            name: node_name(node),
            raft: raft_address(node),
            client: client_endpoint(node),
            admin: admin_address(node),
        },
        peers: (1..=nodes).map(|node| (node, raft_address(node))).collect(),
        may_form: true,
        has_only_seats: false,
        timing: Timing {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        },
        log_keep_bytes: 1 << 30,
        reserve_bytes: 0,
        gateway: gateway::Options::default(),
        tuning: Tuning::default(),
    }
}

/// Settings and environment of a node. Tests may change them before the node starts.
pub struct NodeSetup {
    pub settings: Settings,
    pub environment: Environment,
    disk: MemoryDisk,
    network: Network,
    clients: ClientPort,
}

impl NodeSetup {
    pub fn new(
        settings: Settings,
        driver: Driver,
        disk: MemoryDisk,
        network: &Network,
        (engine, module_log): (Arc<Engine>, ModuleLog),
        genesis: Arc<Genesis>,
    ) -> Self {
        let (events, client_events) = mpsc::channel(1024);
        let clients = ClientPort { socket: Arc::default(), events };
        let environment = Environment {
            driver,
            disk: Arc::new(disk.clone()),
            transport: Arc::new(MemoryTransport { network: network.clone(), node: settings.node }),
            client_socket: clients.socket.clone(),
            client_events,
            answer_budget: AnswerBudget::new(64 << 20),
            engine: engine.clone(),
            modules: engine,
            genesis,
            metrics: Arc::new(Metrics::new()),
            tracer: None,
            apply_status: Arc::default(),
            module_log,
        };
        Self { settings, environment, disk, network: network.clone(), clients }
    }

    /// Starts the node, and adds it to the network.
    pub async fn start(self) -> Result<Host, StartError> {
        let Self { settings, environment, disk, network, clients } = self;
        let address = settings.member.raft.clone();
        let metrics = Arc::clone(&environment.metrics);
        let driver = environment.driver.clone();
        let answer_budget = environment.answer_budget.clone();

        // Start in a task of the driver, so that switching the driver off also ends all tasks that the start has
        // spawned.
        let (result, started) = oneshot::channel();
        driver.task(async move {
            let group = RaftGroup::start(settings, environment).await;
            drop(result.send(group));
        });
        match started.await.expect("the start of a node does not panic") {
            Ok(group) => {
                let host = Host { group, address, disk, metrics, driver, clients, answer_budget };
                network.attach(&host.address, host.listener());
                Ok(host)
            }
            Err(error) => {
                // Closes the files, like the end of a process.
                driver.switch_off().await;
                Err(error)
            }
        }
    }
}

impl Host {
    /// Returns this node as the network sees it, without an HTTP API.
    pub fn listener(&self) -> Listener {
        Listener {
            node: self.group.local_node().name().node,
            driver: self.driver.clone(),
            service: self.group.service(),
            clients: self.clients.clone(),
            http: None,
        }
    }

    /// Starts an HTTP API for this node, which reaches the leader through `transport`. `change` can adjust its options.
    /// Also returns the sender that stops it.
    pub fn http_api(
        &self,
        transport: Arc<dyn quorate_client::Transport>,
        change: impl FnOnce(&mut ApiOptions),
    ) -> (SimulatedApi, watch::Sender<bool>) {
        let Self { group, driver, metrics, .. } = self;
        let (stop, stopping) = watch::channel(false);
        let mut options = ApiOptions {
            address: ([127, 0, 0, 1], 0).into(),
            own_name: "localhost".to_owned(),
            origins: Vec::new(),
            // Accept everybody as an anonymous client.
            clients: Arc::new(|_| Ok(None)),
            clients_changed: watch::channel(()).1,
            users: UserOptions { accepts_test_users: true, ..UserOptions::default() },
            tls: None,
            // At most 32 streams.
            limits: ApiLimits::new(32),
            live_queries_max: 1000,
            body_bytes_total: 128 << 20,
            answer_budget: self.answer_budget.clone(),
            metrics: Arc::clone(metrics),
            stopping,
        };
        change(&mut options);
        let cluster = quorate_http::Cluster {
            driver: driver.clone(),
            local_node: group.local_node().clone(),
            consensus: group.consensus().clone(),
            converter: group.converter().clone(),
            queries: group.queries().clone(),
            gateway: group.gateway().clone(),
            read_index: group.read_index().clone(),
            live_queries: group.live_queries().clone(),
            state: group.state().clone(),
            apply_status: Arc::clone(group.apply_status()),
            failure: Arc::clone(group.failure()),
            lost_majority: group.lost_majority(),
            old_members: group.old_members(),
            schemas: quorate_http::SchemaCache::default(),
            key: None,
            local_connections: None,
            transport: Some(transport),
        };
        (SimulatedApi::new(options, cluster, ANSWER_TIME), stop)
    }
}
