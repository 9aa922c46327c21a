//! Updates the metrics that show a current value, such as the commit index or the size of a file.
//!
//! The maintenance task calls [`Gauges::update`] twice a second.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_raft::RaftRole;
use quorate_raft::types::NodeId;
use quorate_runtime::metrics::{File, ModuleInfo, Peer, Slug};
use quorate_upgrade::background::{self, TableWork};

use crate::context::NodeContext;
use crate::data_dir::{LOG_FILE, STATE_FILE};

#[derive(Default)]
pub(crate) struct Gauges {
    /// The members that have a metric of their lag.
    measured_peers: BTreeSet<NodeId>,
}

impl Gauges {
    pub(super) async fn update(&mut self, node: &NodeContext) {
        self.measure_raft(node);
        measure_state(node);
        measure_background_work(node).await;
        measure_files(node).await;
    }

    fn measure_raft(&mut self, node: &NodeContext) {
        let status = node.consensus.status();
        let metrics = &node.metrics;
        metrics.is_learner.set(i64::from(status.role == RaftRole::Learner));
        metrics.raft_term.set(gauge_value(status.term));
        metrics.raft_last_log_index.set(gauge_value(status.last_log_index.unwrap_or(0)));
        metrics.raft_commit_index.set(gauge_value(status.committed_index.unwrap_or(0)));
        metrics.raft_applied_index.set(gauge_value(status.applied_index.unwrap_or(0)));
        let last = status.last_log_index.unwrap_or(0);
        // Only the leader knows the lag, and only of the current members. Remove the metrics of all others.
        let peers: BTreeSet<NodeId> = status.replicated.keys().copied().collect();
        let previous_peers = std::mem::replace(&mut self.measured_peers, peers);
        for peer in previous_peers {
            if !status.replicated.contains_key(&peer) {
                metrics.raft_replication_lag.remove(&Peer { peer });
            }
        }
        for (peer, matched) in &status.replicated {
            let lag = last.saturating_sub(matched.unwrap_or(0));
            let label = Peer { peer: *peer };
            metrics.raft_replication_lag.get_or_create(&label).set(gauge_value(lag));
        }
    }
}

/// Gauges are signed, so a larger number is capped.
fn gauge_value(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Shows the sessions and the active module. Also tells the health verdict whether the sessions are at their limit.
fn measure_state(node: &NodeContext) {
    let view = node.state.view();
    if let Ok(meta) = query::meta(&*view) {
        node.metrics.sessions_active.set(gauge_value(meta.sessions));
        let is_at_limit =
            query::limits(&*view).is_ok_and(|limits| meta.sessions >= limits.sessions_max);
        node.health_signs.has_sessions_max.store(is_at_limit, Ordering::Relaxed);
    }
    if let Ok(Some(active)) = query::active_module(&*view) {
        node.metrics.set_module(&ModuleInfo {
            name: active.manifest.name,
            version: active.manifest.version,
            hash: active.hash.to_string(),
            state_version: active.manifest.state_version,
        });
    }
}

/// Counts the rows that the module must still convert or index after its activation.
async fn measure_background_work(node: &NodeContext) {
    let view: Arc<dyn StateView> = node.state.view();
    let modules = Arc::clone(&node.modules);
    let count = move || -> Result<u64, Fault> {
        // Each table with work left has one timer.
        let busy_tables = background::timers(&*view)?.len() as u64;
        if busy_tables == 0 {
            return Ok(0);
        }
        // Only the module can count the rows, and this task must not wait until it is compiled. Until then, the number
        // of tables shows that there is work left.
        let active = query::active_module(&*view)?;
        if !active.is_some_and(|active| modules.is_loaded(active.hash)) {
            return Ok(busy_tables);
        }
        let activities = background::activities(&view, &*modules)?;
        Ok(activities.iter().flat_map(|table| &table.work).map(TableWork::rows_left).sum())
    };
    if let Ok(rows) = node.driver.blocking(count).await {
        node.metrics.module_background_rows.set(gauge_value(rows));
    }
}

async fn measure_files(node: &NodeContext) {
    let disk = Arc::clone(&node.disk);
    if let Ok(free) = node.driver.blocking(move || disk.free_bytes()).await {
        let free = i64::try_from(free).unwrap_or(i64::MAX);
        node.metrics.disk_free.get_or_create(&[]).set(free);
    }
    let disk = Arc::clone(&node.disk);
    let lengths = node.driver.blocking(move || {
        [("raft", LOG_FILE), ("state", STATE_FILE)].map(|(label, name)| {
            let length = disk.open(name).and_then(|file| file.length());
            (label, length)
        })
    });
    for (label, length) in lengths.await {
        // The next round tries again.
        let Ok(length) = length else { continue };
        let gauge = node.metrics.db_size.get_or_create(&File { file: Slug(label) }).clone();
        gauge.set(i64::try_from(length).unwrap_or(i64::MAX));
    }
}
