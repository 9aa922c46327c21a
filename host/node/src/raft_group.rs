//! A node without its sockets: log, state, consensus, gateway, and background tasks.
//!
//! `quorate serve` and the tests run the same code. Tests replace the network, the disk and the
//! clients.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_admin_api::Health;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_deployment::{History, Loader, ManagerDeps, ModuleLog, ModuleManager};
use quorate_engine::Engine;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::ClientSocket;
use quorate_gateway::converter::Converter;
use quorate_gateway::genesis::Genesis;
use quorate_gateway::live_queries::{LiveQueries, LiveQueryDeps};
use quorate_gateway::module_queries::Queries;
use quorate_gateway::monitor::CallMonitor;
use quorate_gateway::read_index::ReadIndex;
use quorate_gateway::{Gateway, GatewayDeps, GatewayHandle};
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::{ApplyLoopHandle, ApplyStatus};
use quorate_raft::network::Service;
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::network::hurry::HurriedPeers;
use quorate_raft::network::other_cluster::Sighting;
use quorate_raft::network::peer_server::{PeerService, PeerServiceDeps, refused};
use quorate_raft::rpc::Introduction;
use quorate_raft::start::StartedRaft;
use quorate_raft::{Consensus, NodeFailure, NotLeader};
use quorate_runtime::drive::TaskHandle;
use quorate_runtime::error_chain::ErrorChain;
use quorate_storage::log::LogStore;
use quorate_storage::reserve::Reserve;
use quorate_storage::state::StateStore;

use crate::context::NodeContext;
use crate::settings::{Environment, Settings};
use crate::start::consensus::{open_files, start_consensus};
use crate::start::error::StartError;
use crate::tasks::access::FollowedAccess;
use crate::tasks::consistency_checker::ConsistencyChecker;
use crate::tasks::contact::Contact;
use crate::tasks::formation::Formation;
use crate::tasks::level_upgrade::LevelUpgrader;
use crate::tasks::maintenance::Maintenance;
use crate::tasks::members::Members;
use crate::tasks::{
    disk_watch, election_log, hurry, job_metrics, leadership, migration_steps, split_steps,
};
use crate::{data_dir, health, stalls};

/// Time for consensus to stop by itself. After that, the node ends the apply loop, because openraft may be waiting for
/// it.
const CONSENSUS_STOP_TIME: Duration = Duration::from_secs(1);
/// Time for the apply loop to finish its entry. Modules run out of fuel much earlier.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);
/// Time for a failed node to close its files.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(10);

/// The part of a cluster's Raft group that runs on this node.
#[derive(Debug)]
pub struct RaftGroup {
    pub(crate) node: NodeContext,
    /// Changes the members of the cluster while this node leads.
    members: Members,
    /// Brings a node without data into a cluster.
    formation: Formation,
    /// Converts payloads from and to JSON.
    converter: Converter,
    /// The replicated list of clients.
    access: FollowedAccess,
    queries: Queries,
    monitor: CallMonitor,
    read_index: ReadIndex,
    live_queries: LiveQueries,
    gateway: GatewayHandle,
    module_manager: ModuleManager,
    peer_service: Arc<PeerService>,
    /// Stops the loop that runs on the apply thread.
    apply_loop: tokio::sync::Mutex<ApplyLoopHandle>,
    tasks: Mutex<Vec<TaskHandle>>,
    /// Held during a change of the replicated limits.
    pub(crate) setting_limits: tokio::sync::Mutex<()>,
}

