//! A node: a [`RaftGroup`] with its sockets and files.
//!
//! A node that fails transfers leadership and ends. Its process exits, and systemd starts it again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_core::state::Fault;
use quorate_engine::{CompilerProcess, Engine};
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::ClientSocket as _;
use quorate_gateway::local_connections::LocalConnections;
use quorate_gateway::module_queries::EPOCH_TICK;
use quorate_gateway::zmtp_client_socket::{self, ZmtpClientSocket};
use quorate_http::{Cluster, ClusterKey};
use quorate_network::server::ConnectionInbox;
use quorate_raft::NodeFailure;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::network::tcp::TcpTransport;
use quorate_raft::network::{Caller, Refused, Service};
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_runtime::metrics::Metrics;
use quorate_zmtp::curve::PublicKey;
use tokio::sync::{mpsc, watch};

use crate::admin::{AdminState, HttpServer};
use crate::config::Config;
use crate::failpoint;
use crate::identity::NodeIdentity;
use crate::leader_proxy::LeaderProxy;
use crate::raft_group::RaftGroup;
use crate::settings::{Environment, Settings};
use crate::span_export::SpanExport;
use crate::start::error::StartError;
use crate::start::file_descriptors::ConnectionLimits;
use crate::start::listeners::Listeners;
use crate::start::memory_budget;
use crate::start::resources::NodeResources;

/// Capacity of the queue from the client connections to the gateway.
const CLIENT_EVENTS_MAX: usize = 1024;
/// Time that a graceful stop waits for another leader.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(3);

/// A running node.
///
/// Its functions return boxed futures. An `async fn` is compiled again in each crate that awaits
/// it, together with all of openraft.
#[derive(Debug)]
pub struct Node {
    group: Arc<RaftGroup>,
    /// Answers the calls of other nodes.
    peer_service: Arc<RunningService>,
    client_address: SocketAddr,
    raft_address: SocketAddr,
    admin: HttpServer,
    admin_state: Arc<AdminState>,
    /// Serves probes and monitoring without encryption.
    health: Option<HttpServer>,
    /// The HTTP API for clients, if `listen.http` is set.
    http: Option<HttpServer>,
    /// Ends the streams and waiting requests of the HTTP API.
    stop_http: watch::Sender<bool>,
    client_socket: ZmtpClientSocket,
    /// Tells `tasks` to end.
    stop: watch::Sender<bool>,
    tasks: Vec<TaskHandle>,
    span_export: Option<SpanExport>,
}

