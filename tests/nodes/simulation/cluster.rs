//! The nodes of a simulation, and everything that faults and operators can do to them.
//!
//! That is: start, stop, kill and pause nodes, break their disks, move their clocks, deploy modules, and change the
//! members.
//!
//! A *seat* is a stable position in the cluster. A node that has lost its disk keeps its seat, and waits for a new id
//! (`cluster/seats.rs`). The *plan* is the replicated list of the members that the operator wants.
//!
//! Each node has a wall clock with an offset and a drift. One clock is *bad*: a fault can move it alone. The others are
//! *good*, and jump only together. Replicated time must never be ahead of the fastest good clock.
//!
//! The *trace* lists the events of a run. A *violation* in it fails the run.
//!
//! Most methods do nothing for a node that does not run, or no longer exists, because an earlier fault may have ended
//! it.

mod seats;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate_core::limits::Limits;
use quorate_core::query;
use quorate_core::records::MembershipPlan;
use quorate_deployment::ModuleLog;
use quorate_engine::Engine;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::genesis::Genesis;
use quorate_node::admin::HttpError;
use quorate_node::{Exclusion, Members, RaftGroup, Settings, StartError, Tuning};
use quorate_raft::membership::Membership;
use quorate_raft::runtime::seed_thread;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use quorate_storage::{log, state};
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use tokio::sync::oneshot;

use crate::memory::start::{self, raft_address};
use crate::memory::{Host, Listener, Network, NodeSetup};
use crate::simulation::deployments::{Deployments, PROBE, SharedCodeCache};
use crate::simulation::http::NodeApi;
use crate::simulation::invariants::Invariants;
use crate::simulation::randomness::generator;
use crate::simulation::trace::{Party, Trace};

/// 2026-01-01T00:00:00Z.
const WALL_START_US: u64 = 1_767_225_600_000_000;
/// The trace counts this event whenever a fault moves a wall clock.
pub const CLOCK_JUMPED: &str = "wall clock jumped";
/// Largest difference between two wall clocks at the start.
const WALL_SKEW_US: i64 = 2_000_000;

/// A node takes no more appends while it has more committed entries than this to apply.
pub const APPLY_LAG_MAX: u64 = 8;
/// Memory of a node for its answers. A few dozen large answers fill it.
const ANSWER_BUDGET_BYTES: usize = 768 << 10;
/// Largest drift of a wall clock, in parts per million.
const DRIFT_PPM_MAX: i64 = 500;
/// Time for a leader to transfer its leadership, as in `quorate serve`.
const TRANSFER_TIME: Duration = Duration::from_secs(3);
/// Time for a node to start.
const START_TIME: Duration = Duration::from_secs(10);
/// Time for a leader to change the membership plan.
const CHANGE_TIME: Duration = Duration::from_secs(2);
/// Number of leaders that an operator asks for a change, one after the other.
const CHANGE_ATTEMPTS: u32 = 10;
/// The choice with which [`MemoryDisk::lose_power`] keeps a write that was not synced.
const KEEP_WRITE: usize = 1;

/// The default timeout of sessions in the simulated cluster.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// A simulated cluster. A removed node stays in it until it has noticed its removal.
pub struct Cluster {
    random: ChaCha12Rng,
    network: Network,
    trace: Trace,
    invariants: Invariants,
    genesis: Arc<Genesis>,
    code_cache: SharedCodeCache,
    deployments: Deployments,
    nodes: BTreeMap<u64, Node>,
    /// Nodes without data that wait for an id, by seat.
    waiting: BTreeMap<u64, seats::Waiting>,
    /// Number of hosts so far: those of the first nodes, and those that an operator has added.
    host_count: u64,
    /// The start of the simulation.
    begin: tokio::time::Instant,
    /// For each node that was killed or lost power, the index after its last entry at that time.
    log_ends: BTreeMap<u64, u64>,
    node_with_bad_clock: u64,
    /// An upper bound on how far any good clock has been ahead of the clock of the simulation.
    good_ahead_us: Arc<AtomicI64>,
    /// Sum of the jumps that all wall clocks have made together. New nodes start with it.
    jumped_us: i64,
}

