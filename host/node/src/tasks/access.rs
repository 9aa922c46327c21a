//! Watches the list of clients in the replicated state, and publishes each new version.
//!
//! The task polls the state instead of watching applied entries. That way it also notices a list that arrives in a
//! snapshot. It flushes each version to disk, so that a revocation survives a crash.
//!
//! The list has the admitted and the revoked keys. Each change raises its version, which starts at 0.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::access::AccessList;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_raft::membership::SavedMembership;
use tokio::sync::watch;

use crate::context::{NO_CLUSTER, NodeContext};
use crate::health;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while the node joins. It is short, because clients wait for the first list.
const JOINING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The list of clients, as this node knows it.
#[derive(Debug, Clone)]
pub struct FollowedAccess {
    /// `None` while the node joins, or catches up after a start. Its data may then lack revocations that all other
    /// members have confirmed.
    pub list: watch::Receiver<Option<Arc<AccessList>>>,
    flushed_version: watch::Receiver<u64>,
}

impl FollowedAccess {
    /// Also returns the task that keeps the list up to date. The caller must run it.
    pub(crate) fn new(node: NodeContext) -> (Self, impl Future<Output = ()> + Send) {
        let list = watch::Sender::new(None);
        let flushed_version = watch::Sender::new(0);
        let followed =
            Self { list: list.subscribe(), flushed_version: flushed_version.subscribe() };
        let task = async move {
            tokio::select! {
                biased;
                Err(fault) = publish_versions(&node, &list) => node.failure.set(fault),
                () = flush_versions(&node, list.subscribe(), &flushed_version) => {}
            }
        };
        (followed, task)
    }

    /// Returns the newest version that this node has, and will still have after a crash. `None` while it has no list.
    pub fn confirmed_version(&self) -> Option<u64> {
        let has_list = self.list.borrow().is_some();
        if has_list { Some(*self.flushed_version.borrow()) } else { None }
    }
}

/// Waits until the node has joined and caught up, and then sends each new version to `list`. Ends only if the state
/// cannot be read.
async fn publish_versions(
    node: &NodeContext,
    list: &watch::Sender<Option<Arc<AccessList>>>,
) -> Result<(), Fault> {
    let starts_empty = node.log.identity().cluster == NO_CLUSTER;
    if starts_empty {
        use_empty_list_until_data_arrives(node, list).await?;
    }
    while is_joining(node)? {
        node.driver.sleep(JOINING_POLL_INTERVAL).await;
    }
    if !starts_empty && may_have_missed_changes(node)? {
        catch_up_if_possible(node).await;
    }
    let mut published_version = None;
    loop {
        let stored_version = query::access_version(&*node.state.view())?;
        if published_version != Some(stored_version) {
            let newest = query::access_list(&*node.state.view())?;
            if newest.version > 0 {
                tracing::info!(version = newest.version, "following the list of clients");
            }
            published_version = Some(newest.version);
            list.send_replace(Some(Arc::new(newest)));
        }
        node.driver.sleep(POLL_INTERVAL).await;
    }
}

/// Lets a node without data admit the clients of its file, so that an operator can form a cluster.
///
/// The node may instead take a new seat without a restart. It then gets data that is older than its membership.
/// Such data may lack revocations, so the node has no list until it has joined.
async fn use_empty_list_until_data_arrives(
    node: &NodeContext,
    list: &watch::Sender<Option<Arc<AccessList>>>,
) -> Result<(), Fault> {
    list.send_replace(Some(Arc::default()));
    let mut applied = node.apply_status.applied();
    while applied_membership(node)?.members.is_empty() {
        applied.changed().await.expect("the node holds the sender");
    }
    if is_joining(node)? {
        list.send_replace(None);
    }
    Ok(())
}

/// Returns true if other nodes could have changed the list while this one was down.
fn may_have_missed_changes(node: &NodeContext) -> Result<bool, Fault> {
    Ok(applied_membership(node)?.members.len() > 1)
}

/// Waits until this node has applied all that its leader has committed.
///
/// Gives up after two election timeouts in which the node has no leader, or has one but applies nothing. The node
/// then uses the list that it has. That list may be old, but without one, operators could not connect in an emergency.
async fn catch_up_if_possible(node: &NodeContext) {
    let leader_wait = 2 * node.settings.timing.election_max;
    let mut deadline = node.driver.now() + leader_wait;
    while node.driver.now() < deadline {
        if health::catch_up(node).await.is_ok() {
            break;
        }
        node.driver.sleep(JOINING_POLL_INTERVAL).await;
        let is_catching_up =
            health::verdict(node).leader.is_some() && node.stalls.holdup().is_none();
        if is_catching_up {
            deadline = node.driver.now() + leader_wait;
        }
    }
}

/// Returns true if the node has not applied the entry that made it a member.
fn is_joining(node: &NodeContext) -> Result<bool, Fault> {
    Ok(!applied_membership(node)?.members.contains_key(&node.id()))
}

fn applied_membership(node: &NodeContext) -> Result<SavedMembership, Fault> {
    SavedMembership::of_state(&node.state).map_err(|error| Fault::new(error.to_string()))
}

/// Flushes the state after each change of the list, so that a revocation survives a crash.
///
/// The log alone is not enough. It has the entry with the revocation, but may not say yet that it is committed. If the
/// restarted node found no leader, it would not apply the entry again, and would admit the revoked key.
async fn flush_versions(
    node: &NodeContext,
    mut list: watch::Receiver<Option<Arc<AccessList>>>,
    flushed_version: &watch::Sender<u64>,
) {
    while list.changed().await.is_ok() {
        // Version 0 is the empty list, before the first change.
        let version = list.borrow_and_update().as_ref().map_or(0, |list| list.version);
        if version == 0 {
            continue;
        }
        // A failed flush needs no handling here, because it stops the node.
        if node.state.flush_memtable().await.is_ok() {
            flushed_version.send_replace(version);
        }
    }
}
