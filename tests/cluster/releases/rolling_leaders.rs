//! Nodes of the last release and of this build hand leadership to each other, and replace a killed leader.
//!
//! A voter ignores candidates during the lease of its leader, unless a candidate says that leadership was handed to it.
//! If the two releases disagreed about this rule, the cluster would still get a leader, but only after an election
//! timeout. To notice that, the test sets a very long timeout, and requires each change to be much faster.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_client::protocol::NodeId;
use quorate_tests::{Cluster, Settings, quorate_binary, release, succeed};

/// The lease of a leader is half of the longest timeout.
const ELECTION_TIMEOUT: [Duration; 2] = [Duration::from_secs(55), Duration::from_secs(60)];
/// A change of the leader that takes longer has waited for a lease or a timeout.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(20);
const FIRST: NodeId = NodeId(1);

#[tokio::test]
#[ignore = "soak"]
async fn leader_changes_at_the_first_attempt_while_the_last_release_is_upgraded() {
    let old = release::last_binary();
    let new = quorate_binary();
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter-c.wasm");
    let settings = Settings {
        module: module.to_owned(),
        binary: Some(old.clone()),
        election_timeout: ELECTION_TIMEOUT,
        ..Settings::default()
    };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let mut mixed = Mixed { cluster, count: 0 };

    // A change of the leader has three roles: the previous leader, its successor, and the third voter. These steps
    // reach all six ways to mix the two releases on three nodes, so each release plays each role. One node always has
    // the old release, which keeps the feature levels from rising, so that a node can be downgraded.
    for (node, binary) in [(1, &new), (2, &new), (1, &old), (3, &new), (2, &old), (1, &new)] {
        eprintln!("node {node} gets {}", binary.display());
        mixed.replace(NodeId(node), binary).await;
        mixed.change_leader_in_each_way().await;
    }
}

/// Three nodes, some of which run the last release.
struct Mixed {
    cluster: Cluster,
    /// The value of the counter. A command after each change of the leader adds 1.
    count: u64,
}

/// The state before a change of the leader.
struct Before {
    leader: NodeId,
    term: u64,
    time: Instant,
}

impl Mixed {
    /// Changes the leader by handovers, by a stop, and by a kill.
    async fn change_leader_in_each_way(&mut self) {
        self.hand_over(FIRST).await;
        self.hand_over(NodeId(2)).await;
        self.hand_over(FIRST).await;

        self.stop(FIRST).await;
        self.restart(FIRST).await;
        self.hand_over(FIRST).await;

        // After a kill, the successor needs the vote of the third voter.
        let before = self.before().await;
        self.cluster.kill_node(FIRST).unwrap();
        let successor = self.assert_changed_at_once(&before, "a kill").await;

        // Node 1 is still down. So in these handovers, the new leader needs the vote of the previous one.
        let other = if successor == NodeId(2) { NodeId(3) } else { NodeId(2) };
        self.hand_over(other).await;
        self.hand_over(successor).await;
        self.restart(FIRST).await;
    }

    /// Restarts a node with another release.
    async fn replace(&mut self, node: NodeId, binary: &Path) {
        self.stop(node).await;
        self.cluster.set_binary(node, binary);
        self.restart(node).await;
    }

    /// Runs `quorate cluster lead`, unless the node leads already.
    async fn hand_over(&mut self, successor: NodeId) {
        let before = self.before().await;
        if before.leader != successor {
            let mut lead = self.cluster.quorate_command(&["cluster", "lead"]);
            succeed(lead.arg(successor.to_string()));
            assert_eq!(self.assert_changed_at_once(&before, "a handover").await, successor);
        }
    }

    /// Stops a node. If it is the leader, it must hand over at once.
    async fn stop(&mut self, node: NodeId) {
        let before = self.before().await;
        assert!(self.cluster.stop_node(node).await.unwrap().success());
        if before.leader == node {
            self.assert_changed_at_once(&before, "a stop").await;
        }
    }

    async fn restart(&mut self, node: NodeId) {
        self.cluster.restart_node(node).unwrap();
        self.cluster.wait_until_ready(node).await.unwrap();
        self.cluster.equal_hash().await.unwrap();
    }

    /// Returns the state before a change of the leader.
    ///
    /// Waits first until the running nodes have equal logs. Otherwise a voter may rightly refuse the successor, and
    /// the choice of the successor would differ between the mixtures.
    async fn before(&mut self) -> Before {
        let leader = self.cluster.wait_for_leader().await.unwrap();
        let status = self.cluster.status(leader).await.unwrap();
        for node in self.cluster.ids() {
            if self.cluster.is_running(node) {
                let path = format!("/v1/hash?index={}&wait-ms=10000", status.applied_index);
                let (code, body) = self.cluster.get(node, &path).await.unwrap();
                assert_eq!(code, 200, "node {node} has not applied the log: {body}");
            }
        }
        Before { leader, term: status.term, time: Instant::now() }
    }

    /// Checks that a new leader was elected quickly and in the next term, and that it applies a command. Returns
    /// it.
    async fn assert_changed_at_once(&mut self, before: &Before, cause: &str) -> NodeId {
        let leader = self.cluster.wait_for_new_leader(before.leader).await.unwrap();
        let change = format!("after {cause}, node {leader} follows node {}", before.leader);
        let elapsed = before.time.elapsed();
        eprintln!("{change} in {elapsed:?}");
        assert!(elapsed < CHANGE_TIME_MAX, "{change} only by a timeout, in {elapsed:?}");
        let term = self.cluster.status(leader).await.unwrap().term;
        assert_eq!(term, before.term + 1, "{change} only at a later attempt");

        self.count += 1;
        let response = succeed(&mut self.cluster.quorate_command(&["call", r#"{"add":1}"#]));
        assert_eq!(response.trim(), self.count.to_string(), "{change}");
        leader
    }
}