struct Node {
    disk: MemoryDisk,
    /// Address for other nodes.
    raft: String,
    /// The seat, unless this is one of the first nodes.
    seat: Option<u64>,
    /// Difference between the node's wall clock and the clock of the simulation.
    wall_offset_us: i64,
    /// Drift of the wall clock, in parts per million.
    drift_ppm: i64,
    running: Option<Running>,
}

impl Node {
    fn new(id: u64, seat: Option<u64>, random: &mut ChaCha12Rng) -> Self {
        // The offset and the drift are spread evenly around 0.
        Self {
            disk: MemoryDisk::new(),
            raft: raft_address(id),
            seat,
            wall_offset_us: i64::from(random.next_u32()) % WALL_SKEW_US - WALL_SKEW_US / 2,
            drift_ppm: i64::from(random.next_u32()) % (2 * DRIFT_PPM_MAX) - DRIFT_PPM_MAX,
            running: None,
        }
    }

    fn shift_wall_clock(&mut self, by_us: i64) {
        self.wall_offset_us += by_us;
        if let Some(running) = &self.running {
            running.host.driver.shift_wall_clock(by_us);
        }
    }
}

struct Running {
    host: Host,
    http: NodeApi,
}

impl Cluster {
    /// Creates a cluster in which no node runs.
    pub fn new(
        seed: u64,
        nodes: u64,
        network: Network,
        trace: Trace,
        invariants: Invariants,
    ) -> Self {
        seed_thread(seed);
        let limits =
            Limits { session_timeout_ms: SESSION_TIMEOUT.as_millis() as u32, ..Limits::default() };
        // Each part of the simulation has its own stream of random numbers. The cluster has stream 2.
        let mut random = generator(seed, 2);
        let nodes: BTreeMap<u64, Node> =
            (1..=nodes).map(|id| (id, Node::new(id, None, &mut random))).collect();
        let node_with_bad_clock = 1 + random.next_u64() % nodes.len() as u64;
        let begin = tokio::time::Instant::now();
        let good_ahead_us = Arc::new(AtomicI64::new(WALL_SKEW_US));
        let ahead = Arc::clone(&good_ahead_us);
        invariants.set_good_clock(Arc::new(move || {
            let now_us = WALL_START_US + begin.elapsed().as_micros() as u64;
            now_us.saturating_add_signed(ahead.load(Ordering::Relaxed))
        }));
        let cluster = Self {
            waiting: BTreeMap::new(),
            host_count: nodes.len() as u64,
            nodes,
            random,
            network,
            trace,
            invariants,
            // `PROBE` is the module of every simulation.
            genesis: Arc::new(Genesis::new(limits, PROBE.to_vec())),
            code_cache: SharedCodeCache::default(),
            deployments: Deployments::default(),
            begin,
            log_ends: BTreeMap::new(),
            node_with_bad_clock,
            good_ahead_us,
            jumped_us: 0,
        };
        cluster.update_good_clocks();
        cluster
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub async fn start(&mut self, id: u64) {
        let Some(node) = self.nodes.get(&id) else {
            return;
        };
        let name = Party::Node(id);
        let (driver, started) = self.start_on(id, node.disk.clone()).await;
        let host = match started {
            Some(Ok(host)) => host,
            Some(Err(error)) => {
                self.abandon_start(id, driver).await;
                return self.judge_start_error(id, error);
            }
            None => {
                self.abandon_start(id, driver).await;
                return self.trace.violation(format!("{name} does not start in time"));
            }
        };
        self.trace.event(name, format_args!("started at {}", host.address));
        self.invariants.watch(id, &driver, &host.group);
        let http = NodeApi::start(id, &host, &self.network, &self.trace);
        self.network.attach(&host.address, Listener { http: Some(http.api()), ..host.listener() });
        let node = self.nodes.get_mut(&id).expect("a node of the cluster");
        node.running = Some(Running { host, http });
    }

    /// Starts all nodes that do not run, including those that wait for an id in their seat. Restarts the nodes that
    /// have failed.
    pub async fn start_all(&mut self) {
        Box::pin(self.tend_seats()).await;
        for id in self.ids() {
            if self.host(id).is_some_and(Host::has_failed) {
                self.kill(id).await;
            }
            if !self.is_running(id) {
                self.start(id).await;
            }
        }
    }

    /// Kills a node whose start has failed, or has taken too long.
    async fn abandon_start(&mut self, id: u64, driver: Driver) {
        // The simulated power loss keeps all writes, and only closes the files.
        self.nodes[&id].disk.lose_power(&mut |_| KEEP_WRITE);
        driver.switch_off().await;
    }

    /// A failed start is a violation, unless the cluster has a reason to refuse the node. That node is then forgotten.
    fn judge_start_error(&mut self, id: u64, error: StartError) {
        let name = Party::Node(id);
        match error {
            StartError::Excluded(Exclusion::Removed) => {
                self.trace.event(name, "was removed");
                self.invariants.node_removed(id);
                self.nodes.remove(&id);
            }
            error => self.trace.violation(format!("{name} does not start: {error}")),
        }
    }

    /// Starts a second process on a copy of a running node's disk. It must notice the original, and refuse to start.
    ///
    /// The copy looks for the original at the address in its membership. So this does nothing while that is outdated.
    pub async fn start_copy(&mut self, id: u64) {
        let name = Party::Node(id);
        let members = self.group(id).map(|group| group.consensus().members()).unwrap_or_default();
        if members.get(&id).is_none_or(|member| member.raft != self.nodes[&id].raft) {
            return self.trace.event(name, "is not copied");
        }
        self.trace.event(name, "starts as a copy");
        let disk = self.nodes[&id].disk.copy();
        let (driver, started) = self.start_on(id, disk).await;
        match &started {
            Some(Err(StartError::Excluded(Exclusion::RunsElsewhere { node, .. })))
                if *node == id => {}
            // The original was removed from the cluster, which also keeps its copy from starting.
            Some(Err(StartError::Excluded(Exclusion::Removed))) => {}
            Some(Err(error)) => {
                self.trace
                    .violation(format!("the copy of {name} fails with another error: {error}"));
            }
            Some(Ok(_)) | None => self.trace.violation(format!("a copy of {name} starts")),
        }
        driver.switch_off().await;
    }

    fn settings(&self, id: u64) -> Settings {
        self.settings_of(id, &self.nodes[&id])
    }

    /// Returns the current raft address of each node.
    fn peers(&self) -> BTreeMap<u64, String> {
        self.nodes.iter().map(|(id, node)| (*id, node.raft.clone())).collect()
    }

    fn settings_of(&self, id: u64, node: &Node) -> Settings {
        // `start::settings` would list the peers at their default addresses, but nodes may have moved. So ask it for no
        // peers, and set them below.
        let generated_peers = 0;
        let mut settings = start::settings(id, generated_peers);
        settings.peers = self.peers();
        settings.member.raft.clone_from(&node.raft);
        settings.seat = node.seat;
        // A later node must not form a new cluster while it waits for its seat.
        settings.may_form = node.seat.is_none();
        settings.log_keep_bytes = 8 << 10;
        settings.gateway.request_retry_interval = Duration::from_secs(2);
        settings.gateway.accepts_test_users = true;
        settings.tuning = tuning();
        settings
    }

    /// Like [`Self::start_with`], with the settings and the clock of the node `id`.
    async fn start_on(
        &mut self,
        id: u64,
        disk: MemoryDisk,
    ) -> (Driver, Option<Result<Host, StartError>>) {
        self.start_with(self.settings(id), self.nodes[&id].wall_offset_us, disk).await
    }

    /// Starts a node with these settings. Returns its driver, and the result of the start unless that took over
    /// [`START_TIME`].
    async fn start_with(
        &mut self,
        settings: Settings,
        wall_offset_us: i64,
        disk: MemoryDisk,
    ) -> (Driver, Option<Result<Host, StartError>>) {
        let elapsed = self.begin.elapsed().as_micros() as u64;
        let driver = Driver::simulation(self.random.next_u64(), WALL_START_US + elapsed);
        driver.shift_wall_clock(wall_offset_us);
        let engine = Engine::new(quorate_engine::Config::default()).expect("an engine");
        let engine = Arc::new(engine.with_cache(self.code_cache.clone()));
        let genesis = self.genesis.clone();
        let modules = (engine, ModuleLog::new(driver.clone()));
        let mut setup =
            NodeSetup::new(settings, driver.clone(), disk, &self.network, modules, genesis);
        setup.environment.answer_budget = AnswerBudget::new(ANSWER_BUDGET_BYTES);
        (driver, tokio::time::timeout(START_TIME, setup.start()).await.ok())
    }

    /// Ends a node like `kill -9`. The disk keeps all writes, synced or not.
    pub async fn kill(&mut self, id: u64) {
        self.end(id, "killed", &mut |_| KEEP_WRITE).await;
    }

    /// Ends a node by a power loss. The disk keeps, loses or tears writes that were not synced.
    pub async fn lose_power(&mut self, id: u64) {
        // `end` borrows `self`, so the choices come from a copy of the generator. The original advances, so that the
        // next copy differs.
        let mut random = self.random.clone();
        self.random.next_u64();
        let mut choose = |below: usize| (random.next_u64() % below as u64) as usize;
        self.end(id, "lost power", &mut choose).await;
    }

    /// Makes a disk fail after a number of changes, in the middle of a transaction.
    pub fn break_disk(&self, id: u64, changes: u64) {
        if let Some(node) = self.nodes.get(&id) {
            self.trace.event(Party::Node(id), format_args!("disk fails after {changes} changes"));
            self.invariants.expect_failure(id, "node stopped after its disk failed");
            node.disk.arm(Some(Fault::Change(changes)));
        }
    }

    /// Sets the time of a sync on the disks of all running nodes, until the nodes end.
    pub fn set_sync_time(&self, sync: RangeInclusive<Duration>) {
        for (_, host) in self.hosts() {
            host.driver.slow_disk(sync.clone());
        }
    }

    /// Returns how often the running nodes have given way as stalled leaders.
    pub fn times_given_way(&self) -> u64 {
        self.hosts().map(|(_, host)| host.metrics.gave_way.get()).sum()
    }

    /// Ends a node at once, and writes `event` to the trace. For each write that was not synced, `choose` says 0 to
    /// lose it, 1 to keep it, or 2 to tear it.
    async fn end(&mut self, id: u64, event: &str, choose: &mut dyn FnMut(usize) -> usize) {
        // `_http` keeps the HTTP API alive until the node has ended.
        let Some(Running { host, http: _http }) = self.take_running(id) else {
            return;
        };
        self.trace.event(Party::Node(id), event);
        self.log_ends.insert(id, host.group.log().bounds().end);
        // The node cannot write to its disk any more.
        host.disk.lose_power(choose);
        self.network.remove(&host.address);
        host.switch_off().await;
        self.invariants.node_ended(id);
    }

    /// Stops a node like SIGTERM.
    pub async fn stop(&mut self, id: u64) {
        let Some(Running { host, http }) = self.take_running(id) else {
            return;
        };
        let name = Party::Node(id);
        self.trace.event(name, "is stopping");
        let (send_result, result) = oneshot::channel();
        let group = host.group;
        host.driver.task(async move {
            group.transfer_leadership(TRANSFER_TIME).await;
            http.stop().await;
            // This cannot fail, because the receiver below still waits.
            let _ = send_result.send(group.stop().await);
        });
        match result.await {
            Ok(Ok(())) => self.trace.event(name, "stopped"),
            // `Invariants::watch` handles the removal.
            Ok(Err(fault)) if fault.message.contains("was removed") => {}
            Ok(Err(fault)) => self.trace.violation(format_args!("{name} fails to stop: {fault}")),
            Err(_) => self.trace.violation(format_args!("{name} panics during its stop")),
        }
        self.network.remove(&host.address);
        host.driver.switch_off().await;
        self.invariants.node_ended(id);
    }

    pub async fn transfer_leadership(&self, id: u64) {
        if let Some(group) = self.group(id) {
            self.trace.event(Party::Node(id), "transfers its leadership");
            group.transfer_leadership(TRANSFER_TIME).await;
        }
    }

    /// Pauses a node like SIGSTOP.
    pub fn pause(&self, id: u64) {
        if let Some(host) = self.host(id) {
            self.trace.event(Party::Node(id), "is paused");
            self.invariants.node_paused(id);
            host.driver.pause();
        }
    }

    /// Stops a thread of a node, until the node ends.
    pub fn hang_thread(&self, id: u64, thread: &str) {
        if let Some(host) = self.host(id) {
            host.driver.hang(thread);
        }
    }

    /// Resumes all paused nodes.
    pub fn resume(&self) {
        for (id, host) in self.hosts() {
            self.invariants.node_resumed(id);
            host.driver.resume();
        }
    }

    /// Slows the apply thread of a node down, until the node ends. Zero disables this.
    pub fn slow_apply(&self, id: u64, apply_max: Duration) {
        if let Some(host) = self.host(id) {
            host.driver.slow_apply(apply_max);
        }
    }

    /// Moves all wall clocks by their drift during `elapsed`.
    pub fn drift(&mut self, elapsed: Duration) {
        for node in self.nodes.values_mut() {
            let by_us = elapsed.as_micros() as i64 * node.drift_ppm / 1_000_000;
            node.shift_wall_clock(by_us);
        }
        self.update_good_clocks();
    }

    /// Raises `good_ahead_us` after a good clock has moved, or a node was added.
    fn update_good_clocks(&self) {
        let good = self.nodes.iter().filter(|(id, _)| **id != self.node_with_bad_clock);
        let offsets_us = good.map(|(_, node)| node.wall_offset_us);
        let ahead_us = offsets_us.max().expect("other clocks are good");
        // Keep the largest value, because entries may have the time of a clock that was set back.
        self.good_ahead_us.fetch_max(ahead_us, Ordering::Relaxed);
    }

    /// Deploys a version of the module at the leader. Does not wait for the result.
    pub fn deploy(&self, version: u64) {
        let Some(id) = self.leader() else {
            return;
        };
        if let Some(host) = self.host(id) {
            let manager = host.group.modules().clone();
            let deployments = self.deployments.clone();
            let trace = self.trace.clone();
            host.driver.task(async move {
                deployments.run(&manager, id, version, &trace).await;
            });
        }
    }

    /// Checks the results of all deployments on all nodes. `data_version` is the state version of the last migration,
    /// or 0.
    pub fn check_deployments(&self, data_version: u64) {
        for (id, node) in self.running() {
            self.deployments.check(id, &*node.state().view(), data_version, &self.trace);
        }
    }

    /// Moves the bad wall clock, unless its node was removed.
    pub fn shift_wall_clock(&mut self, by_us: i64) {
        self.trace.count(CLOCK_JUMPED);
        let id = self.node_with_bad_clock;
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        node.shift_wall_clock(by_us);
        self.trace.event(Party::Node(id), format_args!("wall clock moved by {by_us} us"));
    }

    /// Moves the wall clocks of all nodes.
    pub fn shift_all_wall_clocks(&mut self, by_us: i64) {
        self.trace.count(CLOCK_JUMPED);
        self.trace.event("fault", format_args!("all wall clocks moved by {by_us} us"));
        self.jumped_us += by_us;
        for node in self.nodes.values_mut() {
            node.shift_wall_clock(by_us);
        }
        self.update_good_clocks();
    }

    /// Returns the last flushed index of a running node.
    pub fn durable_applied(&self, id: u64) -> Option<u64> {
        let durable = self.group(id)?.state().durable_applied()?;
        Some(durable.index)
    }

    /// Returns true if the leader has purged the first entry that a killed node lacks.
    pub fn needs_snapshot(&self, id: u64) -> bool {
        let Some(&end) = self.log_ends.get(&id) else {
            return false;
        };
        let leader = self.leader().and_then(|leader| self.group(leader));
        leader.is_some_and(|leader| leader.log().bounds().first > end)
    }

    pub fn hosts(&self) -> impl Iterator<Item = (u64, &Host)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, &node.running.as_ref()?.host)))
    }

    pub fn running(&self) -> impl Iterator<Item = (u64, &RaftGroup)> {
        self.hosts().map(|(id, host)| (id, &host.group))
    }

    pub fn invariants(&self) -> &Invariants {
        &self.invariants
    }

    pub fn is_running(&self, id: u64) -> bool {
        self.host(id).is_some()
    }

    fn host(&self, id: u64) -> Option<&Host> {
        Some(&self.nodes.get(&id)?.running.as_ref()?.host)
    }

    fn take_running(&mut self, id: u64) -> Option<Running> {
        self.nodes.get_mut(&id)?.running.take()
    }

    fn group(&self, id: u64) -> Option<&RaftGroup> {
        self.host(id).map(|host| &host.group)
    }

    /// Returns the node that considers itself the leader in the highest term.
    pub fn leader(&self) -> Option<u64> {
        self.running()
            .filter(|(_, node)| node.consensus().leadership().is_leader)
            .max_by_key(|(_, node)| node.consensus().leadership().term)
            .map(|(id, _)| id)
    }
}

