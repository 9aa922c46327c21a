//! A node: a [`RaftGroup`] with its sockets and files.
//!
//! A node that fails transfers leadership and ends. Its process exits, and systemd starts it again.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use quorate_core::limits::Limits;
use quorate_core::module::ModuleLimits;
use quorate_core::state::Fault;
use quorate_engine::{CompilerProcess, Engine, FileCache, TracingDiagnostics};
use quorate_gateway::client_socket::ClientSocket as _;
use quorate_gateway::genesis::{Genesis, UNREADABLE, UnusableModule};
use quorate_gateway::query_runner::EPOCH_TICK;
use quorate_gateway::zmtp_client_socket::{self, ZmtpClientSocket};
use quorate_http::{ApiOptions, Cluster, ClusterKey};
use quorate_raft::machine::ApplyStatus;
use quorate_raft::network::tcp::{Incoming, TcpTransport};
use quorate_raft::network::{Caller, Refused, Service};
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::build::BuildInfo;
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_runtime::metrics::Metrics;
use quorate_storage::BoxFuture;
use quorate_storage::file_disk::FileDisk;
use quorate_zmtp::curve::PublicKey;
use quorate_zmtp::{ConnectionEvent, ServerSecurity, Spawner, ZmtpServer};
use tokio::sync::{mpsc, watch};

use crate::admin::{self, AdminState, HttpServer};
use crate::config::{Builtin, Config, ModuleSource};
use crate::identity::{IdentityError, NodeIdentity};
use crate::leader_proxy::LeaderProxy;
use crate::modules::{ModuleLog, ModuleLogLimiter};
use crate::raft_group::{self, Environment, RaftGroup, Settings, Timing, Tuning};
use crate::start::file_descriptors::ConnectionLimits;
use crate::start::memory_budget;
use crate::{data_dir, failpoint};

/// Modules that are built into the binary.
const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");
const COUNTER: &[u8] = include_bytes!("../../../modules/prebuilt/counter.wasm");
const WORK_QUEUE: &[u8] = include_bytes!("../../../modules/prebuilt/work-queue.wasm");

/// Size of the file that is deleted before the disk is full. A flush and the log then fit into the
/// free space.
const RESERVE_BYTES: u64 = 64 << 20;
/// Events of clients that wait for the gateway.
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
    peer_service: Arc<RunningService>,
    client_address: SocketAddr,
    raft_address: SocketAddr,
    admin: HttpServer,
    admin_state: Arc<AdminState>,
    /// Serves probes and monitoring without encryption.
    health: Option<HttpServer>,
    /// Serves programs in any language.
    http: Option<HttpServer>,
    /// Ends the streams and waiting requests of the HTTP API.
    stop_http: watch::Sender<bool>,
    client_socket: ZmtpClientSocket,
    stop: watch::Sender<bool>,
    tasks: Vec<TaskHandle>,
}

/// A node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address cannot be bound.
    #[error("cannot listen for {what}: {reason}")]
    Bind {
        /// `clients`, `HTTP clients`, `nodes`, `operators`, `monitoring` or `the leader proxy`.
        what: &'static str,
        /// The address and the cause.
        reason: String,
    },
    /// The data directory cannot be used.
    #[error("cannot use {reason}")]
    DataDir {
        /// The file or directory, and the cause.
        reason: String,
    },
    /// The server cannot run modules.
    #[error(transparent)]
    Engine(#[from] Fault),
    /// The certificates and keys in `security.identity` cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] raft_group::Error),
    /// Another error of the operating system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StartError {
    /// Returns true if the node would fail the same way at every start, until an operator acts.
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Identity(_) => true,
            Self::Store(error) => error.needs_operator(),
            _ => false,
        }
    }

    fn bind(what: &'static str, reason: impl ToString) -> Self {
        Self::Bind { what, reason: reason.to_string() }
    }
}

