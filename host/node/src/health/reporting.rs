//! The background task that shows the health verdict in the metrics and in the log, and passes it to the HTTP API.

use std::time::Duration;

use quorate_runtime::drive::Instant;

use super::{Problem, Verdict, reached_client_limit, verdict};
use crate::context::NodeContext;

const UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which a warning is repeated while its problem lasts.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Time without a majority after which HTTP requests no longer wait for one. An election, or the restart of a node,
/// takes less. If twice the longest election timeout is more, that applies instead.
const MAJORITY_WAIT_MIN: Duration = Duration::from_secs(5);

/// Runs until the node stops. Never waits for the disk.
pub(crate) async fn report(node: NodeContext) {
    let started_at = node.driver.now();
    let majority_wait = MAJORITY_WAIT_MIN.max(2 * node.settings.timing.election_max);
    let mut majority_seen_at = started_at;
    let mut warning_log = WarningLog { warning: None, since: started_at, logged_at: None };
    loop {
        let verdict = verdict(&node);
        let now = node.driver.now();
        update_metrics(&node, &verdict);

        // While `lost_majority` has a message, the HTTP API refuses requests with it.
        let mut lost_majority = None;
        if let Some(problem @ Problem::NoMajority(_)) = &verdict.problem {
            if now.saturating_duration_since(majority_seen_at) >= majority_wait {
                lost_majority = Some(problem.to_string());
            }
        } else {
            majority_seen_at = now;
        }
        node.health_signs.lost_majority.send_replace(lost_majority);

        warning_log.update(&node, &verdict, now);
        node.driver.sleep(UPDATE_INTERVAL).await;
    }
}

/// Decides when a warning is logged.
///
/// A new warning is held back for one election timeout, because an election or a restart is no cause for alarm. If it
/// lasts, it is logged, and repeated every [`WARNING_INTERVAL`]. A recovery is logged only after a logged warning.
struct WarningLog {
    /// `None` while all is well.
    warning: Option<String>,
    /// The time at which `warning` last changed.
    since: Instant,
    /// The time of the last logged warning. `None` if none was logged since the last recovery.
    logged_at: Option<Instant>,
}

impl WarningLog {
    fn update(&mut self, node: &NodeContext, verdict: &Verdict, now: Instant) {
        // An activity deserves no warning, but is no recovery either.
        if matches!(verdict.problem, Some(Problem::Occupied(_))) {
            return;
        }
        let warning = warning_for(node, verdict);
        if warning != self.warning {
            self.warning = warning;
            self.since = now;
        }
        let Some(warning) = &self.warning else {
            if self.logged_at.is_some() {
                self.logged_at = None;
                tracing::info!("healthy again: {}", verdict.voters);
            }
            return;
        };
        let has_lasted =
            now.saturating_duration_since(self.since) >= node.settings.timing.election_max;
        if has_lasted && self.is_due(now) {
            tracing::warn!("{warning}; see `quorate explain cluster-unhealthy`");
            self.logged_at = Some(now);
        }
    }

    /// Returns true if the current warning has not been logged yet, or must be repeated.
    fn is_due(&self, now: Instant) -> bool {
        let Some(logged_at) = self.logged_at else { return true };
        let is_new_warning = logged_at < self.since;
        is_new_warning || now.saturating_duration_since(logged_at) >= WARNING_INTERVAL
    }
}

/// An unhealthy node warns about its problem. A healthy leader warns if a voter does not answer.
fn warning_for(node: &NodeContext, verdict: &Verdict) -> Option<String> {
    if let Some(problem) = &verdict.problem {
        return Some(problem.to_string());
    }
    let is_leader = verdict.leader == Some(node.id());
    if is_leader && verdict.voters.answering < verdict.voters.all {
        return Some(format!("only {}", verdict.voters));
    }
    None
}

fn update_metrics(node: &NodeContext, verdict: &Verdict) {
    let metrics = &node.metrics;
    metrics.has_leader.set(verdict.leader.is_some().into());
    metrics.is_leader.set((verdict.leader == Some(node.id())).into());
    metrics.voters.set(verdict.voters.all as i64);
    metrics.voters_answering.set(verdict.voters.answering as i64);
    metrics.other_cluster.set(sees_other_cluster(node).into());
    metrics.refuses_clients.set(reached_client_limit(node).is_some().into());
    metrics.disk_low.set(node.reserve.is_low().into());
}

/// Returns true if there is a recent sign that another cluster uses addresses of this one.
fn sees_other_cluster(node: &NodeContext) -> bool {
    let recent = node.other_cluster.recent(node.driver.now());
    recent.is_some_and(|sighting| node.other_cluster.is_alarming(&sighting))
}