/// Changes of the members, as an operator makes them.
impl Cluster {
    pub async fn remove(&self, id: u64) {
        self.invariants.expect_removal(id);
        let is_leader = self.leader() == Some(id);
        if self.ask_leader(async |members| members.remove(id).await).await.is_some() {
            self.trace.event(Party::Node(id), "must leave the cluster");
            if is_leader {
                self.trace.count("leader removed");
            }
        }
    }

    /// Asks one leader after the other for a change. Returns `None` if none of them confirms it.
    async fn ask_leader<T>(
        &self,
        change: impl AsyncFn(&Members) -> Result<T, HttpError>,
    ) -> Option<T> {
        for _ in 0..CHANGE_ATTEMPTS {
            if let Some(leader) = self.leader().and_then(|leader| self.group(leader)) {
                // Boxing keeps the type of the future within the compiler's recursion limit.
                let answer = Box::pin(change(leader.members()));
                let answer = tokio::time::timeout(CHANGE_TIME, answer).await;
                match answer {
                    Ok(Ok(answer)) => return Some(answer),
                    Ok(Err(error)) => self.trace.event("operator", error.code()),
                    Err(_) => self.trace.event("operator", "gets no answer"),
                }
            }
            tokio::time::sleep(CHANGE_TIME / 4).await;
        }
        None
    }

