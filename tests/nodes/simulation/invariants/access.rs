//! Checks which client keys the nodes admit. These come from the file `clients` and from the replicated list of
//! clients.
//!
//! - All nodes admit the same keys after the same log entry.
//! - A node that has confirmed a revocation never admits that key again, even after a restart or a snapshot.
//! - Once all members have confirmed a revocation, a node that joins later does not admit the key either.
//!
//! A node *confirms* a version of the list once it uses it and has flushed it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::access::{AccessList, ClientKey, Rights};
use quorate_core::query;
use quorate_node::RaftGroup;
use quorate_node::access::admitted;
use quorate_runtime::drive::Driver;

use super::{CheckResult, Invariants, LOG_INTERVAL};

/// Returns the keys in the file `clients`, which is the same on all nodes.
pub fn file() -> Vec<ClientKey> {
    let line = |number| ClientKey {
        name: format!("file-{number}"),
        key: [number; 32],
        rights: Rights::FileCommandQuery,
        added_by: String::new(),
    };
    (1..=8).map(line).collect()
}

/// The observations of all nodes so far.
#[derive(Default)]
pub struct Access {
    /// Names of the admitted keys by log index. Each key has its own name.
    admitted: BTreeMap<u64, Vec<String>>,
    /// All nodes that have ever run.
    started: BTreeSet<u64>,
    /// The highest version of the list that each node has confirmed.
    confirmed: BTreeMap<u64, u64>,
    revocations: Vec<Revocation>,
}

/// A revocation that a leader has acknowledged.
struct Revocation {
    key: [u8; 32],
    /// The version of the list that has revoked the key.
    version: u64,
    /// The members at that time.
    members: BTreeSet<u64>,
    /// Nodes that had been removed by then. Nobody asks them to confirm, so they promise nothing.
    former: BTreeSet<u64>,
}

impl Access {
    /// Checks that the list in a node's data at a log index admits the same keys as on the other nodes.
    pub fn observe_state(&mut self, id: u64, index: u64, list: &AccessList) -> CheckResult {
        let names: Vec<String> =
            admitted(&file(), list).into_iter().map(|client| client.name).collect();
        let first_seen = self.admitted.entry(index).or_insert_with(|| names.clone());
        if *first_seen != names {
            return Err(format!("access: node {id} admits other keys at index {index}"));
        }
        Ok(())
    }

    fn has_confirmed(&self, id: u64, version: u64) -> bool {
        self.confirmed.get(&id).is_some_and(|confirmed| *confirmed >= version)
    }

    /// Checks that the list which a node uses right now admits no revoked key.
    ///
    /// A revocation binds a node once that node has confirmed it. Once all members have confirmed it, it also binds the
    /// nodes that join later.
    fn observe_list_in_use(&self, id: u64, list: &AccessList) -> CheckResult {
        let keys = admitted(&file(), list);
        for Revocation { key, version, members, former } in &self.revocations {
            let is_confirmed_by_all =
                members.iter().all(|member| self.has_confirmed(*member, *version));
            let binds_node =
                self.has_confirmed(id, *version) || (is_confirmed_by_all && !former.contains(&id));
            if binds_node && keys.iter().any(|client| client.key == *key) {
                return Err(format!(
                    "access: node {id} admits the key that version {version} revoked"
                ));
            }
        }
        Ok(())
    }
}

impl Invariants {
    /// Records a revocation that a leader with these members has acknowledged.
    pub fn key_revoked(&self, key: [u8; 32], version: u64, members: BTreeSet<u64>) {
        let access = &mut self.seen().access;
        let former = access.started.difference(&members).copied().collect();
        access.revocations.push(Revocation { key, version, members, former });
    }

    /// Records the version that a node confirms to an operator right now, and returns it. No version counts as 0.
    pub fn access_confirmed(&self, id: u64, version: Option<u64>) -> u64 {
        let version = version.unwrap_or(0);
        let mut seen = self.seen();
        let highest = seen.access.confirmed.entry(id).or_default();
        *highest = version.max(*highest);
        version
    }

    /// Starts a task that checks each list that a node uses, from the first one after its start.
    pub(super) fn watch_access(&self, driver: &Driver, group: &RaftGroup) {
        let id = group.local_node().name().node;
        self.seen().access.started.insert(id);
        let this = self.clone();
        let mut access = group.access().clone();
        let clock = driver.clone();
        let state = group.state().clone();
        // A node that starts without a cluster id (all zeros) admits the keys of its file until it has data to protect.
        let mut is_bound = group.local_node().cluster() != [0; 16];
        driver.task(async move {
            loop {
                // Check the list that the node uses.
                let list_in_use = access.list.borrow_and_update().clone();
                let result = match list_in_use {
                    Some(list) if is_bound => this.seen().access.observe_list_in_use(id, &list),
                    _ => Ok(()),
                };
                this.report(result);
                // The node polls for its first data, so that binds it only from the next round on.
                is_bound |= state.membership().is_some();
                this.access_confirmed(id, access.confirmed_version());

                // Check the list in the node's data.
                let (index, list) = {
                    let view = state.view();
                    (view.applied_index(), query::access_list(&*view))
                };
                // An error means that the node has failed, or has closed its files.
                let Ok(list) = list else { return };
                let result = this.seen().access.observe_state(id, index, &list);
                this.report(result);

                // Check again when the list in use changes, or after the interval.
                tokio::select! {
                    biased;
                    changed = access.list.changed() => if changed.is_err() { return },
                    () = clock.sleep(LOG_INTERVAL) => {}
                }
            }
        });
    }
}