impl RaftGroup {
    /// Opens the log and the state, applies the committed entries, and starts consensus and the gateway.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running.
    pub fn start(
        settings: Settings,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open_and_run(settings, environment))
    }

    async fn open_and_run(
        settings: Settings,
        environment: Environment,
    ) -> Result<Self, StartError> {
        let files = open_files(&settings, &environment).await?;
        let loader = files.loader.clone();
        let (node, raft) = start_consensus(settings, &environment, files).await?;
        Ok(Self::run(node, raft, loader, environment))
    }

    /// Serves other nodes, clients and operators, and starts the background tasks.
    fn run(node: NodeContext, raft: StartedRaft, loader: Loader, environment: Environment) -> Self {
        // `peers` has what the network knows about the other nodes: the addresses that they have `announced`, the part
        // of the log that they have `acknowledged`, and the part that is `kept` for them.
        let StartedRaft { peers, apply_thread, apply_loop, .. } = raft;
        let Environment {
            driver,
            client_socket,
            client_events,
            answer_budget,
            engine,
            genesis,
            tracer,
            module_log,
            ..
        } = environment;

        // The parts that serve other nodes.
        let members = Members {
            node: node.clone(),
            announced: peers.announced.clone(),
            acknowledged: peers.acknowledged,
            committed_earlier: Arc::default(),
            silence: Default::default(),
            // A node is *drained* while an operator does not want it to lead.
            is_drained: Arc::default(),
        };
        let formation = Formation::new(node.clone(), Arc::clone(&genesis));

        // The parts that serve clients.
        let metrics = Arc::clone(&node.metrics);
        let monitor = CallMonitor::new(Arc::clone(&engine), driver.clone(), metrics, tracer);
        // With `describing`, the node also answers the built-in queries, such as the one that describes the cluster.
        let queries = Queries::new(Arc::clone(&engine), Arc::clone(&node.failure))
            .describing(node.local_node.clone())
            .counted_in(monitor.clone());
        // The upgrader turns on the behaviour of a new release, its *feature level*, once all nodes support it.
        let upgrader = LevelUpgrader { node: node.clone(), announced: peers.announced.clone() };
        let deps = gateway_deps(
            &node,
            &upgrader,
            &queries,
            &monitor,
            client_socket,
            answer_budget,
            genesis,
        );
        let (gateway, gateway_handle, admin_requests) = Gateway::new(deps);
        let (read_index, read_index_task) =
            health::shared_rounds(node.clone(), gateway_handle.clone());
        let (live_queries, live_query_task) =
            live_queries(&node, queries.clone(), read_index.clone());

        // The part that serves deployments.
        let module_manager =
            module_manager(&node, &gateway_handle, &engine, &queries, &loader, module_log);
        let history = module_manager.history();
        let peer_service = peer_service(
            &members,
            &gateway_handle,
            queries.clone(),
            formation.clone(),
            loader.clone(),
            history,
            peers.hurried,
        );

        // The background tasks. `stop_tasks` ends them.
        let maintenance = Maintenance {
            node: node.clone(),
            kept_log: peers.kept,
            gauges: Default::default(),
            old_entries: Default::default(),
            is_drained: members.is_drained.subscribe(),
        };
        let checker = ConsistencyChecker { node: node.clone(), gateway: gateway_handle.clone() };
        let contact = Contact::new(node.clone(), peers.announced.clone());
        let (access, access_task) = FollowedAccess::new(node.clone());
        let tasks = vec![
            apply_thread,
            driver.task(access_task),
            driver.task(loader.run()),
            driver.task(module_manager.history().follow(driver.clone())),
            driver.named_task("quorate-gateway", gateway.run(client_events, admin_requests)),
            driver.task(read_index_task),
            driver.task(live_query_task),
            driver.task(Arc::clone(&monitor.functions).follow_active_module(node.state.clone())),
            driver.task(migration_steps::propose_steps(node.clone(), module_manager.clone())),
            driver.task(split_steps::propose_steps(node.clone(), gateway_handle.clone())),
            driver.task(peer_service.hand_over_after_restart()),
            driver.task(election_log::report_failed(node.clone(), peers.votes)),
            driver.task(health::report(node.clone())),
            driver.task(job_metrics::measure(node.clone())),
            driver.task(stalls::probe_large_packets(node.clone(), peers.announced.clone())),
            driver.task(stalls::watch_progress(node.clone(), gateway_handle.clone())),
            driver.task(stalls::give_way_when_stalled(
                node.clone(),
                peers.announced,
                peers.silence,
            )),
            driver.task(checker.run()),
            driver.task(upgrader.run()),
            driver.task(formation.clone().run()),
            driver.task(members.clone().run()),
            driver.task(contact.run()),
            // A follower whose clients wait asks the leader to *hurry*: to send entries at once, instead of in batches.
            driver.task(hurry::ask_while_clients_wait(node.clone())),
            driver.task(maintenance.run()),
            driver.task(disk_watch::watch_files(node.clone())),
            driver.task(disk_watch::watch_free_space(node.clone())),
            driver.task(disk_watch::scrub(node.clone())),
        ];
        Self {
            node,
            members,
            formation,
            converter: Converter::new(engine, driver),
            access,
            queries,
            monitor,
            read_index,
            live_queries,
            gateway: gateway_handle,
            module_manager,
            peer_service: Arc::new(peer_service),
            apply_loop: tokio::sync::Mutex::new(apply_loop),
            tasks: Mutex::new(tasks),
            setting_limits: tokio::sync::Mutex::default(),
        }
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

    /// Returns the monitor of the free disk space.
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
        health::verdict(&self.node).into()
    }

    /// Watches for a lost majority. The value is `None` normally. Once this node has lacked a majority for longer than
    /// an election takes, the value is the message with which the HTTP API refuses requests.
    pub fn lost_majority(&self) -> tokio::sync::watch::Receiver<Option<String>> {
        self.node.health_signs.lost_majority.subscribe()
    }

    /// Watches for members of a release that is too old. The value is the message with which this node refuses to serve.
    pub fn old_members(&self) -> tokio::sync::watch::Receiver<Option<String>> {
        self.node.health_signs.old_members.subscribe()
    }

    /// Waits until this node has applied every command that was acknowledged before the call.
    ///
    /// # Errors
    /// If no majority confirms a leader within a few seconds, or this node is too far behind.
    pub async fn catch_up(&self) -> Result<(), NotLeader> {
        health::catch_up(&self.node).await
    }

    /// Returns true if a majority follows this leader, but it has committed entries left to apply. A ReadIndex that
    /// takes long then waits for the module, and not for the network.
    pub(crate) fn leads_and_is_applying(&self) -> bool {
        let raft = self.consensus().status();
        let is_applying =
            raft.applied_index < raft.committed_index || self.monitor.busy().is_some();
        is_applying && self.health().leader == Some(self.node.id())
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    pub fn access(&self) -> &FollowedAccess {
        &self.access
    }

    pub fn formation(&self) -> &Formation {
        &self.formation
    }

    /// Returns the reason if this node should be a voter, but is not.
    pub fn missing_vote(&self) -> Option<String> {
        health::missing_vote(&self.node)
    }

    /// Returns the stall of this node, if it holds up commands. With any other stall, the node still serves.
    pub fn stall_of_commands(&self) -> Option<String> {
        let stall = self.node.stalls.current().filter(|stall| stall.holds_up_commands());
        stall.map(|stall| stall.to_string())
    }

    pub fn converter(&self) -> &Converter {
        &self.converter
    }

    pub fn queries(&self) -> &Queries {
        &self.queries
    }

    pub fn monitor(&self) -> &CallMonitor {
        &self.monitor
    }

    pub fn read_index(&self) -> &ReadIndex {
        &self.read_index
    }

    pub fn live_queries(&self) -> &LiveQueries {
        &self.live_queries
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

    /// Waits until the cluster has a leader, and this node has applied *genesis*: the first entries, with the limits
    /// and the first module. If this node leads, also waits until it serves clients. Cancel-safe.
    pub async fn ready(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        loop {
            let has_leader = self.health().leader.is_some();
            let is_genesis_complete =
                matches!(query::genesis_mark(&*self.state().view()), Ok(Some(_)));
            if has_leader && is_genesis_complete && !self.leads_without_serving() {
                return;
            }
            self.node.driver.sleep(POLL_INTERVAL).await;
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
            let any_successor = |_| true;
            leadership::transfer(&self.node, time_max, any_successor).await;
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
        let NodeContext { driver, log, state, .. } = &self.node;
        let stopped = tokio::select! {
            stopped = self.stop_tasks() => stopped,
            () = driver.sleep(APPLY_TIME_MAX) => {
                Err(Fault::new("the node is still applying an entry"))
            }
        };
        if let Some(fault) = self.fault() {
            tokio::select! {
                () = self.close_after_failure(&fault) => {}
                // A call to a failed disk may never return.
                () = driver.sleep(CLOSE_TIME_MAX) => {
                    tracing::warn!("the files did not close in time");
                }
            }
            return Err(fault);
        }
        // Flush and close even if `stopped` is an error, and only then report the first of the errors.
        let flushed = state.flush_memtable().await;
        state.clone().close().await;
        let closed = log.close().await;
        stopped?;
        flushed.map_err(|fault| Fault::new(format!("cannot flush the state: {fault}")))?;
        closed.map_err(|error| Fault::new(format!("cannot close the log: {error}")))
    }

    /// Closes the files as well as it can. Ignores errors, because a failed node reports only its first failure.
    async fn close_after_failure(&self, fault: &Fault) {
        let NodeContext { driver, disk, log, state, .. } = &self.node;
        if fault.poison.is_some() {
            // `poison` marks an operation that would fail again after a restart, for example with a panic.
            // `quorate repair skip` can skip it, but needs all earlier entries applied in the state file.
            let _ = state.flush_memtable().await;
        }
        state.clone().close().await;
        let _ = log.close().await;
        // After a failed write, the page cache may have data that is not on the disk. The next start must not read
        // that data.
        let disk = Arc::clone(disk);
        let drop_caches =
            move || [data_dir::LOG_FILE, data_dir::STATE_FILE].map(|name| disk.drop_cache(name));
        let _ = driver.blocking(drop_caches).await;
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
        let stopped = self.stop_consensus(&mut apply_loop).await;
        apply_loop.stop();
        apply_loop.stopped().await;
        self.gateway.ended().await;
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
            task.ended().await;
        }
        stopped
    }

    /// Stops consensus. Ends the apply loop too if that takes longer than [`CONSENSUS_STOP_TIME`].
    async fn stop_consensus(&self, apply_loop: &mut ApplyLoopHandle) -> Result<(), Fault> {
        let stopping = self.consensus().stop();
        tokio::pin!(stopping);
        tokio::select! {
            stopped = &mut stopping => stopped,
            () = self.node.driver.sleep(CONSENSUS_STOP_TIME) => {
                // openraft may be waiting for an entry that cannot be applied. Ending the apply loop releases it.
                apply_loop.stop();
                stopping.await
            }
        }
    }
}

fn gateway_deps(
    node: &NodeContext,
    upgrader: &LevelUpgrader,
    queries: &Queries,
    monitor: &CallMonitor,
    client_socket: Arc<dyn ClientSocket>,
    answer_budget: AnswerBudget,
    genesis: Arc<Genesis>,
) -> GatewayDeps {
    GatewayDeps {
        driver: node.driver.clone(),
        local_node: node.local_node.clone(),
        consensus: node.consensus.clone(),
        state: node.state.clone(),
        queries: queries.clone(),
        monitor: monitor.clone(),
        client_socket,
        answer_budget,
        genesis,
        member_levels: Arc::new(upgrader.clone()),
        reserve: node.reserve.clone(),
        apply_status: Arc::clone(&node.apply_status),
        metrics: Arc::clone(&node.metrics),
        options: quorate_gateway::Options {
            seats_to_open: node.settings.seats_to_open(),
            ..node.settings.gateway.clone()
        },
    }
}

fn module_manager(
    node: &NodeContext,
    gateway: &GatewayHandle,
    engine: &Arc<Engine>,
    queries: &Queries,
    loader: &Loader,
    module_log: ModuleLog,
) -> ModuleManager {
    ModuleManager::new(ManagerDeps {
        driver: node.driver.clone(),
        consensus: node.consensus.clone(),
        gateway: gateway.clone(),
        state: node.state.clone(),
        log: node.log.clone(),
        disk: Arc::clone(&node.disk),
        reserve: node.reserve.clone(),
        skips: node.skips.clone(),
        apply_status: Arc::clone(&node.apply_status),
        engine: Arc::clone(engine),
        queries: queries.clone(),
        loader: loader.clone(),
        module_log,
        metrics: Arc::clone(&node.metrics),
        history: Arc::new(History::new(
            node.state.clone(),
            Arc::clone(&node.apply_status),
            node.settings.tuning.rollback_bytes,
        )),
        local_node: node.local_node.clone(),
        transport: Arc::clone(&node.transport),
    })
}

/// Returns the handle for subscribing to live queries, and the task that runs them.
fn live_queries(
    node: &NodeContext,
    queries: Queries,
    read_index: ReadIndex,
) -> (LiveQueries, BoxFuture<'static, ()>) {
    LiveQueries::new(LiveQueryDeps {
        driver: node.driver.clone(),
        state: node.state.clone(),
        apply_status: Arc::clone(&node.apply_status),
        queries,
        read_index,
        metrics: Arc::clone(&node.metrics),
        bytes_max: node.settings.tuning.live_query_bytes,
    })
}

/// Returns the service that answers the calls of other nodes.
fn peer_service(
    members: &Members,
    gateway: &GatewayHandle,
    queries: Queries,
    formation: Formation,
    loader: Loader,
    history: Arc<History>,
    hurried: HurriedPeers,
) -> PeerService {
    let node = &members.node;
    let settings = &node.settings;
    let members_for_seats = members.clone();
    let genesis_hash = formation.genesis_hash;
    PeerService::new(PeerServiceDeps {
        consensus: node.consensus.clone(),
        local_node: node.local_node.clone(),
        transport: Arc::clone(&node.transport),
        log: node.log.clone(),
        state: node.state.clone(),
        disk: Arc::clone(&node.disk),
        reserve: node.reserve.clone(),
        modules: Arc::clone(&node.modules),
        module_readiness: Arc::new(move |hash| {
            history.expect_deployment();
            loader.readiness(hash)
        }),
        recent_queries: Arc::new(move || queries.recent()),
        take_seat: Arc::new(move |request| {
            let members = members_for_seats.clone();
            Box::pin(async move { members.seat(request).await })
        }),
        // Answers the call that tells this node to form a new cluster.
        form: Arc::new(move || {
            let formation = formation.clone();
            Box::pin(async move { formation.form_on_command().await.map_err(refused) })
        }),
        may_form: settings.may_form,
        is_drained: members.is_drained.subscribe(),
        is_serving: gateway.watch_serving(),
        fitness: node.stalls.fitness.subscribe(),
        timing: settings.timing,
        driver: node.driver.clone(),
        metrics: Arc::clone(&node.metrics),
        introduction: Introduction {
            name: node.local_node.name(),
            cluster: node.local_node.cluster(),
            genesis: genesis_hash,
            client: settings.member.client.clone(),
            admin: settings.member.admin.clone(),
            cluster_name: settings.cluster_name.clone(),
            node_name: settings.member.name.clone(),
            peers: settings.peers.clone(),
            // The service fills these two in for each call: the part of the log that the caller has acknowledged, and
            // whether the caller was removed from the cluster.
            held: DurableLogEnd::default(),
            is_removed: false,
        },
        acknowledged: members.acknowledged.clone(),
        announced: members.announced.clone(),
        hurried,
        other_cluster: node.other_cluster.clone(),
        apply_status: Arc::clone(&node.apply_status),
        apply_lag_max: settings.tuning.apply_lag_max,
    })
}