    /// Drains a node, which keeps it from leading, or lets it lead again.
    pub fn set_drained(&self, id: u64, is_drained: bool) {
        let Some(group) = self.group(id) else {
            return;
        };
        if is_drained {
            self.trace.event(Party::Node(id), "is drained");
            // Until the node ends, a failure of it is counted under this name, and is not a
            // violation.
            self.invariants.expect_failure(id, "drained node stopped without a successor");
        }
        group.members().set_drained(is_drained);
    }

    /// Returns true if a node certainly has the list of members. A node without it could not find the others after they
    /// have all changed their addresses. A stopped node cannot be asked, so it counts only if it is one of the
    /// cluster's first nodes, which have no seat.
    pub fn knows_members(&self, id: u64) -> bool {
        match self.group(id) {
            Some(group) => !group.consensus().members().is_empty(),
            None => self.nodes[&id].seat.is_none(),
        }
    }

    /// Gives a node a new address, from its next start on.
    pub fn move_node(&mut self, id: u64) {
        let subnet = 1 + self.random.next_u32() % 250;
        if let Some(node) = self.nodes.get_mut(&id) {
            node.raft = format!("{}:7100", start::host(id, subnet));
        }
    }

    /// Returns the newest plan that a running node knows.
    fn plan(&self) -> Option<MembershipPlan> {
        let plans = self.running().filter_map(|(_, group)| {
            query::membership_plan(&*group.state().view()).expect("the state can be read")
        });
        plans.max_by_key(|plan| plan.version)
    }

