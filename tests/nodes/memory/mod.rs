//! Nodes without sockets and files. Disks and network are in memory, and the clock advances only
//! when all tasks wait.
//!
//! A [`Host`] is one running node, and a [`Cluster`] has several. Their default module is kv, a key-value store.
#![allow(unreachable_pub, reason = "modules of a test")]

mod client;
mod client_socket;
mod cluster;
pub mod connection;
mod faults;
mod network;
pub mod start;
pub mod steps;
mod to_nodes;
mod transport;
pub mod version_1;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::limits::Limits;
use quorate_core::state::Fault;
use quorate_deployment::ModuleLog;
use quorate_engine::{Config, Engine};
use quorate_gateway::SessionStatus;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::genesis::Genesis;
use quorate_node::{RaftGroup, StartError};
use quorate_protocol::v2::Outcome;
use quorate_raft::runtime::seed_thread;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_storage::memory_disk::MemoryDisk;
pub use quorate_tests::kv::{delete, get, notification, set, watch};
use quorate_tests::tally::Tally;

pub use client::{
    ClientConnection, SessionCredentials, creation, linearizable_query, nonce, rejection,
};
pub use client_socket::ClientPort;
pub use cluster::{Cluster, NODES};
use faults::FaultyModules;
pub use faults::ModuleFaults;
pub use network::{LinkFaults, Listener, Network, Party};
pub use start::{NodeSetup, admin_address, client_endpoint, node_name};
pub use to_nodes::ToNodes;

pub const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");

/// Longest time to wait, in virtual time.
const DEADLINE: Duration = Duration::from_secs(600);
/// The wall clock at the start of a node: 2023-11-14, in microseconds since the Unix epoch.
const WALL_US: u64 = 1_700_000_000_000_000;

impl NodeSetup {
    /// Returns the setup of a node with the module kv, in a cluster with the nodes 1 to `nodes`.
    pub fn with_kv(node: NodeId, nodes: NodeId, disk: MemoryDisk, network: &Network) -> Self {
        // Each start needs a different seed, because an emptied data directory gets a new random
        // identity.
        static STARTS: AtomicU64 = AtomicU64::new(0);
        let driver = Driver::simulation(STARTS.fetch_add(1, Ordering::Relaxed), WALL_US);
        // Any fixed seed makes the election timeouts of openraft repeatable.
        seed_thread(7);
        let mut settings = start::settings(node, nodes);
        // Some tests use version 1 of the session protocol.
        settings.gateway.accepts_version_1 = true;
        let genesis = Arc::new(Genesis::new(limits(), KV.to_vec()));
        Self::new(settings, driver, disk, network, shared_engine(), genesis)
    }

    /// Wraps the engine of this node, so that it fails as `faults` says.
    pub fn inject(&mut self, faults: &Arc<ModuleFaults>) {
        let modules = Arc::clone(&self.environment.modules);
        self.environment.modules = Arc::new(FaultyModules { modules, faults: Arc::clone(faults) });
    }

    /// Replaces kv with tally, a module that counts names, in version 1 and state version 1. The node gets its own
    /// engine, and so its own log of what modules print.
    pub fn use_tally(&mut self) {
        // Each engine reserves address space for all its instances, and this process has over a hundred engines.
        let config = Config { queries_max: 4, ..Config::default() };
        let (engine, module_log) = engine(self.environment.driver.clone(), config);
        let module = Tally::new(1, 1).wasm();
        self.environment.module_log = module_log;
        self.environment.modules = engine.clone();
        self.environment.engine = engine;
        self.environment.genesis = Arc::new(Genesis::new(limits(), module));
    }
}

/// Creates an engine, and the log that collects what its modules print.
fn engine(driver: Driver, config: Config) -> (Arc<Engine>, ModuleLog) {
    let log = ModuleLog::new(driver);
    let engine = Engine::new(config).unwrap();
    (Arc::new(engine.with_diagnostics(Arc::new(log.clone()))), log)
}

/// Returns an engine for all tests, so that the module kv is compiled only once.
fn shared_engine() -> (Arc<Engine>, ModuleLog) {
    static ENGINE: OnceLock<(Arc<Engine>, ModuleLog)> = OnceLock::new();
    // The engine needs room for the modules and instances of all tests that run at the same time.
    let config = Config { modules_max: 64, queries_max: 1000 };
    ENGINE.get_or_init(|| engine(Driver::simulation(0, WALL_US), config)).clone()
}

