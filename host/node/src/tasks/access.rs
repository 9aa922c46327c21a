//! Follows the replicated list of clients. Polling also finds the list of an installed snapshot.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::access::AccessList;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_raft::membership::SavedMembership;
use tokio::sync::watch;

use crate::context::NodeContext;

const PAUSE: Duration = Duration::from_millis(500);
/// Pause while the node has no data. Callers wait for it.
const JOINING_PAUSE: Duration = Duration::from_millis(20);

/// The list of clients, as this node follows it.
#[derive(Debug, Clone)]
pub struct FollowedAccess {
    /// `None` while the node joins. Its data may then lack revocations that all other members have confirmed.
    pub list: watch::Receiver<Option<Arc<AccessList>>>,
    durable: watch::Receiver<u64>,
}

impl FollowedAccess {
    /// Returns the task too.
    pub(crate) fn new(node: NodeContext) -> (Self, impl Future<Output = ()> + Send) {
        let (list, durable) = (watch::Sender::new(None), watch::Sender::new(0));
        let followed = Self { list: list.subscribe(), durable: durable.subscribe() };
        let task = async move {
            tokio::select! {
                biased;
                Err(fault) = follow(&node, &list) => node.failure.set(fault),
                () = flush_changes(&node, list.subscribe(), &durable) => {}
            }
        };
        (followed, task)
    }

    /// Returns the newest version that this node follows, and will still follow after a crash.
    pub fn confirmed_version(&self) -> Option<u64> {
        self.list.borrow().is_some().then(|| *self.durable.borrow())
    }
}

async fn follow(
    node: &NodeContext,
    list: &watch::Sender<Option<Arc<AccessList>>>,
) -> Result<(), Fault> {
    while is_joining(node)? {
        node.driver.sleep(JOINING_PAUSE).await;
    }
    let mut followed = None;
    loop {
        if followed != Some(query::access_version(&*node.state.view())?) {
            let newest = query::access_list(&*node.state.view())?;
            if newest.version > 0 {
                tracing::info!(version = newest.version, "following the list of clients");
            }
            followed = Some(newest.version);
            list.send_replace(Some(Arc::new(newest)));
        }
        node.driver.sleep(PAUSE).await;
    }
}

/// Returns true if the node belongs to a cluster, but has not applied the entry that made it a member.
fn is_joining(node: &NodeContext) -> Result<bool, Fault> {
    if node.log.identity().cluster == [0; 16] {
        return Ok(false);
    }
    let saved = SavedMembership::of_state(&node.state);
    Ok(!saved.map_err(|error| Fault::new(error.to_string()))?.members.contains_key(&node.id()))
}

/// The log does not always record that its last entries are committed. Without a flush, a node that restarts
/// and finds no leader would admit a revoked key again.
async fn flush_changes(
    node: &NodeContext,
    mut list: watch::Receiver<Option<Arc<AccessList>>>,
    durable: &watch::Sender<u64>,
) {
    while list.changed().await.is_ok() {
        let version = list.borrow_and_update().as_ref().map_or(0, |list| list.version);
        // A store that fails ends the node.
        if version > 0 && node.state.flush_memtable().await.is_ok() {
            durable.send_replace(version);
        }
    }
}