    /// Returns the number of nodes in the membership plan.
    pub fn planned(&self) -> usize {
        self.plan().map_or(0, |plan| plan.members.len())
    }

    /// Returns the membership that the leader has.
    pub fn membership(&self) -> Option<Membership> {
        Some(self.group(self.leader()?)?.consensus().membership())
    }

    /// Checks that the plan, Raft's membership and the nodes of the simulation (`servers`) all agree. First gives up the
    /// nodes that will never join, as an operator would.
    ///
    /// # Errors
    /// If they differ.
    pub async fn check_members(&mut self) -> Result<(), String> {
        let plan = self.plan().ok_or("no plan")?;
        self.switch_off_in_closed_seats(&plan).await;
        self.remove_never_starting(&plan).await;
        let servers: BTreeMap<u64, &str> =
            self.nodes.iter().map(|(id, node)| (*id, &*node.raft)).collect();
        let membership = self.membership().ok_or("no leader")?;
        let Membership { voters, members, .. } = &membership;
        let addresses: BTreeMap<u64, &str> =
            members.iter().map(|(id, member)| (*id, &*member.raft)).collect();
        // `replaces` is the id of the node that a member replaces, or 0 for none.
        let is_replacing = plan.members.values().any(|planned| planned.replaces != 0);
        let has_same_nodes = plan.members.keys().eq(servers.keys()) && addresses == servers;
        if has_final_voters(&membership) && !is_replacing && has_same_nodes {
            return Ok(());
        }
        let planned = plan.members.keys();
        Err(format!("{voters:?}, members {addresses:?}, plan {planned:?}, servers {servers:?}"))
    }

