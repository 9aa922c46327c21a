//! A node without its sockets: log, state, consensus, gateway, and background tasks.
//!
//! `quorate serve` and the tests run the same code. Tests replace the network, the disk and the
//! clients.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_core::module::Modules;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_engine::Engine;
use quorate_gateway::client_socket::{ClientSocket, ClientSocketEvent};
use quorate_gateway::genesis::{Genesis, UnusableModule};
use quorate_gateway::query_runner::Queries;
use quorate_gateway::{Gateway, GatewayDeps, GatewayHandle};
pub use quorate_raft::Timing;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::{Applier, ApplyLoopHandle, ApplyStatus};
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::network::other_cluster::{OtherCluster, Sighting};
use quorate_raft::network::peer_server::{PeerService, PeerServiceDeps};
use quorate_raft::network::{Service, Transport};
use quorate_raft::rpc::{Introduction, NodeName};
use quorate_raft::start::{self, StartedRaft};
use quorate_raft::types::{Member, NodeId};
use quorate_raft::{Consensus, NodeFailure, NotLeader};
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_runtime::metrics::Metrics;
use quorate_storage::BoxFuture;
use quorate_storage::disk::Disk;
use quorate_storage::log::{self, ExpectedIdentity, LogStore};
use quorate_storage::reserve::{Needs, Reserve};
use quorate_storage::skips::Skips;
use quorate_storage::state::{self, StateStore};
use tokio::sync::mpsc;

use crate::THREAD_STACK_BYTES;
use crate::config::JoinToken;
use crate::context::NodeContext;
use crate::data_dir;
use crate::error_chain::ErrorChain;
use crate::health::{self, Health, ReachedMembers};
use crate::modules::{Loader, ManagerDeps, ModuleLog, ModuleManager, ModuleObserver};
use crate::start::log_replay::replay;
use crate::start::{join, stale_data_check};
use crate::tasks::consistency_checker::ConsistencyChecker;
use crate::tasks::contact::Contact;
use crate::tasks::formation::Formation;
use crate::tasks::level_upgrade::LevelUpgrader;
use crate::tasks::maintenance::{self, Maintenance};
use crate::tasks::members::Members;
use crate::tasks::{election_log, migration_steps};

/// Time for consensus to stop. Then the apply loop must drop its queue.
const CONSENSUS_STOP_TIME: Duration = Duration::from_secs(1);
/// Time for the apply loop to finish its entry. Modules run out of fuel much earlier.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);
/// Time for a failed node to close its files.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(10);

/// The part of a cluster's Raft group that runs on this node.
#[derive(Debug)]
pub struct RaftGroup {
    pub(crate) node: NodeContext,
    members: Members,
    queries: Queries,
    gateway: GatewayHandle,
    module_manager: ModuleManager,
    peer_service: Arc<PeerService>,
    apply_loop: tokio::sync::Mutex<ApplyLoopHandle>,
    tasks: Mutex<Vec<TaskHandle>>,
    /// Held during a change of the replicated limits.
    pub(crate) setting_limits: tokio::sync::Mutex<()>,
}

