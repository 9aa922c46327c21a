//! Tells the rest of the node how far the log is applied, and what the entries have done: which keys have changed,
//! and how far a migration or a split has come. It also keeps the *state hash* after each recent entry. This is a
//! rolling hash over all entries so far, with their results and writes, which must be equal on all nodes.
//!
//! On a follower, the status also records what the leader has sent: its commit index, and activations of a module. This
//! shows whether the follower is stuck, or still has an older module than the leader.

use std::collections::VecDeque;
use std::time::Duration;

use openraft::entry::EntryPayload;
use parking_lot::Mutex;
use quorate_core::state::{Fault, StateView};
use quorate_runtime::drive::Instant;
use quorate_storage::state::StateStore;
use tokio::sync::{Notify, watch};

use super::activities::Activities;
use super::changed_keys::{ChangedKeys, Interest};
use super::consistency_checks::{ConsistencyChecks, Digest};
use super::known_splits::KnownSplits;
use crate::cluster_time::ClusterTime;
use crate::types::Entry;

/// Shared by the apply thread, which updates it, and the rest of the node.
#[derive(Debug)]
pub struct ApplyStatus {
    /// Index and state hash of the last entries, so that nodes can be compared at one index while
    /// they run.
    hashes: Mutex<VecDeque<(u64, [u8; 32])>>,
    /// Index of the last applied entry, or 0 at the start.
    applied: watch::Sender<u64>,
    /// Notified when a client begins to wait for an entry.
    client_waits: Notify,
    /// Index of the newest entry from a leader that may activate a module.
    activation: Mutex<Option<u64>>,
    leader_commit: Mutex<Option<LeaderCommit>>,
    migration_step: watch::Sender<Option<u32>>,
    splits: watch::Sender<KnownSplits>,
    consistency_checks: ConsistencyChecks,
    time: ClusterTime,
    activities: Activities,
    /// See [`ApplyStatus::changed_keys`].
    changed_keys: [ChangedKeys; 3],
    /// See [`ApplyStatus::first_module_refused`].
    first_module_refusal: Mutex<Option<String>>,
}

#[derive(Debug, Clone, Copy)]
struct LeaderCommit {
    /// The highest commit index that a leader has sent.
    index: u64,
    /// The time of the last message from a leader, even if its commit index was lower.
    heard_at: Instant,
}

const HASHES_MAX: usize = 4096;
/// Time to wait for an entry. A healthy follower applies it a few milliseconds after the leader.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(200);

impl Default for ApplyStatus {
    fn default() -> Self {
        Self {
            hashes: Mutex::default(),
            applied: watch::Sender::new(0),
            client_waits: Notify::new(),
            activation: Mutex::default(),
            leader_commit: Mutex::default(),
            migration_step: watch::Sender::new(None),
            splits: watch::Sender::new(KnownSplits::default()),
            consistency_checks: ConsistencyChecks::default(),
            time: ClusterTime::default(),
            activities: Activities::default(),
            changed_keys: [Interest::Answers, Interest::Answers, Interest::Data]
                .map(ChangedKeys::new),
            first_module_refusal: Mutex::default(),
        }
    }
}