    /// Removes the planned members that will never start, because the operator has given up their hosts.
    /// A node with a lost disk stays, because the cluster must replace it by itself, through its seat.
    async fn remove_never_starting(&self, plan: &MembershipPlan) {
        for &id in plan.members.keys() {
            if !self.nodes.contains_key(&id) && !self.heals_itself(id) {
                self.remove(id).await;
            }
        }
    }
}

/// Returns true if the voters are not changing, and all members vote. Of an even number of members, one may not.
fn has_final_voters(membership: &Membership) -> bool {
    let Membership { voters, members, .. } = membership;
    let spare = members.len() - voters.newest().len();
    let is_spare_allowed = spare == 1 && members.len() % 2 == 0;
    !voters.is_joint() && (spare == 0 || is_spare_allowed)
}

/// Returns small limits and short intervals, so that a short run reaches them.
fn tuning() -> Tuning {
    Tuning {
        log_entries_kept_min: 16,
        apply_lag_max: APPLY_LAG_MAX,
        consistency_check_interval: Duration::from_secs(3),
        consistency_check_bytes: 16 << 10,
        seat_silence: Duration::from_secs(2),
        rollback_bytes: 1 << 20,
        live_query_bytes: 64 << 20,
        log: log::Config {
            tail_bytes: 8 << 10,
            unsynced_bytes_max: 64 << 10,
            ..log::Config::default()
        },
        state: state::Options {
            flush_bytes: 12 << 10,
            flush_interval: Duration::from_millis(500),
            unflushed_bytes_max: 24 << 10,
            snapshot_view_age_max: Duration::from_secs(5),
            spool_age_max: Duration::from_secs(20),
            resume_window: Duration::from_secs(4),
            chunk_bytes: 16 << 10,
            ..state::Options::default()
        },
    }
}
