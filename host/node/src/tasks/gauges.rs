//! Updates the metrics that show a current value, such as the commit index or the size of a file.
//!
//! The maintenance task calls [`Gauges::update`] twice a second. If a value cannot be read, its metric keeps the old
//! value until a later update.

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
use crate::split_progress::SplitProgress;
use crate::waiting_messages::WaitingMessages;

/// The messages that wait for delivery to other services are measured only at every tenth update, because that may
/// read the code of the module.
const UPDATES_PER_MEASUREMENT_OF_MESSAGES: u64 = 10;

#[derive(Default)]
pub(crate) struct Gauges {
    /// The members that have a metric of their lag.
    measured_peers: BTreeSet<NodeId>,
    /// The number of updates so far.
    updates: u64,
}

impl Gauges {
    pub(super) async fn update(&mut self, node: &NodeContext) {
        self.measure_raft(node);
        measure_state(node);
        measure_split(node);
        measure_background_work(node).await;
        measure_files(node).await;
        if self.updates.is_multiple_of(UPDATES_PER_MEASUREMENT_OF_MESSAGES) {
            measure_messages(node).await;
        }
        self.updates += 1;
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
pub(super) fn gauge_value(number: u64) -> i64 {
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

/// Shows how long a split has held commands, and how long it has stood still.
fn measure_split(node: &NodeContext) {
    let Ok(progress) = SplitProgress::read(&*node.state.view(), node.driver.wall_us()) else {
        return;
    };
    let frozen_seconds = progress.as_ref().map_or(0, |progress| progress.frozen.as_secs());
    let idle_seconds = progress.as_ref().map_or(0, |progress| progress.idle.as_secs());
    node.metrics.split_frozen.set(gauge_value(frozen_seconds));
    node.metrics.split_idle.set(gauge_value(idle_seconds));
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

/// Shows the messages to other services that no relay has delivered yet.
async fn measure_messages(node: &NodeContext) {
    let view: Arc<dyn StateView> = node.state.view();
    let now_us = node.driver.wall_us();
    let read = move || -> Result<WaitingMessages, Fault> {
        // Read the data as queries see it, which excludes the changes of an unfinished migration.
        WaitingMessages::read(&*query::visible_state(view)?, now_us)
    };
    let Ok(messages) = node.driver.blocking(read).await else { return };
    let metrics = &node.metrics;
    metrics.messages_waiting.set(gauge_value(messages.count));
    metrics.messages_oldest.set(gauge_value(messages.oldest_age.as_secs()));
    // A *pair* is the flow of messages from this cluster to one receiving partition. It is *stuck* if its delivery has
    // stopped, or if a message has waited for too long.
    metrics.messages_stuck_pairs.set(gauge_value(messages.stuck_pairs.len() as u64));
}

async fn measure_files(node: &NodeContext) {
    for (label, used) in [("raft", node.log.used_bytes()), ("state", node.state.used_bytes())] {
        node.metrics.db_used.get_or_create(&File { file: Slug(label) }).set(gauge_value(used));
    }
    let disk = Arc::clone(&node.disk);
    if let Ok(free) = node.driver.blocking(move || disk.free_bytes()).await {
        let free = i64::try_from(free).unwrap_or(i64::MAX);
        // This metric has no labels. It exists only from its first measurement on, so that it never shows a false 0.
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
        let Ok(length) = length else { continue };
        let gauge = node.metrics.db_size.get_or_create(&File { file: Slug(label) }).clone();
        gauge.set(i64::try_from(length).unwrap_or(i64::MAX));
    }
}