impl Node {
    /// Opens the data directory, binds the addresses, applies the committed entries, and begins to
    /// take part in the cluster. Modules are compiled by `compiler`, or in this process.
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
        let module_log = ModuleLog::new(driver.clone());
        let diagnostics =
            ModuleLogLimiter::new(driver.clone(), TracingDiagnostics, module_log.clone());
        let engine = Engine::new(quorate_engine::Config::default())?;
        let mut engine = engine.with_diagnostics(Arc::new(diagnostics));
        if let Some(compiler) = compiler {
            let bytes = memory_budget::for_compiler(config.node.memory);
            engine = engine.with_compiler(compiler.limit_memory(bytes));
        }
        let genesis = Arc::new(genesis(&config, &engine));
        let data_dir = config.node.data_dir.clone();
        if !config.has_data() && config.cluster.join.is_none() {
            // Do not create a data directory if its first module cannot be used.
            genesis.check().map_err(raft_group::Error::from)?;
        }
        let disk = driver.blocking(move || FileDisk::open(data_dir)).await;
        let disk = disk.map_err(|error| StartError::DataDir { reason: error.to_string() })?;
        let node = match config.node_id() {
            Some(node) => node,
            None => data_dir::node_id(&disk)?.unwrap_or(1),
        };
        let BuildInfo { version, commit, .. } = BuildInfo::current();
        tracing::info!(commit, data_dir = %disk.path().display(), "Quorate {version} starts as node {node}");
        let identity = match &config.security.identity {
            Some(folder) => Some(NodeIdentity::start(folder, node, &driver).await?),
            None => None,
        };
        let tls = identity.as_ref().map(|identity| identity.tls.clone());
        let curve = identity.as_ref().map(|identity| identity.curve.clone());
        let security = match &identity {
            Some(identity) => identity.client_security(config.security.plain_clients, &driver),
            None => watch::channel(Arc::new(ServerSecurity::plain())).1,
        };
        let code = disk.path().join("code");
        let cache = FileCache::open(&code).map_err(|error| StartError::DataDir {
            reason: format!("{}: {error}", code.display()),
        })?;
        let engine = Arc::new(engine.with_cache(cache));

        let incoming = Incoming::bind(config.listen.raft.0);
        let incoming = incoming.map_err(|error| StartError::bind("nodes", error))?;
        let raft_address = incoming.address();
        let proxy = config.listen.leader_proxy.map(|address| LeaderProxy::bind(address.0));
        let proxy = proxy.transpose();
        let proxy = proxy.map_err(|error| StartError::bind("the leader proxy", error))?;
        let connections = ConnectionLimits::reserve(&config);
        let (zmtp_server, connection_events) =
            bind_clients(&config, &driver, security, connections.clients)?;
        let client_address = zmtp_server.local_address();
        let client_socket = ZmtpClientSocket::new(zmtp_server.clone());

        // The admin API starts first, so that operators can follow a long replay of the log.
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
        let own_name = config.admin_address();
        let router = admin::router(Arc::clone(&admin_state));
        let address = config.listen.admin;
        let admin =
            admin::serve(address, own_name.host(), router, identity.clone(), driver.clone()).await;
        let admin = admin
            .map_err(|error| StartError::bind("operators", format_args!("{address}: {error}")))?;
        let health = match config.listen.health {
            Some(address) => {
                let router = admin::health_router(Arc::clone(&admin_state));
                let server = admin::serve(address, own_name.host(), router, None, driver.clone());
                let named = |error| StartError::bind("monitoring", format!("{address}: {error}"));
                Some(server.await.map_err(named)?)
            }
            None => None,
        };

        let (stop, stopping) = watch::channel(false);
        let stop_http = watch::Sender::new(false);
        let api = match config.listen.http.zip(connections.http) {
            Some((address, limits)) => {
                let options = ApiOptions {
                    address,
                    own_name: own_name.host().to_owned(),
                    origins: config.http.origins.clone(),
                    clients: match &identity {
                        Some(identity) => identity.http_clients(config.security.plain_clients),
                        None => Arc::new(|_| Ok(None)),
                    },
                    // Programs on this server, such as a proxy, need no encryption.
                    tls: tls.clone().filter(|_| !address.ip().is_loopback()),
                    limits,
                    metrics: Arc::clone(&metrics),
                    stopping: stop_http.subscribe(),
                };
                let serving = quorate_http::serve(options, driver.clone()).await;
                let named = |error| StartError::bind("HTTP clients", format!("{address}: {error}"));
                Some(serving.map_err(named)?)
            }
            None => None,
        };

