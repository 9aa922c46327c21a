//! Logs why the cluster has no leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_raft::network::PeerError;
use quorate_raft::network::votes::Votes;
use quorate_raft::types::NodeId;

use crate::context::NodeContext;

/// Interval of the log lines while there is no leader.
const INTERVAL: Duration = Duration::from_secs(10);

/// Logs a warning while this node is a candidate and no leader is elected.
pub(crate) async fn report_failed(node: NodeContext, votes: Votes) {
    let mut before = node.consensus.leadership();
    loop {
        node.driver.sleep(INTERVAL).await;
        let answers = votes.take();
        let now = node.consensus.leadership();
        let is_elected = now != before && now.leader.is_some();
        before = now;
        if !answers.is_empty() && !is_elected {
            tracing::warn!("no leader was elected: {}", reason(&answers));
        }
    }
}

fn reason(answers: &BTreeMap<NodeId, Result<(), PeerError>>) -> String {
    let failed = answers.iter().filter_map(|(node, answer)| {
        let error = answer.as_ref().err()?;
        Some(format!("node {node}: {error}"))
    });
    let failed: Vec<String> = failed.collect();
    if failed.is_empty() {
        "all nodes answered, but no candidate got a majority".to_owned()
    } else {
        failed.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_names_the_nodes_that_did_not_answer() {
        let mut answers = BTreeMap::from([(2, Ok(())), (3, Err(PeerError::Late))]);
        assert_eq!(reason(&answers), "node 3: no answer in time");
        answers.insert(3, Ok(()));
        assert_eq!(reason(&answers), "all nodes answered, but no candidate got a majority");
    }
}