impl Node {
    /// Opens the data directory, binds the addresses, applies the committed entries, and begins to take part in the
    /// cluster. The child process `compiler` compiles the modules. With `None`, this process compiles them itself.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running.
    pub fn start(
        config: Config,
        driver: Driver,
        compiler: Option<CompilerProcess>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open_and_listen(config, driver, compiler))
    }

    async fn open_and_listen(
        config: Config,
        driver: Driver,
        compiler: Option<CompilerProcess>,
    ) -> Result<Self, StartError> {
        let NodeResources { node, disk, identity, engine, genesis, module_log } =
            NodeResources::open(&config, &driver, compiler).await?;
        let tls = identity.as_ref().map(|identity| identity.tls.clone());
        let curve = identity.as_ref().map(|identity| identity.curve.clone());

        // Divide the file descriptors of this process among the listeners.
        let limits = ConnectionLimits::reserve(&config);
        // Bind the ports for other nodes and for ZeroMQ clients.
        let listeners =
            Listeners { config: &config, driver: &driver, identity: identity.as_ref(), limits };
        let incoming = listeners.nodes()?;
        let raft_address = incoming.address();
        // The optional proxy forwards each connection to the client port of the current leader.
        let proxy = listeners.leader_proxy()?;
        let (zmtp_server, connection_events) = listeners.clients()?;
        let client_address = zmtp_server.local_address();
        // The gateway has one queue for the events of all clients: those on a socket, and those in this process.
        let (event_sender, client_events) = mpsc::channel(CLIENT_EVENTS_MAX);
        let local = LocalConnections::new(&event_sender, driver.clone());
        let answer_budget = AnswerBudget::new(memory_budget::for_answers(config.node.memory));
        let client_socket = ZmtpClientSocket {
            server: zmtp_server.clone(),
            local,
            answer_budget: answer_budget.clone(),
        };

        // The HTTP servers start before the Raft group, so that operators can follow a long replay of the log.
        let metrics = Arc::new(Metrics::new());
        let apply_status = Arc::new(ApplyStatus::default());
        let admin_state = AdminState::new(
            node,
            &config,
            (*metrics).clone(),
            Arc::clone(&apply_status),
            module_log.clone(),
            Arc::new(client_socket.clone()),
            driver.clone(),
        );
        let admin_state = Arc::new(admin_state.with_identity(identity.clone()));
        let admin = listeners.operators(&admin_state).await?;
        let health = listeners.monitoring(&admin_state).await?;
        let (stop, stopping) = watch::channel(false);
        let stop_http = watch::Sender::new(false);
        let api = listeners.http_clients(&metrics, &answer_budget, stop_http.subscribe()).await?;
        if let Some((_, api)) = &api {
            admin_state.http.get_or_init(|| Arc::downgrade(api));
        }

        let span_export = SpanExport::start(&config.cluster.name, node, &driver).await;

        // Start the Raft group. Until it runs, `peer_service` refuses the calls of other nodes.
        let settings =
            Settings::from_config(node, &config, client_address, raft_address, admin.address());
        let environment = Environment {
            driver: driver.clone(),
            disk: Arc::new(disk),
            transport: Arc::new(TcpTransport::new(driver.clone(), tls.clone())),
            client_socket: Arc::new(client_socket.clone()),
            client_events,
            answer_budget,
            engine: engine.clone(),
            // In a debug build, tests can make calls of the module panic or hang. Otherwise this is just the engine.
            modules: failpoint::add_to(engine.clone()).map_err(StartError::Engine)?,
            genesis,
            metrics,
            tracer: span_export.as_ref().map(SpanExport::tracer),
            apply_status,
            module_log,
        };
        let peer_service = Arc::new(RunningService::default());
        let service = peer_service.clone();
        let peer_task = driver.task(incoming.serve(service, tls, driver.clone(), stopping.clone()));
        let group = Arc::new(RaftGroup::start(settings, environment).await?);

        // Hand the running group to the servers, which have been waiting for it.
        peer_service.set(Some(group.service()));
        if let Some(identity) = &identity {
            // The servers check their clients against the replicated access list.
            identity.follow_list(group.access().list.clone(), &driver);
        }
        admin_state.set_started(Arc::clone(&group));
        let mut http = None;
        if let Some((server, api)) = api {
            api.set_started(cluster_for_http(&group, &driver, identity.as_ref(), &client_socket));
            http = Some(server);
        }

        // Pass the events of ZeroMQ connections to the gateway. A connection's public key identifies its client.
        let find_caller = Box::new(move |key: &PublicKey| curve.as_ref()?.borrow().caller(key));
        let forwarding =
            zmtp_client_socket::forward(zmtp_server, connection_events, event_sender, find_caller);
        let failure = Arc::clone(group.failure());
        let mut tasks = vec![
            peer_task,
            driver.task(forwarding),
            driver.task(tick_epochs(driver.clone(), engine, stopping.clone())),
            driver.task(stop_http_at_failure(failure, stop_http.clone(), stopping.clone())),
        ];
        if let Some(proxy) = proxy {
            tasks.push(start_leader_proxy(proxy, &group, &driver, stopping));
        }
        Ok(Self {
            group,
            peer_service,
            client_address,
            raft_address,
            admin,
            admin_state,
            health,
            http,
            stop_http,
            client_socket,
            stop,
            tasks,
            span_export,
        })
    }

    /// Address for clients.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Address for other nodes.
    pub fn raft_address(&self) -> SocketAddr {
        self.raft_address
    }

    /// Address for operators.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin.address()
    }

    /// Tells operators that this process keeps a backup archive in `directory`. Later calls have no effect.
    pub fn announce_archive(&self, directory: String) {
        let _ = self.admin_state.archive.set(directory);
    }

    /// Address of the HTTP API for clients, if the configuration has one.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(HttpServer::address)
    }

    /// Returns the inbox through which the HTTP API takes connections from another port.
    pub fn http_inbox(&self) -> Option<ConnectionInbox> {
        self.http.as_ref().map(HttpServer::inbox)
    }

    /// Returns true if this node leads, and serves clients.
    pub fn is_serving(&self) -> bool {
        self.group.gateway().is_serving()
    }

    /// Waits until the cluster has a leader and a module. Cancel-safe.
    pub fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.group.ready())
    }

    /// Waits until the node has failed, and has tried to transfer leadership. Then call
    /// [`Node::shutdown`]. This process must not start another node with the same data directory.
    /// Cancel-safe.
    ///
    /// A node whose files are lost waits until they are back, because its exit would destroy the data.
    pub fn failed(&self) -> BoxFuture<'_, Fault> {
        Box::pin(async {
            let fault = self.group.failure().ready_to_exit().await;
            if self.group.node.lost_file().is_some() {
                self.group.node.disk.open_databases().wait_until_in_place().await;
            }
            // If the node has failed because its data differs, wait until monitoring has seen that.
            self.admin_state.show_mismatch_to_monitoring().await;
            fault
        })
    }

    /// Waits until the leader has given this node a new id for its *seat*, the stable position in the cluster that
    /// `node.seat` names. This happens only to a node without data. Then call [`Node::shutdown`], and start the node
    /// again, so that it runs under the new id. Cancel-safe.
    pub fn admitted(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.group.formation().admitted())
    }

    /// Answers the HTTP requests that were accepted, transfers leadership, tells the clients, flushes the
    /// data and closes the files, within a limited time.
    ///
    /// # Errors
    /// See [`RaftGroup::stop`].
    pub fn shutdown(self) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(self.close())
    }

    async fn close(self) -> Result<(), Fault> {
        // HTTP requests need the gateway and the data until they are answered.
        self.stop_http.send_replace(true);
        if let Some(server) = self.http {
            server.shutdown().await;
        }
        self.group.transfer_leadership(TRANSFER_TIME_MAX).await;
        self.group.gateway().stop();
        // The last messages to clients must be queued before the listener closes.
        self.group.gateway().ended().await;
        self.client_socket.shut_down().await;
        // Refuse the calls of other nodes from now on.
        self.peer_service.set(None);
        let stopped = self.group.stop().await;
        self.stop.send_replace(true);
        for task in self.tasks {
            task.ended().await;
        }
        self.admin.shutdown().await;
        if let Some(server) = self.health {
            server.shutdown().await;
        }
        if let Some(export) = self.span_export {
            export.stop().await;
        }
        stopped
    }
}