impl RaftGroup {
    /// Opens both files, applies the committed entries, and starts consensus and the gateway.
    ///
    /// # Errors
    /// See [`Error`]. Nothing is left running.
    pub fn start(
        settings: Settings,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::open_and_run(settings, environment))
    }

    async fn open_and_run(settings: Settings, environment: Environment) -> Result<Self, Error> {
        let Environment {
            driver,
            disk,
            transport,
            client_socket,
            client_events,
            engine,
            modules,
            genesis,
            metrics,
            apply_status,
            module_log,
        } = environment;
        // Open the files, and apply the committed entries.
        let reserve = Reserve::new(Arc::clone(&disk), settings.reserve_bytes);
        reserve.look(Needs::default())?;
        let skips = Skips::open(&*disk)?;
        data_dir::check_markers(&*disk)?;
        let expected = match &settings.join {
            Some(token) if !disk.exists(data_dir::LOG_FILE)? => {
                let member = settings.member.clone();
                ExpectedIdentity::Identity(
                    join::join(&driver, &*disk, &*transport, token, member).await?,
                )
            }
            None if !settings.may_form && !disk.exists(data_dir::LOG_FILE)? => {
                return Err(Error::NoData);
            }
            _ => ExpectedIdentity::Node { node: settings.node, new_incarnation: driver.random() },
        };
        let (log, state) =
            data_dir::open(&driver, &disk, &expected, &settings.tuning, &metrics).await?;
        join::forget_incarnation(&*disk)?;
        let identity = log.identity();
        if identity.cluster == [0; 16] {
            if !settings.may_form {
                return Err(Error::NoData);
            }
            genesis.check()?;
        }
        apply_status.restart_from(&state).map_err(Error::Replay)?;
        let loader = Loader::new(driver.clone(), state.clone(), Arc::clone(&modules));
        let applier = Applier {
            state: state.clone(),
            modules: Arc::clone(&modules),
            skips: skips.clone(),
            apply_status: Arc::clone(&apply_status),
            metrics: Arc::clone(&metrics),
            driver: driver.clone(),
            observer: Arc::new(ModuleObserver {
                state: state.clone(),
                loader: loader.clone(),
                module_log: module_log.clone(),
                apply_status: Arc::clone(&apply_status),
                metrics: Arc::clone(&metrics),
            }),
        };
        replay(&log, applier.clone()).await?;

        // Take part in the cluster.
        let name = NodeName { node: settings.node, incarnation: identity.incarnation };
        let local_node = LocalNode::new(name, identity.cluster);
        stale_data_check::check_at_start(
            &driver,
            &log,
            &state,
            &local_node,
            &*transport,
            &settings,
        )
        .await?;
        let failure = Arc::new(NodeFailure::default());
        let options = start::Options {
            cluster_name: &settings.cluster_name,
            timing: &settings.timing,
            stack_bytes: THREAD_STACK_BYTES,
        };
        let started = start::start(
            &options,
            &log,
            applier,
            local_node.clone(),
            Arc::clone(&transport),
            Arc::clone(&failure),
        );
        let StartedRaft { consensus, peers, apply_thread, apply_loop } =
            started.await.map_err(Error::Raft)?;
        let node = NodeContext {
            settings: Arc::new(settings),
            driver: driver.clone(),
            disk,
            log,
            state,
            reserve,
            skips,
            consensus,
            modules,
            local_node,
            other_cluster: OtherCluster::default(),
            reached: ReachedMembers::default(),
            transport,
            apply_status,
            metrics,
            failure,
        };

        // Serve other nodes, clients and operators.
        let members = Members {
            node: node.clone(),
            announced: peers.announced.clone(),
            acknowledged: peers.acknowledged,
            committed_earlier: Arc::default(),
            is_drained: Arc::default(),
        };
        let genesis_hash = genesis.hash();
        let peer_service = peer_service(&members, genesis_hash, loader.clone());
        let queries = Queries::new(Arc::clone(&engine), Arc::clone(&node.failure));
        let upgrader = LevelUpgrader { node: node.clone(), announced: peers.announced.clone() };
        let (gateway, gateway_handle, admin_requests) = Gateway::new(GatewayDeps {
            driver: driver.clone(),
            local_node: node.local_node.clone(),
            consensus: node.consensus.clone(),
            state: node.state.clone(),
            queries: queries.clone(),
            client_socket,
            genesis,
            member_levels: Arc::new(upgrader.clone()),
            reserve: node.reserve.clone(),
            apply_status: Arc::clone(&node.apply_status),
            metrics: Arc::clone(&node.metrics),
            options: node.settings.gateway.clone(),
        });
        let module_manager = ModuleManager::new(ManagerDeps {
            driver: driver.clone(),
            consensus: node.consensus.clone(),
            gateway: gateway_handle.clone(),
            state: node.state.clone(),
            log: node.log.clone(),
            skips: node.skips.clone(),
            apply_status: Arc::clone(&node.apply_status),
            engine,
            queries: queries.clone(),
            loader: loader.clone(),
            module_log,
            local_node: node.local_node.clone(),
            transport: Arc::clone(&node.transport),
        });
        let formation = Formation { node: node.clone(), genesis: genesis_hash };
        let maintenance = Maintenance {
            node: node.clone(),
            kept_log: peers.kept,
            measured_peers: Default::default(),
            is_drained: members.is_drained.subscribe(),
        };
        let checker = ConsistencyChecker { node: node.clone(), gateway: gateway_handle.clone() };
        let contact = Contact::new(node.clone(), peers.announced.clone());
        let tasks = vec![
            apply_thread,
            driver.task(loader.run()),
            driver.task(gateway.run(client_events, admin_requests)),
            driver.task(migration_steps::propose_steps(node.clone(), gateway_handle.clone())),
            driver.task(election_log::report_failed(node.clone(), peers.votes)),
            driver.task(health::report(node.clone())),
            driver.task(checker.run()),
            driver.task(upgrader.run()),
            driver.task(formation.run()),
            driver.task(members.clone().run()),
            driver.task(contact.run()),
            driver.task(maintenance.run()),
            driver.task(maintenance::watch_disk(node.clone())),
            driver.task(maintenance::watch_log(node.clone())),
            driver.task(maintenance::scrub(node.clone())),
        ];
        Ok(Self {
            node,
            members,
            queries,
            gateway: gateway_handle,
            module_manager,
            peer_service: Arc::new(peer_service),
            apply_loop: tokio::sync::Mutex::new(apply_loop),
            tasks: Mutex::new(tasks),
            setting_limits: tokio::sync::Mutex::default(),
        })
    }

    pub fn consensus(&self) -> &Consensus {
        &self.node.consensus
    }

    pub fn log(&self) -> &LogStore {
        &self.node.log
    }

    pub fn state(&self) -> &StateStore {
        &self.node.state
    }

    pub fn reserve(&self) -> &Reserve {
        &self.node.reserve
    }

    pub fn apply_status(&self) -> &Arc<ApplyStatus> {
        &self.node.apply_status
    }

    pub fn failure(&self) -> &Arc<NodeFailure> {
        &self.node.failure
    }

    pub fn local_node(&self) -> &LocalNode {
        &self.node.local_node
    }

    /// Returns a recent sign that another cluster uses the addresses of this one.
    pub fn other_cluster(&self) -> Option<Sighting> {
        self.node.other_cluster.recent(self.node.driver.now())
    }

    /// Returns the verdict on the health of this node, from its recent contacts.
    pub fn health(&self) -> Health {
        health::verdict(&self.node)
    }

    /// Waits until this node has applied every command that was acknowledged before the call.
    ///
    /// # Errors
    /// If no majority confirms a leader within a few seconds, or this node is too far behind.
    pub async fn catch_up(&self) -> Result<(), NotLeader> {
        health::catch_up(&self.node).await
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    pub fn queries(&self) -> &Queries {
        &self.queries
    }

    pub fn gateway(&self) -> &GatewayHandle {
        &self.gateway
    }

    pub fn modules(&self) -> &ModuleManager {
        &self.module_manager
    }

    /// Returns the service that answers the calls of other nodes.
    pub fn service(&self) -> Arc<dyn Service> {
        self.peer_service.clone()
    }

    /// Waits until the cluster has a leader and genesis is complete here. If this node leads, also
    /// waits until it serves clients. Cancel-safe.
    pub async fn ready(&self) {
        const STEP: Duration = Duration::from_millis(20);
        loop {
            let has_leader = self.health().leader.is_some();
            let is_genesis_complete =
                matches!(query::genesis_mark(&*self.state().view()), Ok(Some(_)));
            if has_leader && is_genesis_complete && !self.leads_without_serving() {
                return;
            }
            self.node.driver.sleep(STEP).await;
        }
    }

    /// Returns true if this node leads, but does not serve clients: it is still taking over, or its
    /// data may be wrong.
    pub(crate) fn leads_without_serving(&self) -> bool {
        self.consensus().leadership().is_leader && !self.gateway.is_serving()
    }

    /// Transfers leadership to another node, if this node leads. Waits for the new leader for at
    /// most `time_max`.
    pub fn transfer_leadership(&self, time_max: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            maintenance::transfer_leadership(&self.node, time_max, |_| true).await;
        })
    }

    /// Stops consensus, flushes the memtable and closes both files, within a limited time. Call
    /// [`RaftGroup::transfer_leadership`] first.
    ///
    /// # Errors
    /// The failure of the node, if it had failed. Also if the node could not finish an entry, or
    /// could not write something. The log on disk has all acknowledged commands nevertheless.
    pub fn stop(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(self.stop_and_close())
    }

    async fn stop_and_close(&self) -> Result<(), Fault> {
        let NodeContext { driver, disk, log, state, .. } = &self.node;
        let stopped = tokio::select! {
            stopped = self.stop_tasks() => stopped,
            () = driver.sleep(APPLY_TIME_MAX) => {
                Err(Fault::new("the node is still applying an entry"))
            }
        };
        let close = async {
            state.clone().close().await;
            log.close().await
        };
        if let Some(fault) = self.fault() {
            let close = async {
                if fault.poison.is_some() {
                    // `quorate repair skip` must see every entry that this node has applied.
                    let _ = state.flush_memtable().await;
                }
                let _ = close.await;
                let disk = Arc::clone(disk);
                let drop_caches = move || {
                    [data_dir::LOG_FILE, data_dir::STATE_FILE].map(|name| disk.drop_cache(name))
                };
                driver.blocking(drop_caches).await
            };
            tokio::select! {
                _ = close => {}
                // A call to a failed disk may never return.
                () = driver.sleep(CLOSE_TIME_MAX) => {
                    tracing::warn!("the files did not close in time");
                }
            }
            return Err(fault);
        }
        let flushed = state.flush_memtable().await;
        let closed = close.await;
        stopped?;
        flushed.map_err(|fault| Fault::new(format!("cannot flush the state: {fault}")))?;
        closed.map_err(|error| Fault::new(format!("cannot close the log: {error}")))
    }

    /// Returns the failure of this node. A failed file comes first, because it can cause other
    /// failures.
    fn fault(&self) -> Option<Fault> {
        let log = self.log().failure().map(|error| Fault::new(ErrorChain(&*error).to_string()));
        log.or_else(|| self.state().failed().borrow().clone()).or_else(|| self.failure().get())
    }

    /// Stops consensus, the apply loop and all tasks. Waits for the entry that is being applied.
    async fn stop_tasks(&self) -> Result<(), Fault> {
        self.gateway.stop();
        let mut apply_loop = self.apply_loop.lock().await;
        let stopped = {
            let stop = self.consensus().stop();
            tokio::pin!(stop);
            tokio::select! {
                stopped = &mut stop => stopped,
                () = self.node.driver.sleep(CONSENSUS_STOP_TIME) => {
                    // openraft may wait for an entry that cannot be applied.
                    apply_loop.stop();
                    stop.await
                }
            }
        };
        apply_loop.stop();
        apply_loop.stopped().await;
        self.gateway.ended().await;
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            task.abort();
            task.ended().await;
        }
        stopped
    }
}

