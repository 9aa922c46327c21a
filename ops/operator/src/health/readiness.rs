//! Adds the failed checks of `/readyz` to a report. Some of them ask other nodes, so a node's status lacks them.

use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::ReadinessInfo;
use tokio::time::Instant;

use super::{ClusterReport, NodeReport};
use crate::escape::one_line;
use crate::{Cluster, RequestError, is_too_old};

/// The slowest check gives up after 3 s.
const READINESS_TIMEOUT: Duration = Duration::from_secs(6);

/// Asks each node that calls itself healthy. Any other node has already named the cause of its failed checks.
pub(super) async fn add_failed_checks(report: &mut ClusterReport, cluster: &Cluster) {
    let deadline = Instant::now() + READINESS_TIMEOUT;
    let asking =
        report.nodes.iter_mut().filter(|node| calls_itself_healthy(node)).map(async |node| {
            let readiness = cluster.node(&node.member.admin, deadline).readiness().await;
            let problems = new_problems(node, readiness);
            node.problems.extend_from_slice(&problems);
            problems
        });
    report.problems.extend(join_all(asking).await.into_iter().flatten());
    report.healthy = report.problems.is_empty();
}

fn calls_itself_healthy(node: &NodeReport) -> bool {
    node.answer()
        .is_some_and(|status| status.health.as_ref().is_none_or(|health| health.problem.is_none()))
}

/// Returns a problem for each failed check that the report on `node` does not mention yet.
pub(super) fn new_problems(
    node: &NodeReport,
    readiness: Result<ReadinessInfo, RequestError>,
) -> Vec<String> {
    let id = node.member.node;
    let failed = match readiness {
        Ok(readiness) => readiness.failed,
        Err(RequestError::Refused(_, error)) if is_too_old(&error) => {
            return vec![format!("node {id} is too old for this CLI: upgrade it")];
        }
        Err(error) => return vec![format!("it is unknown whether node {id} is ready: {error}")],
    };
    failed
        .into_iter()
        .filter(|check| !node.problems.iter().any(|known| known.contains(&check.reason)))
        .map(|check| format!("node {id} is not ready: {}", one_line(&check.reason)))
        .collect()
}