        let settings = settings(node, &config, client_address, raft_address, admin.address());
        let (events, client_events) = mpsc::channel(CLIENT_EVENTS_MAX);
        let environment = Environment {
            driver: driver.clone(),
            disk: Arc::new(disk),
            transport: Arc::new(TcpTransport::new(driver.clone(), tls.clone())),
            client_socket: Arc::new(client_socket.clone()),
            client_events,
            engine: engine.clone(),
            modules: failpoint::add_to(engine.clone())?,
            genesis,
            metrics,
            apply_status,
            module_log,
        };
        let peer_service = Arc::new(RunningService::default());
        let service = peer_service.clone();
        let serving = incoming.serve(service, tls, driver.clone(), stopping.clone());
        let serving = driver.task(serving);
        let group = Arc::new(RaftGroup::start(settings, environment).await?);
        peer_service.set(Some(group.service()));
        admin_state.set_started(Arc::clone(&group));
        let cluster_key = curve.clone().map(|curve| -> ClusterKey {
            Arc::new(move || curve.borrow().cluster_keys.first().cloned())
        });
        let http = api.map(|(server, api)| {
            api.set_started(Cluster {
                driver: driver.clone(),
                consensus: group.consensus().clone(),
                queries: group.queries().clone(),
                state: group.state().clone(),
                apply_status: Arc::clone(group.apply_status()),
                key: cluster_key,
                transport: None,
            });
            server
        });

        let caller_with = move |key: &PublicKey| curve.as_ref()?.borrow().caller(key);
        let forwarding =
            zmtp_client_socket::forward(zmtp_server, connection_events, events, caller_with);
        let mut tasks = vec![
            serving,
            driver.task(forwarding),
            driver.task(tick_epochs(driver.clone(), engine, stopping.clone())),
        ];
        if let Some(proxy) = proxy {
            let consensus = group.consensus().clone();
            let leadership = consensus.watch_leadership();
            let client_address = move |node| Some(consensus.members().get(&node)?.client.clone());
            tasks.push(driver.task(proxy.run(leadership, client_address, stopping)));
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

    /// Address for programs in any language, if the configuration has one.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(HttpServer::address)
    }

    /// Waits until the cluster has a leader and a module. Cancel-safe.
    pub fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.group.ready())
    }

    /// Waits until the node has failed, and has tried to transfer leadership. Then call
    /// [`Node::shutdown`]. This process must not start another node with the same data directory.
    /// Cancel-safe.
    pub fn failed(&self) -> BoxFuture<'_, Fault> {
        Box::pin(async {
            let fault = self.group.failure().ready_to_exit().await;
            self.admin_state.show_mismatch_to_monitoring().await;
            fault
        })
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
        stopped
    }
}

/// Listens for clients.
fn bind_clients(
    config: &Config,
    driver: &Driver,
    security: watch::Receiver<Arc<ServerSecurity>>,
    connections: usize,
) -> Result<(ZmtpServer, mpsc::Receiver<ConnectionEvent>), StartError> {
    let outbound_bytes = config.gateway.queued_bytes_per_connection.get() as usize;
    let defaults = quorate_zmtp::Config::default();
    let options = quorate_zmtp::Config {
        connections,
        outbound_bytes,
        outbound_bytes_total: defaults.outbound_bytes_total.max(outbound_bytes),
        ..defaults
    };
    let tasks = driver.clone();
    let spawner = Spawner::new(move |task| drop(tasks.task(task)));
    ZmtpServer::bind(config.listen.client.0, options, security, spawner)
        .map_err(|error| StartError::bind("clients", error))
}

/// Passes the calls of other nodes to the running node. Refuses them before it has started and
/// after it has stopped, because a call without an answer waits for its timeout.
#[derive(Debug, Default)]
struct RunningService(Mutex<Option<Arc<dyn Service>>>);

impl RunningService {
    fn set(&self, service: Option<Arc<dyn Service>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = service;
    }

