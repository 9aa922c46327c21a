//! Background work of a node: purges the log, updates metrics, watches the disk, and gives up
//! leadership after a failure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::query;
use quorate_core::state::Fault;
use quorate_raft::network::peer_client::KeptLog;
use quorate_raft::types::NodeId;
use quorate_runtime::metrics::{File, ModuleInfo, Peer, Slug};
use quorate_storage::reserve::Needs;
use tokio::sync::watch;

use super::log_purge::purge_log;
use crate::context::NodeContext;
use crate::data_dir::{LOG_FILE, STATE_FILE};
use crate::error_chain::ErrorChain;
use crate::health;

/// Pause between two rounds of maintenance.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two scrubs of the state.
const SCRUB_PAUSE: Duration = Duration::from_secs(600);
/// A disk that completes no write during so many rounds has failed: 30 s.
const STALLED_ROUNDS_MAX: u32 = 60;
/// Pause between two checks of the free disk space. The reserve must have room for the writes of
/// this time.
const DISK_CHECK_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Maintenance {
    pub(crate) node: NodeContext,
    pub(crate) kept_log: KeptLog,
    /// True while an operator does not want this node to lead.
    pub(crate) is_drained: watch::Receiver<bool>,
    /// The members that have a metric of their lag.
    pub(crate) measured_peers: BTreeSet<NodeId>,
}

impl Maintenance {
    /// Repeats the maintenance until the node fails. Then stops consensus.
    pub(crate) async fn run(mut self) {
        let node = self.node.clone();
        let mut state_failed = node.state.failed();
        loop {
            tokio::select! {
                fault = node.failure.wait() => return self.stop_consensus(&fault).await,
                error = node.log.failed() => {
                    node.failure.set(Fault::new(ErrorChain(&*error).to_string()));
                }
                fault = state_failure(&mut state_failed) => node.failure.set(fault),
                // If the disk hangs, the round does so, too. A failure ends it.
                () = self.round() => {}
            }
        }
    }

    async fn round(&mut self) {
        self.node.driver.sleep(ROUND_PAUSE).await;
        self.update_metrics();
        self.measure_files().await;
        purge_log(&self.node, &self.kept_log).await;
        self.lead_only_if_fit().await;
        if let Some(error) = self.node.consensus.fatal() {
            self.node.failure.set(Fault::new(format!("consensus has ended: {error}")));
        }
    }

    /// Transfers leadership and stops consensus, so that no other node waits while this one closes
    /// its files.
    async fn stop_consensus(&self, fault: &Fault) {
        if fault.poison.is_some() && self.node.consensus.leadership().is_leader {
            // Let the followers learn that the operation is committed. The operator needs to see if
            // they panic there, too.
            self.node.driver.sleep(self.node.settings.timing.heartbeat).await;
        }
        if !transfer_leadership(&self.node, self.transfer_time(), |_| true).await {
            tracing::warn!("no other node became the leader in time");
        }
        self.node.consensus.raft().runtime_config().elect(false);
        self.node.failure.set_ready_to_exit();
        // openraft may wait for an entry that cannot be applied. `RaftGroup::stop` ends both.
        if let Err(fault) = self.node.consensus.stop().await {
            tracing::error!(%fault, "consensus did not stop cleanly");
        }
    }

    /// Transfers leadership to a fit node, if this one has too little disk space or is drained.
    async fn lead_only_if_fit(&self) {
        let is_unfit = self.node.reserve.is_low() || *self.is_drained.borrow();
        if !is_unfit || !self.node.consensus.leadership().is_leader {
            return;
        }
        let mut fit = self.node.consensus.voter_reports();
        let answering = self.node.consensus.status().answering;
        fit.retain(|node, report| {
            report.has_room && !report.is_drained && answering.contains(node)
        });
        // A transfer without a majority would fail, and end this node.
        if fit.is_empty() || health::catch_up(&self.node).await.is_err() {
            return;
        }
        let may_lead = |node| fit.contains_key(&node);
        if transfer_leadership(&self.node, self.transfer_time(), may_lead).await {
            tracing::info!(
                "transferred leadership, because this node is drained or lacks disk space"
            );
        } else {
            // openraft never cancels a transfer. This node can lead again only in a new process.
            let message = "this node should not lead, and no other node took over leadership";
            self.node.failure.set(Fault::new(message));
        }
    }

    fn transfer_time(&self) -> Duration {
        self.node.settings.timing.election_max * 2
    }