/// Returns the limits with which test clusters start.
pub fn limits() -> Limits {
    Limits { session_timeout_ms: 10_000, session_timeout_min_ms: 1_000, ..Limits::default() }
}

/// A running node.
pub struct Host {
    /// The whole node, apart from its sockets.
    pub group: RaftGroup,
    /// Address for other nodes.
    pub address: String,
    pub disk: MemoryDisk,
    pub metrics: Arc<Metrics>,
    /// The node's clock, tasks and threads.
    pub driver: Driver,
    clients: ClientPort,
    answer_budget: AnswerBudget,
}

impl Host {
    /// Returns true if the node belongs to a cluster. An id of all zeros means that it does not.
    pub fn has_cluster(&self) -> bool {
        self.group.local_node().cluster() != [0; 16]
    }

    /// Starts a cluster of one node, and waits until it serves.
    pub async fn start(disk: MemoryDisk) -> Self {
        Self::start_with(disk, |_| ()).await.unwrap()
    }

    /// Like [`Host::start`], with an empty disk. Also returns a connection that has no session yet.
    pub async fn with_client() -> (Self, ClientConnection) {
        let host = Self::start(MemoryDisk::new()).await;
        let client = host.connect().await;
        (host, client)
    }

    /// Like [`Host::start`], with changes to the setup.
    pub async fn start_with(
        disk: MemoryDisk,
        change: impl FnOnce(&mut NodeSetup),
    ) -> Result<Self, StartError> {
        let mut setup = NodeSetup::with_kv(1, 1, disk, &Network::default());
        change(&mut setup);
        let host = setup.start().await?;
        host.ready().await;
        Ok(host)
    }

    /// Waits until the node is ready. Panics after the deadline.
    pub async fn ready(&self) {
        let ready = tokio::time::timeout(DEADLINE, self.group.ready());
        ready.await.expect("the node becomes ready");
    }

    /// Returns the index of the last applied entry, and the state hash.
    pub fn state(&self) -> (u64, [u8; 32]) {
        let view = self.group.state().view();
        (view.applied_index(), quorate_core::query::meta(&*view).unwrap().hash)
    }

    /// Ends the node like `kill -9`. The disk keeps writes that were not synced.
    pub async fn switch_off(self) -> MemoryDisk {
        self.driver.switch_off().await;
        self.disk
    }

    pub async fn stop(self) -> MemoryDisk {
        self.group.stop().await.unwrap();
        self.disk
    }

    /// Waits until the node fails, and stops it. Returns the fault and the disk.
    pub async fn fail(self) -> (Fault, MemoryDisk) {
        let ending = async {
            self.group.failure().ready_to_exit().await;
            self.group.stop().await
        };
        let ended = tokio::time::timeout(DEADLINE, ending).await;
        let fault = ended.expect("the node fails and stops").unwrap_err();
        (fault, self.disk)
    }

    pub fn has_failed(&self) -> bool {
        self.group.failure().get().is_some()
    }

    /// Returns true if the node is a leader that serves clients.
    pub fn is_serving(&self) -> bool {
        self.group.gateway().is_serving()
    }

    pub async fn connect(&self) -> ClientConnection {
        self.clients.connect_as(None).await
    }

    /// Continues a session on a new connection.
    pub async fn resume(&self, credentials: &SessionCredentials) -> ClientConnection {
        let mut client = self.connect().await;
        client.resume(credentials).await;
        client
    }

    /// Returns the index of the first entry in the log.
    pub fn first_entry(&self) -> u64 {
        self.group.log().bounds().first
    }

    /// Returns the index of the last entry in the log.
    pub fn last_entry(&self) -> u64 {
        self.group.consensus().status().last_log_index.unwrap()
    }

    pub async fn sessions(&self) -> Vec<SessionStatus> {
        self.group.gateway().sessions().await
    }
}

/// Returns the payload with which the module kv reports that a key has this value.
pub fn found(value: &str) -> Vec<u8> {
    quorate_tests::kv::value(Some(value))
}

/// Like [`found`], as the outcome of a command that reads the key.
pub fn value(value: &str) -> Outcome {
    Outcome::Success { payload: found(value) }
}

/// Returns the outcome of a command without a response.
pub fn done() -> Outcome {
    Outcome::Success { payload: Vec::new() }
}

/// Waits for `condition`. Panics with the text `why` after the deadline.
pub async fn wait_until(why: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(DEADLINE, waiting).await;
    waited.unwrap_or_else(|_| panic!("never happened: {why}"));
}
