//! Updates the metrics that show a present value, such as the commit index or the size of a file.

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
        self.measure_raft_and_state(node);
        measure_background_work(node).await;
        measure_files(node).await;
    }

    fn measure_raft_and_state(&mut self, node: &NodeContext) {
        let status = node.consensus.status();
        let metrics = &node.metrics;
        let gauge = |index: Option<u64>| i64::try_from(index.unwrap_or(0)).unwrap_or(i64::MAX);
        metrics.is_learner.set(i64::from(status.role == RaftRole::Learner));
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
        let view = node.state.view();
        if let Ok(meta) = query::meta(&*view) {
            metrics.sessions_active.set(gauge(Some(meta.sessions)));
            let is_at_limit =
                query::limits(&*view).is_ok_and(|limits| meta.sessions >= limits.sessions_max);
            node.health_signs.has_sessions_max.store(is_at_limit, Ordering::Relaxed);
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
}

/// Counts the rows that the module must still convert or index after its activation.
async fn measure_background_work(node: &NodeContext) {
    let view: Arc<dyn StateView> = node.state.view();
    let modules = Arc::clone(&node.modules);
    let count = move || -> Result<u64, Fault> {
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
        node.metrics.module_background_rows.set(i64::try_from(rows).unwrap_or(i64::MAX));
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
