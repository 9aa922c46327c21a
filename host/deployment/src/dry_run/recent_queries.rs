//! Gathers the queries that a dry run repeats. Each node runs those of its own HTTP API, and keeps a sample of them.

use std::time::Duration;

use futures::future::join_all;
use quorate_raft::network::peer_client::ask_recent_queries;
use tokio::time::timeout;

use crate::{ManagerDeps, ModuleManager};

const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

impl ModuleManager {
    /// Returns the samples of all members that answer, without duplicates.
    pub(super) async fn recent_queries(&self) -> Vec<Vec<u8>> {
        let ManagerDeps { consensus, local_node, transport, queries, .. } = &*self.deps;
        let answering = consensus.answering(consensus.timing().silence_max());
        let members = consensus.members();
        let mut asking = Vec::new();
        for (node, member) in &members {
            if *node != local_node.name().node && answering.contains(node) {
                let call = ask_recent_queries(local_node, &**transport, *node, member);
                asking.push(timeout(ANSWER_TIME_MAX, call));
            }
        }
        let mut recent = queries.recent();
        // A node of release 0.2.0 refuses the call, but sends its queries to the leader.
        for payload in join_all(asking).await.into_iter().flatten().flatten().flatten() {
            if !recent.contains(&payload) {
                recent.push(payload);
            }
        }
        recent
    }
}