/// Sends the readers of a failed node to other nodes, because its process may go on for a long time.
async fn stop_http_at_failure(
    failure: Arc<NodeFailure>,
    stop_http: watch::Sender<bool>,
    mut stopping: watch::Receiver<bool>,
) {
    tokio::select! {
        _ = failure.wait() => {
            stop_http.send_replace(true);
        }
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
}

/// Starts the task that forwards each connection of the proxy to the client port of the current leader.
fn start_leader_proxy(
    proxy: LeaderProxy,
    group: &RaftGroup,
    driver: &Driver,
    stopping: watch::Receiver<bool>,
) -> TaskHandle {
    let consensus = group.consensus().clone();
    let leadership = consensus.watch_leadership();
    let address_of = move |node| Some(consensus.members().get(&node)?.client.clone());
    driver.task(proxy.run(leadership, address_of, stopping))
}

/// Returns a function that gives the current CURVE key, with which the HTTP API connects to the leader.
fn cluster_key(identity: &NodeIdentity) -> ClusterKey {
    let curve = identity.curve.clone();
    Arc::new(move || curve.borrow().cluster_keys.first().cloned())
}

/// Collects the parts of this node that the HTTP API needs.
fn cluster_for_http(
    group: &RaftGroup,
    driver: &Driver,
    identity: Option<&NodeIdentity>,
    client_socket: &ZmtpClientSocket,
) -> Cluster {
    Cluster {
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
        key: identity.map(cluster_key),
        local_connections: Some(Arc::clone(&client_socket.local)),
        // Only a simulation replaces the network.
        transport: None,
    }
}

/// Passes the calls of other nodes to the running node. Refuses them before it has started and
/// after it has stopped, because the caller would otherwise wait for its timeout.
#[derive(Debug, Default)]
struct RunningService(Mutex<Option<Arc<dyn Service>>>);

impl RunningService {
    fn set(&self, service: Option<Arc<dyn Service>>) {
        *self.0.lock() = service;
    }

    fn get(&self) -> Result<Arc<dyn Service>, Refused> {
        let service = self.0.lock().clone();
        service.ok_or_else(|| Refused { reason: "this node is starting or stopping".to_owned() })
    }
}

impl Service for RunningService {
    fn call(
        self: Arc<Self>,
        caller: Caller,
        frame: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, Refused>> {
        Box::pin(async move { self.get()?.call(caller, frame).await })
    }

    fn stream(
        self: Arc<Self>,
        caller: Caller,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, Refused>>, Refused>> {
        Box::pin(async move { self.get()?.stream(caller, frames).await })
    }

    fn note_piece(&self) {
        if let Ok(service) = self.get() {
            service.note_piece();
        }
    }
}

/// Advances the epoch, the counter by which the engine interrupts a query at its deadline.
async fn tick_epochs(driver: Driver, engine: Arc<Engine>, mut stopping: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = driver.sleep(EPOCH_TICK) => engine.advance_epoch(),
        }
    }
}