    fn update_metrics(&mut self) {
        let status = self.node.consensus.status();
        let metrics = &self.node.metrics;
        let gauge = |index: Option<u64>| i64::try_from(index.unwrap_or(0)).unwrap_or(i64::MAX);
        metrics.is_learner.set(i64::from(status.role == "learner"));
        metrics.raft_term.set(gauge(Some(status.term)));
        metrics.raft_last_log_index.set(gauge(status.last_log_index));
        metrics.raft_commit_index.set(gauge(status.committed_index));
        metrics.raft_applied_index.set(gauge(status.applied_index));
        let last = status.last_log_index.unwrap_or(0);
        // Only the leader has values, and only for the present members.
        let peers: BTreeSet<NodeId> = status.replicated.keys().copied().collect();
        for peer in std::mem::replace(&mut self.measured_peers, peers) {
            if !status.replicated.contains_key(&peer) {
                metrics.raft_replication_lag.remove(&Peer { peer });
            }
        }
        for (peer, matched) in &status.replicated {
            let lag = last.saturating_sub(matched.unwrap_or(0));
            let label = Peer { peer: *peer };
            metrics.raft_replication_lag.get_or_create(&label).set(gauge(Some(lag)));
        }
        let view = self.node.state.view();
        if let Ok(meta) = query::meta(&*view) {
            metrics.sessions_active.set(gauge(Some(meta.sessions)));
        }
        if let Ok(Some(active)) = query::active_module(&*view) {
            metrics.set_module(&ModuleInfo {
                name: active.manifest.name,
                version: active.manifest.version,
                hash: active.hash.to_string(),
                state_version: active.manifest.state_version,
            });
        }
    }

    async fn measure_files(&self) {
        let disk = Arc::clone(&self.node.disk);
        if let Ok(free) = self.node.driver.blocking(move || disk.free_bytes()).await {
            let free = i64::try_from(free).unwrap_or(i64::MAX);
            self.node.metrics.disk_free.get_or_create(&[]).set(free);
        }
        let disk = Arc::clone(&self.node.disk);
        let lengths = self.node.driver.blocking(move || {
            [("raft", LOG_FILE), ("state", STATE_FILE)].map(|(label, name)| {
                let length = disk.open(name).and_then(|file| file.length());
                (label, length)
            })
        });
        for (label, length) in lengths.await {
            // The next round tries again.
            let Ok(length) = length else { continue };
            let gauge =
                self.node.metrics.db_size.get_or_create(&File { file: Slug(label) }).clone();
            gauge.set(i64::try_from(length).unwrap_or(i64::MAX));
        }
    }
}

/// Waits until the state store fails.
async fn state_failure(failed: &mut watch::Receiver<Option<Fault>>) -> Fault {
    match failed.wait_for(Option::is_some).await {
        Ok(fault) => fault.clone(),
        Err(_) => None,
    }
    .unwrap_or_else(|| Fault::new("the state store has ended"))
}

/// Reads `state.redb` again and again, at a limited rate, so that damage is found while other nodes
/// still have the data. The node fails if there is any.
pub(crate) async fn scrub(node: NodeContext) {
    loop {
        node.driver.sleep(SCRUB_PAUSE).await;
        let started = node.driver.now();
        if let Err(fault) = node.state.scrub().await {
            return node.failure.set(fault);
        }
        let took = node.driver.now().saturating_duration_since(started);
        tracing::debug!(?took, "scrubbed the state");
    }
}

/// Fails the node if its disk hangs. A leader would otherwise go on, and could never store its data.
/// Counts rounds, because a process that is paused does not write either.
pub(crate) async fn watch_log(node: NodeContext) {
    let (mut last, mut rounds) = (None, 0);
    while rounds < STALLED_ROUNDS_MAX {
        node.driver.sleep(ROUND_PAUSE).await;
        let waits_after = node.log.waits_after();
        rounds = if waits_after.is_some() && waits_after == last { rounds + 1 } else { 0 };
        last = waits_after;
    }
    node.failure.set(Fault::new(format!("{LOG_FILE}: the disk has not written anything for 30 s")));
}

/// Checks the free disk space, so that this node can refuse commands before the disk is full.
pub(crate) async fn watch_disk(node: NodeContext) {
    loop {
        node.driver.sleep(DISK_CHECK_PAUSE).await;
        let (reserve, state) = (node.reserve.clone(), node.state.clone());
        let check = move || {
            let unwritten = state.unflushed_bytes() as u64;
            reserve.look(Needs { unwritten, reusable: state.reusable_bytes()? })
        };
        if let Err(error) = node.driver.blocking(check).await {
            let message = format!("cannot check the free disk space: {error}");
            return node.failure.set(Fault::new(message));
        }
    }
}

/// Transfers leadership to the voter with the newest log among those that `may_lead`. Prefers
/// voters that answer. Returns false if another node should lead, and none does after `time_max`.
pub(crate) async fn transfer_leadership(
    node: &NodeContext,
    time_max: Duration,
    may_lead: impl Fn(NodeId) -> bool,
) -> bool {
    if !node.consensus.leadership().is_leader {
        return true;
    }
    let status = node.consensus.status();
    let voters = status.voters.newest();
    let others = status
        .replicated
        .iter()
        .filter(|(peer, _)| **peer != node.id() && voters.contains(peer) && may_lead(**peer));
    let reports = node.consensus.voter_reports();
    let is_drained = |peer| reports.get(peer).is_some_and(|report| report.is_drained);
    let best = others.max_by_key(|(peer, matched)| {
        (status.answering.contains(peer), !is_drained(*peer), **matched)
    });
    let Some((target, _)) = best else {
        return false;
    };
    if node.consensus.raft().trigger().transfer_leader(*target).await.is_err() {
        return false;
    }
    let mut leadership = node.consensus.watch_leadership();
    let transferred = leadership
        .wait_for(|now| !now.is_leader && now.leader.is_some_and(|leader| leader != node.id()));
    tokio::select! {
        transferred = transferred => transferred.is_ok(),
        () = node.driver.sleep(time_max) => false,
    }
}