    fn get(&self) -> Result<Arc<dyn Service>, Refused> {
        let service = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
}

/// Advances the epoch of the engine, which ends queries at their deadlines.
async fn tick_epochs(driver: Driver, engine: Arc<Engine>, mut stopping: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = driver.sleep(EPOCH_TICK) => engine.advance_epoch(),
        }
    }
}

/// Returns the limits and the first module of a new cluster.
pub(crate) fn genesis(config: &Config, engine: &Engine) -> Genesis {
    let limits = limits(config);
    match first_module(config, &limits.module, engine) {
        Ok(module) => Genesis::new(limits, module),
        Err(unusable) => Genesis::without_module(limits, unusable),
    }
}

fn first_module(
    config: &Config,
    limits: &ModuleLimits,
    engine: &Engine,
) -> Result<Vec<u8>, UnusableModule> {
    let module = match &config.genesis.module {
        ModuleSource::Builtin(Builtin::Kv) => KV.to_vec(),
        ModuleSource::Builtin(Builtin::Counter) => COUNTER.to_vec(),
        ModuleSource::Builtin(Builtin::WorkQueue) => WORK_QUEUE.to_vec(),
        ModuleSource::File(path) => {
            read_module(path, limits.module_bytes_max).map_err(|error| UnusableModule {
                code: UNREADABLE,
                reason: format!("cannot be read: {}: {error}", path.display()),
            })?
        }
    };
    engine.check(&module, limits).map_err(|rejected| UnusableModule {
        code: rejected.code,
        reason: format!("is refused: {} ({})", rejected.detail, rejected.code),
    })?;
    Ok(module)
}

/// Reads at most one byte more than `bytes_max`, which shows that the module is too large.
fn read_module(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for its writer.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    let mut bytes = Vec::new();
    let file = File::open(path)?;
    file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn limits(config: &Config) -> Limits {
    let table = &config.genesis;
    let ms = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
    Limits {
        module: ModuleLimits {
            fuel_per_command: table.fuel_per_command,
            memory_bytes_max: crate::compat::usable_memory(table.memory_max.get()),
            ..ModuleLimits::default()
        },
        session_timeout_ms: ms(table.session_timeout),
        session_timeout_min_ms: ms(table.session_timeout_min),
        session_timeout_max_ms: ms(table.session_timeout_max),
        sessions_max: table.sessions_max.into(),
        cached_responses_max: table.requests_in_flight_per_session,
        command_bytes_max: table.command_max.get(),
        ..Limits::default()
    }
}

/// Returns the settings for the configuration. If a configured port is 0, the operating system has
/// chosen one, and other nodes and clients must know that port.
fn settings(
    node: NodeId,
    config: &Config,
    client: SocketAddr,
    raft: SocketAddr,
    admin: SocketAddr,
) -> Settings {
    let with_port = |configured: String, bound: SocketAddr| match configured.strip_suffix(":0") {
        Some(host) => format!("{host}:{}", bound.port()),
        None => configured,
    };
    let peers = &config.cluster.peers.0;
    let member = Member {
        incarnation: [0; 16],
        raft: with_port(config.raft_endpoint(node).0.to_string(), raft),
        client: format!("tcp://{}", with_port(config.client_endpoint().0.to_string(), client)),
        admin: with_port(config.admin_address().to_string(), admin),
        name: config.node_name(node),
    };
    let timing = Timing {
        heartbeat: config.raft.heartbeat_interval,
        election_min: config.raft.election_timeout.min,
        election_max: config.raft.election_timeout.max,
    };
    let tuning = Tuning {
        consistency_check_interval: config.raft.consistency_check_interval,
        ..Tuning::default()
    };
    Settings {
        node,
        cluster_name: config.cluster.name.clone(),
        member,
        peers: peers.iter().map(|(id, endpoint)| (*id, endpoint.0.to_string())).collect(),
        join: config.cluster.join.clone(),
        may_form: config.cluster.form,
        timing,
        log_keep_bytes: config.raft.log_keep.get(),
        reserve_bytes: RESERVE_BYTES,
        gateway: quorate_gateway::Options {
            accepts_version_1: config.gateway.accept_version_1,
            quorum_age_max: timing.lease(),
            ..quorate_gateway::Options::default()
        },
        tuning: memory_budget::scale(tuning, config.node.memory),
    }
}