fn peer_service(members: &Members, genesis: [u8; 32], loader: Loader) -> PeerService {
    let node = &members.node;
    let settings = &node.settings;
    let adding = members.clone();
    PeerService::new(PeerServiceDeps {
        raft: node.consensus.raft().clone(),
        last_appends: node.consensus.last_appends(),
        local_node: node.local_node.clone(),
        log: node.log.clone(),
        state: node.state.clone(),
        disk: Arc::clone(&node.disk),
        reserve: node.reserve.clone(),
        modules: Arc::clone(&node.modules),
        module_readiness: Arc::new(move |hash| loader.readiness(hash)),
        add_member: Arc::new(move |request| {
            let members = adding.clone();
            Box::pin(async move { members.add(request).await })
        }),
        is_drained: members.is_drained.subscribe(),
        timing: settings.timing,
        driver: node.driver.clone(),
        metrics: Arc::clone(&node.metrics),
        introduction: Introduction {
            name: node.local_node.name(),
            cluster: node.local_node.cluster(),
            genesis,
            client: settings.member.client.clone(),
            admin: settings.member.admin.clone(),
            cluster_name: settings.cluster_name.clone(),
            node_name: settings.member.name.clone(),
            peers: settings.peers.clone(),
            held: DurableLogEnd::default(),
            is_removed: false,
        },
        acknowledged: members.acknowledged.clone(),
        announced: members.announced.clone(),
        other_cluster: node.other_cluster.clone(),
        apply_status: Arc::clone(&node.apply_status),
        apply_lag_max: settings.tuning.apply_lag_max,
    })
}

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Id of this node.
    pub node: NodeId,
    /// While the cluster forms, nodes with another cluster name are refused.
    pub cluster_name: String,
    /// Name and addresses of this node. The incarnation is ignored, because it comes from the data
    /// directory.
    pub member: Member,
    /// Addresses of the nodes that form the cluster. This node may be among them.
    pub peers: BTreeMap<NodeId, String>,
    /// Joins a running cluster, if the node has no data yet.
    pub join: Option<JoinToken>,
    /// Allows a node without data and without a token to form a new cluster.
    pub may_form: bool,
    pub timing: Timing,
    /// Log kept for followers that are behind.
    pub log_keep_bytes: u64,
    /// Size of the file that is deleted before the disk is full. With 0 there is none.
    pub reserve_bytes: u64,
    pub gateway: quorate_gateway::Options,
    pub tuning: Tuning,
}