impl ApplyStatus {
    /// Continues from the position of `state`, after a start or the install of a snapshot.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn restart_from(&self, state: &StateStore) -> Result<(), Fault> {
        let view = state.view();
        if let Some(applied) = view.applied() {
            let hash = quorate_core::query::meta(&*view)?.hash;
            let migration = quorate_core::query::migration(&*view)?;
            self.set_migration_step(migration.map(|migration| migration.number));
            self.read_splits(&*view)?;
            // The hashes of the entries that a snapshot has replaced are unknown.
            *self.hashes.lock() = VecDeque::from([(applied.index, hash)]);
            self.set_applied(applied.index);
        }
        Ok(())
    }

    pub fn time(&self) -> &ClusterTime {
        &self.time
    }

    pub fn activities(&self) -> &Activities {
        &self.activities
    }

    /// Returns true if the cluster is one of several partitions of a service.
    pub fn is_one_of_several(&self) -> bool {
        self.splits.borrow().is_one_of_several
    }

    /// Records the state hash after the entry at `index`.
    pub fn add_hash(&self, index: u64, hash: [u8; 32]) {
        let mut hashes = self.hashes.lock();
        if hashes.len() == HASHES_MAX {
            hashes.pop_front();
        }
        hashes.push_back((index, hash));
    }

    /// Returns index and state hash of the last entries, in ascending order. Entries without
    /// operations are missing, because they do not change the hash.
    pub fn hashes(&self) -> Vec<(u64, [u8; 32])> {
        self.hashes.lock().iter().copied().collect()
    }

    /// Returns the state hash after the applied entry at `index`, unless it is forgotten.
    pub fn hash_at(&self, index: u64) -> Option<[u8; 32]> {
        let hashes = self.hashes.lock();
        // Only changes are recorded. Between two of them the hash stays the same.
        let changes_up_to_index = hashes.partition_point(|(changed_at, _)| *changed_at <= index);
        hashes.get(changes_up_to_index.checked_sub(1)?).map(|(_, hash)| *hash)
    }

    /// Returns a receiver of the index of the last applied entry. The hash of that entry is already
    /// available.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits, on behalf of a client, until the entry at `index` is applied. Cancel-safe.
    pub async fn wait_for(&self, index: u64) {
        if *self.applied.borrow() >= index {
            return;
        }
        self.note_waiting_client();
        // The sender cannot be gone: `self` owns it.
        let _ = self.applied().wait_for(|applied| *applied >= index).await;
    }

    /// Works like [`ApplyStatus::wait_for`], but waits at most 200 ms.
    pub async fn wait_briefly_for(&self, index: u64) {
        let _ = tokio::time::timeout(APPLY_WAIT_MAX, self.wait_for(index)).await;
    }

    /// Records that a client waits for this node to apply further entries. A follower then asks its leader to
    /// [hurry](crate::network::hurry).
    pub fn note_waiting_client(&self) {
        self.client_waits.notify_one();
    }

    /// Returns once a client has had to wait for an entry since the last call. Only one task may call this.
    pub async fn wait_for_waiting_client(&self) {
        self.client_waits.notified().await;
    }

    /// Waits briefly if this follower has received the activation of a module, and not applied it yet. Call this before
    /// the module converts a payload to or from JSON, because the leader may run the new module already. Cancel-safe.
    pub async fn wait_for_activation(&self) {
        let Some(index) = *self.activation.lock() else { return };
        self.wait_briefly_for(index).await;
    }

    /// Returns the index that this follower must apply to have the leader's module, and the time of the leader's
    /// last message. Returns `None` if no leader has sent its commit index yet.
    pub fn index_with_leaders_module(&self) -> Option<(u64, Instant)> {
        let LeaderCommit { index: committed, heard_at } = (*self.leader_commit.lock())?;
        // The leader may have committed an activation since its last message, so a received activation counts too.
        Some((committed.max(self.activation.lock().unwrap_or(0)), heard_at))
    }

    /// Records the commit index in a message from a leader.
    pub(crate) fn note_leader_commit(&self, index: Option<u64>, now: Instant) {
        let mut known = self.leader_commit.lock();
        // `None` is smaller than any index.
        let highest = index.max(known.map(|commit| commit.index));
        *known = highest.map(|highest| LeaderCommit { index: highest, heard_at: now });
    }

    /// Returns the highest commit index that a leader has sent to this node.
    pub fn leader_commit(&self) -> Option<u64> {
        self.leader_commit.lock().map(|commit| commit.index)
    }

    /// Looks for activations of a module among entries from a leader.
    pub(crate) fn note_received(&self, entries: &[Entry]) {
        let mut activation = self.activation.lock();
        for entry in entries {
            // An entry at or before the remembered index means that a new leader overwrites the log from there on.
            let is_overwritten = activation.is_some_and(|index| entry.log_id.index <= index);
            if is_overwritten {
                *activation = None;
            }
            if let EntryPayload::Normal(bytes) = &entry.payload
                && quorate_core::entry::Entry::may_activate_module(&bytes.0)
            {
                *activation = Some(entry.log_id.index);
            }
        }
    }

    /// Records the last applied entry. Call [`ApplyStatus::add_hash`] for it first.
    pub fn set_applied(&self, index: u64) {
        self.activities.note_applied();
        self.applied.send_replace(index);
    }

    /// Returns the collectors in which the apply thread records changed keys. Index 0 is for the live queries of
    /// clients and users, 1 for those of visitors, and 2 for the check of the data before a deployment.
    pub fn changed_keys(&self) -> &[ChangedKeys; 3] {
        &self.changed_keys
    }

    /// Returns the collector for the checks of deployments and rollbacks.
    pub fn changed_data(&self) -> &ChangedKeys {
        &self.changed_keys[2]
    }

    pub fn consistency_checks(&self) -> &ConsistencyChecks {
        &self.consistency_checks
    }

    /// Returns this node's digest for the consistency check at `index`, in which the nodes compare their data.
    pub fn digest(&self, index: u64) -> Digest {
        let applied = *self.applied.borrow();
        self.consistency_checks.digest(index, applied)
    }

    /// Returns a receiver of the next step of the running migration. `None` if no migration is
    /// running.
    pub fn migration_step(&self) -> watch::Receiver<Option<u32>> {
        self.migration_step.subscribe()
    }

    pub(super) fn set_migration_step(&self, next: Option<u32>) {
        self.migration_step.send_if_modified(|step| {
            let previous = std::mem::replace(step, next);
            previous != next
        });
    }

    /// Returns the splits of the cluster. They include every entry that [`ApplyStatus::applied`] has announced. Drop the
    /// value soon, because the apply thread may wait for it.
    pub fn splits(&self) -> watch::Ref<'_, KnownSplits> {
        self.splits.borrow()
    }

    /// Returns a receiver for the changes of [`ApplyStatus::splits`].
    pub fn watch_splits(&self) -> watch::Receiver<KnownSplits> {
        self.splits.subscribe()
    }

    pub(super) fn read_splits(&self, state: &dyn StateView) -> Result<(), Fault> {
        let stored = KnownSplits::read(state)?;
        self.splits.send_if_modified(|known| {
            let previous = std::mem::replace(known, stored);
            previous != *known
        });
        Ok(())
    }

    /// Returns the reason why the last attempt to activate a first module failed. `None` after a
    /// success. The state does not contain the reason, so it is unknown after a restart.
    pub fn first_module_refused(&self) -> Option<String> {
        self.first_module_refusal.lock().clone()
    }

    pub fn set_first_module_refused(&self, reason: Option<String>) {
        *self.first_module_refusal.lock() = reason;
    }
}
