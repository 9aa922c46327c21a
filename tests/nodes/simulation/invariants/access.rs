//! All nodes admit the same keys after a log entry. No restart or snapshot undoes a confirmed revocation, and a
//! node that joins later does not admit the key either.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::access::{AccessList, ClientKey, Rights};
use quorate_core::query;
use quorate_node::RaftGroup;
use quorate_node::access::admitted;
use quorate_runtime::drive::Driver;

use super::{CheckResult, Invariants, LOG_INTERVAL};

/// Returns the file `clients` of all nodes.
pub fn file() -> Vec<ClientKey> {
    let line = |number| ClientKey {
        name: format!("file-{number}"),
        key: [number; 32],
        rights: Rights::FileCommandQuery,
        added_by: String::new(),
    };
    (1..=8).map(line).collect()
}

#[derive(Default)]
pub struct Access {
    /// Names of the admitted keys by log index. Each key has its own name.
    admitted: BTreeMap<u64, Vec<String>>,
    started: BTreeSet<u64>,
    /// The highest version of the list that each node has confirmed.
    confirmed: BTreeMap<u64, u64>,
    revocations: Vec<Revocation>,
}

struct Revocation {
    key: [u8; 32],
    version: u64,
    members: BTreeSet<u64>,
    /// Nodes that were removed before. Nobody asks them.
    former: BTreeSet<u64>,
}

impl Access {
    pub fn observe_state(&mut self, id: u64, index: u64, list: &AccessList) -> CheckResult {
        let names: Vec<String> = admitted(&file(), list).into_iter().map(|it| it.name).collect();
        if *self.admitted.entry(index).or_insert_with(|| names.clone()) != names {
            return Err(format!("access: node {id} admits other keys at index {index}"));
        }
        Ok(())
    }

    fn has_confirmed(&self, id: u64, version: u64) -> bool {
        self.confirmed.get(&id).is_some_and(|confirmed| *confirmed >= version)
    }

    fn observe_followed(&self, id: u64, list: &AccessList) -> CheckResult {
        let keys = admitted(&file(), list);
        for Revocation { key, version, members, former } in &self.revocations {
            let by_all = members.iter().all(|member| self.has_confirmed(*member, *version));
            let is_promised = self.has_confirmed(id, *version) || (by_all && !former.contains(&id));
            if is_promised && keys.iter().any(|it| it.key == *key) {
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

    /// Records the version that a node would show to an operator now. Returns it.
    pub fn access_confirmed(&self, id: u64, version: Option<u64>) -> u64 {
        let (version, mut seen) = (version.unwrap_or(0), self.seen());
        let highest = seen.access.confirmed.entry(id).or_default();
        *highest = version.max(*highest);
        version
    }

    /// Checks each list that a node follows, from the first one after its start.
    pub(super) fn watch_access(&self, driver: &Driver, group: &RaftGroup) {
        let id = group.local_node().name().node;
        self.seen().access.started.insert(id);
        let (this, mut access, clock) = (self.clone(), group.access().clone(), driver.clone());
        let (state, local_node) = (group.state().clone(), group.local_node().clone());
        driver.task(async move {
            loop {
                let followed = access.list.borrow_and_update().clone();
                // A wiped node has no data to protect, and admits its file until it joins under a new id.
                let followed = followed.filter(|_| local_node.cluster() != [0; 16]);
                let result =
                    followed.map_or(Ok(()), |it| this.seen().access.observe_followed(id, &it));
                this.report(result);
                this.access_confirmed(id, access.confirmed_version());
                let (index, list) = {
                    let view = state.view();
                    (view.applied_index(), query::access_list(&*view))
                };
                // The node has failed, or has closed its files.
                let Ok(list) = list else { return };
                let result = this.seen().access.observe_state(id, index, &list);
                this.report(result);
                tokio::select! {
                    biased;
                    changed = access.list.changed() => if changed.is_err() { return },
                    () = clock.sleep(LOG_INTERVAL) => {}
                }
            }
        });
    }
}
