//! Revokes the keys of clients, together with faults that could undo a revocation.
//!
//! Each change of the list of clients has a version. A node *confirms* a version once it uses it and has flushed it,
//! and an operator relies on that. `invariants/access.rs` checks that no node admits a key again after confirming its
//! revocation.
//!
//! `trace.count` records that the run has reached an interesting situation, and `trace.violation` fails the run.

use std::time::Duration;

use quorate_core::access::{AccessChange, ClientKey, RevokedKey, Rights};
use quorate_core::query;
use quorate_node::RaftGroup;
use quorate_node::access::admitted;
use tokio::time::{sleep, timeout};

use super::members::Change;
use super::{Faults, SLOW_SYNC_MAX};
use crate::simulation::cluster::Cluster;
use crate::simulation::invariants::access::file;

/// The circumstances of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revocation {
    /// A node loses power right after it has confirmed the revocation.
    LosePower,
    /// A node is down, and gets the revocation in a snapshot.
    WhileBehind,
    /// A node joins after all others have confirmed.
    Join,
    /// Two operators change the same version.
    Race,
}

/// Time for a leader to acknowledge a change.
const CHANGE_TIME: Duration = Duration::from_secs(2);
/// Time for nodes to confirm a version. Another fault may prevent that.
const CONFIRM_TIME: Duration = Duration::from_secs(6);

impl Faults {
    /// Revokes a key under these circumstances. Returns early if no leader acknowledges the revocation, which can
    /// happen while an earlier fault still lasts.
    pub(super) async fn revoke_with(&mut self, fault: Revocation, cluster: &mut Cluster) {
        match fault {
            Revocation::LosePower => {
                let node = self.node(cluster);
                let Some(version) = self.revoke(cluster).await else { return };
                // Slow disks delay the flush. A node that wrongly confirms before its flush then loses the revocation.
                cluster.set_sync_time(Duration::ZERO..=SLOW_SYNC_MAX);
                if confirm(cluster, &[node], version).await {
                    self.trace.count("power lost right after a confirmed revocation");
                }
                cluster.lose_power(node).await;
                cluster.start(node).await;
            }
            Revocation::WhileBehind => {
                let node = self.node(cluster);
                cluster.kill(node).await;
                // Wait 2 to 4 s before the revocation, and 2 to 6 s after it. The leader may purge its log meanwhile,
                // and the node then needs a snapshot.
                self.wait(2_000, 4_000).await;
                let Some(version) = self.revoke(cluster).await else { return };
                self.wait(2_000, 6_000).await;
                let needs_snapshot = cluster.needs_snapshot(node);
                cluster.start(node).await;
                if confirm(cluster, &[node], version).await && needs_snapshot {
                    self.trace.count("revocation confirmed after a snapshot");
                }
            }
            Revocation::Join => {
                let Some(version) = self.revoke(cluster).await else { return };
                if confirm(cluster, &cluster.ids(), version).await {
                    self.trace.count("revocation confirmed by all nodes");
                }
                self.change_members(Change::Join, cluster).await;
            }
            Revocation::Race => {
                let Some(leader) = leader(cluster) else { return };
                let one = self.plan_change(leader);
                let other = self.plan_change(leader);
                let both = futures::future::join(send(cluster, one), send(cluster, other));
                // Both replace the same version, so at most one may succeed.
                if let (Some(_), Some(version)) = both.await {
                    self.trace
                        .violation(format_args!("access: two changes made version {version}"));
                }
            }
        }
    }

    /// Revokes a key, and adds another one. Returns the new version if the leader acknowledges it.
    pub(super) async fn revoke(&mut self, cluster: &Cluster) -> Option<u64> {
        let change = self.plan_change(leader(cluster)?);
        let version = send(cluster, change).await;
        self.trace.event("operator", format_args!("revoked a key in version {version:?}"));
        version
    }

    /// Returns a change that revokes a random admitted key, and adds a new one.
    fn plan_change(&mut self, leader: &RaftGroup) -> AccessChange {
        // Reading fails if the leader's disk has failed. The change is then based on an empty list.
        let list = query::access_list(&*leader.state().view()).unwrap_or_default();
        // A node admits the keys in its file `clients`, which `file` returns, and those in the replicated list.
        let mut keys = admitted(&file(), &list);
        let chosen = self.below(keys.len() as u64) as usize;
        let ClientKey { name, key, .. } = keys.swap_remove(chosen);
        let new_name = format!("client-{}", self.below(u64::MAX));
        let added = ClientKey {
            key: *blake3::hash(new_name.as_bytes()).as_bytes(),
            name: new_name,
            rights: Rights::Client,
            added_by: "operator".to_owned(),
        };
        let add = vec![added];
        let revoke = vec![RevokedKey { name, key }];
        // `cluster_key` is the public key of a secure cluster. The simulated cluster has none.
        AccessChange { replaces: list.version, cluster_key: [0; 32], add, revoke }
    }
}

fn leader(cluster: &Cluster) -> Option<&RaftGroup> {
    let id = cluster.leader()?;
    cluster.running().find(|(other, _)| *other == id).map(|(_, group)| group)
}

/// Sends a change to the leader. If the leader acknowledges it in time, tells the invariants, and returns the new
/// version.
async fn send(cluster: &Cluster, change: AccessChange) -> Option<u64> {
    let leader = leader(cluster)?;
    let key = change.revoke[0].key;
    let version = change.replaces + 1;
    // Boxing keeps the type of the future within the compiler's recursion limit.
    let answer = timeout(CHANGE_TIME, Box::pin(leader.change_access(change))).await.ok()?;
    answer.ok()?;
    let members = leader.consensus().members().into_keys().collect();
    cluster.invariants().key_revoked(key, version, members);
    Some(version)
}

/// Waits until these nodes have confirmed a version, as an operator does. Returns false if that takes too long.
async fn confirm(cluster: &Cluster, nodes: &[u64], version: u64) -> bool {
    let waiting = async {
        while collect_confirmations(cluster, nodes, version) < nodes.len() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(CONFIRM_TIME, waiting).await.is_ok()
}

/// Asks those of `nodes` that run for their confirmed versions. Returns how many have reached `version`.
fn collect_confirmations(cluster: &Cluster, nodes: &[u64], version: u64) -> usize {
    let mut count = 0;
    for (id, group) in cluster.running().filter(|(id, _)| nodes.contains(id)) {
        let confirmed = group.access().confirmed_version();
        // Tell the invariants what the operator has seen, so that they can check that the node never goes back on it.
        let confirmed_or_zero = cluster.invariants().access_confirmed(id, confirmed);
        if confirmed_or_zero >= version {
            count += 1;
        }
    }
    count
}
