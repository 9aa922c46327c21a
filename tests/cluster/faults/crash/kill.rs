//! Kills the nodes of a cluster at random moments, also while they start.
//!
//! Meanwhile, [`Load`] increments a counter, and checks that no acknowledged command is lost. After each kill,
//! [`Votes`] checks that the vote and the commit index on the node's disk have not gone back.

use std::time::{Duration, SystemTime};

use quorate_protocol::NodeId;
use quorate_tests::Cluster;
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

use super::load::{Load, cluster};
use super::votes::Votes;

/// The number of times that one node is killed.
const KILLS_OF_ONE: u32 = 30;
/// The number of times that all nodes are killed together.
const KILLS_OF_ALL: u32 = 25;
/// After each run of this many kills, the test waits until the cluster acknowledges commands again.
const KILLS_WITHOUT_PROGRESS: u32 = 5;

/// The environment variable with the seed, which decides when nodes are killed. The rest depends on real processes.
const SEED: &str = "QUORATE_SEED";

fn random() -> ChaCha12Rng {
    let from_clock = || {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        now.as_nanos() as u64
    };
    let seed = std::env::var(SEED).map_or_else(|_| from_clock(), |seed| seed.parse().unwrap());
    println!("{SEED}={seed}");
    ChaCha12Rng::seed_from_u64(seed)
}

/// Waits for a random time. In one of three cases, nodes may still be starting afterwards.
async fn pause(random: &mut ChaCha12Rng) {
    let longest = if random.next_u32().is_multiple_of(3) { 150 } else { 900 };
    let ms = u64::from(random.next_u32() % longest);
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn killed_nodes_lose_no_acknowledged_command() {
    let mut random = random();
    let mut cluster = cluster(3).await;
    let mut votes = Votes::default();
    let load = Load::start(&cluster).await;
    let mut kills_of_one_left = KILLS_OF_ONE;
    let kills = KILLS_OF_ONE + KILLS_OF_ALL;
    for kills_done in 0..kills {
        // Draw one of the remaining kills, so that both kinds come in a random order.
        let kills_one_node = random.next_u32() % (kills - kills_done) < kills_of_one_left;
        pause(&mut random).await;
        if kills_one_node {
            kills_of_one_left -= 1;
            kill_one(&mut cluster, &mut votes, &mut random).await;
        } else {
            kill_all(&mut cluster, &mut votes).await;
        }
        if (kills_done + 1).is_multiple_of(KILLS_WITHOUT_PROGRESS) {
            // Wait for 20 more acknowledged commands.
            load.continues(20).await;
        }
    }
    for id in cluster.ids() {
        cluster.wait_until_ready(id).await.unwrap();
    }
    load.finish(&cluster).await;
}

/// Kills a random node, and starts it again after a pause.
async fn kill_one(cluster: &mut Cluster, votes: &mut Votes, random: &mut ChaCha12Rng) {
    let id = NodeId(u64::from(random.next_u32() % 3) + 1);
    cluster.kill_node(id).unwrap();
    votes.check(cluster, id).await;
    pause(random).await;
    cluster.restart_node(id).unwrap();
}

/// Kills all nodes and starts them again. If one of them was leader, a majority must have stored a
/// vote for its term.
async fn kill_all(cluster: &mut Cluster, votes: &mut Votes) {
    let mut leader_term = 0;
    if let Some(leader) = cluster.leader().await {
        leader_term = cluster.status(leader).await.map_or(0, |status| status.term);
    }
    for id in cluster.ids() {
        cluster.kill_node(id).unwrap();
    }
    let mut voters = 0;
    for id in cluster.ids() {
        let term_of_stored_vote = votes.check(cluster, id).await;
        if term_of_stored_vote >= leader_term {
            voters += 1;
        }
    }
    assert!(voters >= 2, "only {voters} nodes stored a vote for term {leader_term}");
    for id in cluster.ids() {
        cluster.restart_node(id).unwrap();
    }
}