/// Settings that operators cannot change. Tests set low limits, so that a short run reaches them.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// A purge leaves at least so many entries in the log.
    pub log_entries_kept_min: u64,
    /// Appends wait while this node has more committed entries to apply.
    pub apply_lag_max: u64,
    /// With zero there are no consistency checks.
    pub consistency_check_interval: Duration,
    /// Approximate size of the keys and values that a consistency check compares.
    pub consistency_check_bytes: usize,
    pub log: log::Config,
    pub state: state::Options,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            log_entries_kept_min: 1024,
            apply_lag_max: 256,
            consistency_check_interval: Duration::ZERO,
            consistency_check_bytes: 64 << 20,
            log: log::Config::default(),
            state: state::Options::default(),
        }
    }
}

/// The surroundings of a node: real ones, or those of a test.
#[derive(Debug)]
pub struct Environment {
    pub driver: Driver,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Connects to other nodes.
    pub transport: Arc<dyn Transport>,
    pub client_socket: Arc<dyn ClientSocket>,
    pub client_events: mpsc::Receiver<ClientSocketEvent>,
    /// Runs queries.
    pub engine: Arc<Engine>,
    /// Runs modules for log entries. Usually the engine, but tests can add failures.
    pub modules: Arc<dyn Modules>,
    pub genesis: Arc<Genesis>,
    pub metrics: Arc<Metrics>,
    pub apply_status: Arc<ApplyStatus>,
    pub module_log: ModuleLog,
}

/// A node did not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A new cluster needs a first module, and the configured one cannot be used.
    #[error(transparent)]
    Genesis(#[from] UnusableModule),
    #[error(transparent)]
    Log(#[from] log::Error),
    #[error(transparent)]
    State(#[from] state::OpenError),
    /// Entries are missing between the log and the state.
    #[error(
        "state.redb has applied entry {applied}, but raft.redb ends at entry {last}. The files do \
         not belong together: put back those that this node wrote last"
    )]
    StateAhead { applied: u64, last: u64 },
    /// The data of this node differs from that of a majority.
    #[error(transparent)]
    Differs(Fault),
    #[error(
        "state.redb exists, but raft.redb is missing. Put the newest raft.redb back. Without it, \
         this node has forgotten its votes and the last commands, and cannot take part any more"
    )]
    NoLog,
    /// The node acknowledged votes or log entries that its data directory does not contain.
    #[error(
        "this data directory is an older copy: this node had {} log entries in term {} when it \
         answered node {peer}, and now has {} in term {}. Put the newest data directory back. \
         Without it, this node cannot take part any more",
        acknowledged.entries, acknowledged.term, found.entries, found.term
    )]
    OlderCopy {
        peer: NodeId,
        /// The end of the log that this node acknowledged to the peer.
        acknowledged: DurableLogEnd,
        /// The end of the log in the data directory.
        found: DurableLogEnd,
    },
    /// Another process with the same identity takes part in the cluster.
    #[error(
        "another process runs as node {node}, and serves clients at {address}. One of the two data \
         directories is a copy. Stop the process that uses the copy, and delete the copy"
    )]
    RunsElsewhere {
        node: NodeId,
        /// Address of the other process for clients.
        address: String,
    },
    #[error("cannot join the cluster: {reason}. `quorate cluster token` makes another token")]
    NotInvited { reason: String },
    /// The cluster goes on without this node.
    #[error(
        "this node was removed from the cluster. To use the server again, start it with an empty data \
         directory and a token of `quorate cluster token`"
    )]
    Removed,
    /// A member has begun a new cluster with its data.
    #[error(
        "`quorate repair quorum` has made node {node} the first node of another cluster, which replaces \
         this one. To add this server to it, start it with an empty data directory and a token of \
         `quorate cluster token`. If the repair was a mistake, stop node {node} and start this node again"
    )]
    Superseded { node: NodeId },
    /// The data directory is empty, and the node may not form a cluster.
    #[error(
        "the data directory has no data, and cluster.form is false. Put the data directory back, restore \
         a snapshot, or start this server with a token of `quorate cluster token --replaces`"
    )]
    NoData,
    /// An earlier process has left a marker that this data directory must not be used.
    #[error("{0}")]
    Marked(&'static str),
    #[error("cannot apply the committed entries of the log: {0}")]
    Replay(Fault),
    #[error("cannot start consensus: {0}")]
    Raft(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    /// Returns true if the node would fail the same way at every start, until an operator acts.
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Genesis(_)
            | Self::StateAhead { .. }
            | Self::Differs(_)
            | Self::NoLog
            | Self::OlderCopy { .. }
            | Self::RunsElsewhere { .. }
            | Self::NotInvited { .. }
            | Self::Superseded { .. }
            | Self::NoData
            | Self::Marked(_)
            | Self::Removed => true,
            Self::Log(error) => matches!(
                error,
                log::Error::Damaged { .. }
                    | log::Error::Format { .. }
                    | log::Error::Gap { .. }
                    | log::Error::OtherNode { .. }
                    | log::Error::OtherIncarnation { .. }
                    | log::Error::OtherCluster { .. }
            ),
            Self::State(error) => matches!(
                error,
                state::OpenError::Damaged { .. }
                    | state::OpenError::Format { .. }
                    | state::OpenError::Identity { .. }
            ),
            Self::Replay(fault) => fault.needs_operator,
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::Raft(_) => false,
        }
    }
}
