//! Remembers the module's data as it was at earlier moments, and which keys have changed since.
//!
//! A check reads one state for minutes, and a rollback compares with the state at the last deployment. A view of the
//! database would do for both, but no freed page is reused while it exists. So a [`PastData`] keeps the earlier values
//! of the changed keys in memory, and reads all others from a recent view. A collection that was empty, such as a new
//! index, needs no earlier values: its whole range is hidden.
//!
//! Each node remembers the data before a deployment, because any of them may lead when the rollback comes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_core::memory::InMemoryState;
use quorate_core::module::ModuleHash;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::spliced_view::SplicedView;
use quorate_core::state::{Fault, KeyRange, Order, StateView, Value, Visit, key_after};
use quorate_core::{keys, query};
use quorate_layout::key::collection_in;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::machine::changed_keys::Changes;
use quorate_runtime::drive::Driver;
use quorate_storage::state::StateStore;
use quorate_upgrade::{DataChanges, background};
use tokio::sync::Notify;

/// Beyond its memory for earlier values, a [`PastData`] holds on to its view, and collects only keys. Beyond this
/// multiple of that memory, the changes are unknown.
const KEYS_MEMORY_FACTOR: usize = 3;
/// Memory that a key takes besides its bytes: its place in a node of a tree, which is half full if keys come in order.
const KEY_OVERHEAD_BYTES: usize = 160;
/// Limit for the hidden ranges. In a module that does not use collections, every key may look like a different name.
const FILLED_COLLECTIONS_MAX: usize = 100;
/// The apply thread has room for the keys of a few seconds.
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);
/// Limits for the entries that a scan reads under the lock.
const CHUNK_ENTRIES_MAX: usize = 256;
const CHUNK_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub struct History {
    state: StateStore,
    apply_status: Arc<ApplyStatus>,
    /// Memory for the earlier values of each check, and for those of all `accepted` data together.
    value_bytes_max: usize,
    followed: Mutex<Vec<Weak<PastData>>>,
    wake: Notify,
    expects_deployment: AtomicBool,
    /// Oldest first. It has at most the active module and the previous one.
    accepted: Mutex<Vec<AcceptedData>>,
}

/// The data at a moment when this module was active.
#[derive(Debug, Clone)]
pub(crate) struct AcceptedData {
    hash: ModuleHash,
    pub(crate) data: Arc<PastData>,
    pub(crate) had_background_work: bool,
}

impl History {
    pub fn new(state: StateStore, apply_status: Arc<ApplyStatus>, value_bytes_max: usize) -> Self {
        Self {
            state,
            apply_status,
            value_bytes_max,
            followed: Mutex::default(),
            wake: Notify::new(),
            expects_deployment: AtomicBool::new(false),
            accepted: Mutex::default(),
        }
    }

    /// Collects the changes while any past is remembered.
    pub async fn follow(self: Arc<Self>, driver: Driver) {
        /// A remaining view would keep the database open after the node has stopped.
        struct ForgetAtStop<'a>(&'a History);
        impl Drop for ForgetAtStop<'_> {
            fn drop(&mut self) {
                self.0.accepted.lock().clear();
            }
        }
        let _forget = ForgetAtStop(&self);
        let mut is_needed = false;
        loop {
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = driver.sleep(COLLECT_INTERVAL), if is_needed => {}
            }
            let history = Arc::clone(&self);
            is_needed = driver.blocking(move || history.catch_up()).await;
        }
    }

    /// Lets the task call [`Self::remember_active_module`], for a caller that must not block.
    pub fn expect_deployment(&self) {
        self.expects_deployment.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Returns false if no past is remembered any more.
    fn catch_up(&self) -> bool {
        if let Err(fault) = self.update_accepted() {
            tracing::warn!(%fault, "the next rollback must read all rows");
            self.accepted.lock().clear();
        }
        let mut followed = self.followed.lock();
        self.collect(&mut followed);
        forget_oldest(&mut self.accepted.lock(), self.value_bytes_max);
        if followed.is_empty() {
            self.apply_status.changed_data().pause();
        }
        !followed.is_empty()
    }

    fn update_accepted(&self) -> Result<(), Fault> {
        if self.expects_deployment.swap(false, Ordering::Relaxed) {
            self.remember_active_module()?;
        }
        let mut accepted = self.accepted.lock();
        if accepted.len() > 1 {
            let active = query::active_module(&*self.state.view())?.map(|active| active.hash);
            let previous = accepted.iter().rposition(|accepted| Some(accepted.hash) != active);
            accepted.drain(..previous.unwrap_or(0));
        }
        Ok(())
    }

    /// Remembers the newest state. Each earlier [`PastData`] then knows all changes up to it. Blocks.
    pub(crate) fn remember(&self) -> Arc<PastData> {
        let mut followed = self.followed.lock();
        let past = Arc::new(PastData::new(self.collect(&mut followed), self.value_bytes_max));
        followed.push(Arc::downgrade(&past));
        self.wake.notify_one();
        past
    }

    /// Remembers the data of the active module, which is about to be replaced. Blocks.
    pub(crate) fn remember_active_module(&self) -> Result<(), Fault> {
        let data = self.remember();
        let (Some(active), None) = (query::active_module(&*data)?, query::migration(&*data)?)
        else {
            return Ok(());
        };
        let had_background_work = !background::timers(&*data)?.is_empty();
        data.release_view();
        let mut accepted = self.accepted.lock();
        accepted.retain(|accepted| accepted.hash != active.hash);
        accepted.push(AcceptedData { hash: active.hash, data, had_background_work });
        Ok(())
    }

    pub(crate) fn accepted_by(&self, hash: ModuleHash) -> Option<AcceptedData> {
        self.accepted.lock().iter().find(|accepted| accepted.hash == hash).cloned()
    }

    /// Passes the newest changes to each past, and returns the view after them.
    fn collect(&self, followed: &mut Vec<Weak<PastData>>) -> Arc<dyn StateView> {
        let (view, _, changes) = self.apply_status.changed_data().take(|| {
            let view = self.state.view();
            let index = view.applied_index();
            (view as Arc<dyn StateView>, index)
        });
        followed.retain(|past| past.strong_count() > 0);
        for past in followed.iter().filter_map(Weak::upgrade) {
            past.0.write().advance(&view, &changes);
        }
        view
    }
}

/// Forgets data until the rest fits into the memory. A rollback then reads all rows.
fn forget_oldest(accepted: &mut Vec<AcceptedData>, bytes_max: usize) {
    // A past that lacks values holds on to its view, so the file would keep growing.
    accepted.retain(|accepted| accepted.data.0.read().has_all_values());
    while accepted.iter().map(|accepted| accepted.data.0.read().bytes).sum::<usize>() > bytes_max {
        accepted.remove(0);
    }
}

/// The state at one moment.
#[derive(Debug)]
pub(crate) struct PastData(RwLock<Past>);

#[derive(Debug)]
struct Past {
    /// A recent state, without the collections that were empty in the past and have been written since.
    view: SplicedView,
    is_view_released: bool,
    /// Has the earlier value for each key of the module in which `view` differs from the past.
    earlier_values: Overlay,
    /// The keys that have changed after `earlier_values` became full. `None` if the changes are unknown.
    further_keys: Option<BTreeSet<Vec<u8>>>,
    bytes: usize,
    value_bytes_max: usize,
}

impl PastData {
    fn new(view: Arc<dyn StateView>, value_bytes_max: usize) -> Self {
        let inside = Arc::new(InMemoryState::default());
        Self(RwLock::new(Past {
            view: SplicedView { ranges: Vec::new(), inside, outside: view },
            is_view_released: false,
            earlier_values: Overlay::new(),
            further_keys: Some(BTreeSet::new()),
            bytes: 0,
            value_bytes_max,
        }))
    }

    /// Lets the database reuse its pages. From now on, only the module's data stays as it was, while sessions and
    /// timers follow the newest state.
    pub(crate) fn release_view(&self) {
        self.0.write().is_view_released = true;
    }

    /// Returns `None` if the changes are too many, or unknown, as after the installation of a snapshot.
    pub(crate) fn changes(self: &Arc<Self>) -> Option<DataChanges> {
        let past = self.0.read();
        let with_value = past.earlier_values.iter().map(|(key, _)| key.to_vec());
        let keys = with_value.chain(past.further_keys.clone()?).collect();
        Some(DataChanges {
            earlier: self.clone(),
            keys: Arc::new(keys),
            filled: past.view.ranges.clone(),
        })
    }
}

impl Past {
    fn has_all_values(&self) -> bool {
        self.further_keys.as_ref().is_some_and(BTreeSet::is_empty)
    }

    fn advance(&mut self, newest: &Arc<dyn StateView>, changes: &Changes) {
        // A failed read is not lost: the view stays, so the next read of that key fails too.
        let is_added = matches!(changes, Changes::Keys(keys) if self.add(keys).is_ok());
        if !is_added || self.bytes > KEYS_MEMORY_FACTOR * self.value_bytes_max {
            self.further_keys = None;
        }
        if self.is_view_released && self.has_all_values() {
            self.view.outside = Arc::clone(newest);
        }
    }

    /// `changed` is sorted.
    fn add(&mut self, changed: &[Vec<u8>]) -> Result<(), Fault> {
        for group in changed.chunk_by(|one, next| collection_of(one) == collection_of(next)) {
            let name = collection_of(&group[0]).and_then(|name| str::from_utf8(name).ok());
            if let Some(name) = name {
                self.hide_if_empty(keys::module_collection(name))?;
            }
            // A group lies wholly inside the range of a collection, or outside all of them.
            if !self.view.is_inside(&group[0]) {
                self.add_values(group)?;
            }
        }
        Ok(())
    }

    fn hide_if_empty(&mut self, (start, end): KeyRange) -> Result<(), Fault> {
        // Without an earlier value in the range, `view` shows the range as it was.
        let has_earlier_value = self.earlier_values.range(&start, Some(&end)).next().is_some();
        if has_earlier_value
            || self.view.is_inside(&start)
            || self.view.ranges.len() == FILLED_COLLECTIONS_MAX
        {
            return Ok(());
        }
        let mut is_empty = true;
        self.view.scan(&start, Some(&end), Order::Ascending, &mut |_, _| {
            is_empty = false;
            Visit::Stop
        })?;
        if is_empty {
            self.view.ranges.push((start, end));
            self.view.ranges.sort();
        }
        Ok(())
    }

    fn add_values(&mut self, changed: &[Vec<u8>]) -> Result<(), Fault> {
        let Some(further_keys) = &mut self.further_keys else { return Ok(()) };
        for key in changed {
            if self.earlier_values.get(key).is_some() || further_keys.contains(key) {
                continue;
            }
            self.bytes += KEY_OVERHEAD_BYTES + key.len();
            if self.bytes > self.value_bytes_max {
                further_keys.insert(key.clone());
            } else {
                let value = self.view.get(key)?;
                self.bytes += value.as_ref().map_or(0, |value| value.len());
                self.earlier_values.write(key.clone(), value);
            }
        }
        Ok(())
    }
}

/// Returns the name of the collection that has this key of the state.
fn collection_of(state_key: &[u8]) -> Option<&[u8]> {
    keys::module_key_of(keys::collection_prefix_of(state_key)?).map(collection_in)
}

impl StateView for PastData {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        let past = self.0.read();
        get_through(&[&past.earlier_values], &past.view, key)
    }

    /// Reads in growing chunks, and calls `visit` without the lock. So a long scan does not keep changes from being
    /// collected.
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut start = start.to_vec();
        let mut end = end.map(<[u8]>::to_vec);
        let mut entries_max = 1;
        loop {
            let mut chunk = Vec::new();
            let mut bytes = 0;
            let past = self.0.read();
            scan_through(
                &[&past.earlier_values],
                &past.view,
                &start,
                end.as_deref(),
                order,
                &mut |key, value| {
                    chunk.push((key.to_vec(), value.clone()));
                    bytes += value.len();
                    if chunk.len() == entries_max || bytes >= CHUNK_BYTES_MAX {
                        Visit::Stop
                    } else {
                        Visit::More
                    }
                },
            )?;
            drop(past);
            if chunk.iter().any(|(key, value)| visit(key, value) == Visit::Stop) {
                return Ok(());
            }
            match (chunk.pop(), order) {
                (None, _) => return Ok(()),
                (Some((last, _)), Order::Ascending) => start = key_after(&last),
                (Some((last, _)), Order::Descending) => end = Some(last),
            }
            entries_max = (entries_max * 4).min(CHUNK_ENTRIES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::stored_modules::hash_of;

    use super::*;

    const VALUE_BYTES_MAX: usize = 1 << 20;
    const BYTES_MAX: usize = KEYS_MEMORY_FACTOR * VALUE_BYTES_MAX;

    fn entries(view: &dyn StateView, order: Order) -> Vec<(Vec<u8>, Value)> {
        let mut entries = Vec::new();
        let mut visit = |key: &[u8], value: &Value| {
            entries.push((key.to_vec(), value.clone()));
            Visit::More
        };
        view.scan(&[10], Some(&[240]), order, &mut visit).unwrap();
        entries
    }

    #[test]
    fn past_stays_the_same_while_its_memory_fills() {
        let random = Driver::simulation(1, 0);
        let original =
            InMemoryState((0..=255).step_by(2).map(|key| (vec![key], [key].into())).collect());
        let first_view = Arc::new(original.clone());
        let past = Arc::new(PastData::new(first_view.clone(), VALUE_BYTES_MAX));
        past.release_view();
        let mut newest = original.clone();
        let mut written = BTreeSet::new();
        for used_bytes in [0, VALUE_BYTES_MAX, BYTES_MAX + 1] {
            past.0.write().bytes = used_bytes;
            for _ in 0..100 {
                let [key, value] = random.random();
                newest.write([(vec![key], (value > 80).then(|| [value].into()))]);
                written.insert(vec![key]);
                let view: Arc<dyn StateView> = Arc::new(newest.clone());
                past.0.write().advance(&view, &Changes::Keys(vec![vec![key]]));
                assert_eq!(past.get(&[key]), original.get(&[key]));
            }
            for order in [Order::Ascending, Order::Descending] {
                assert_eq!(entries(&*past, order), entries(&original, order));
            }
            let expected = (used_bytes <= BYTES_MAX).then(|| Arc::new(written.clone()));
            assert_eq!(past.changes().map(|changes| changes.keys), expected);
            assert_eq!(Arc::strong_count(&first_view), 1, "the view is released");
        }
    }

    #[test]
    fn collection_that_was_empty_needs_no_earlier_values() {
        let row = keys::module_entry(b"rows\0a");
        let original = InMemoryState([(row.clone(), [1].into())].into());
        let past = Arc::new(PastData::new(Arc::new(original.clone()), VALUE_BYTES_MAX));
        past.release_view();
        let mut newest = original.clone();
        let mut write = |key: &[u8], value: Option<Value>| {
            let key = keys::module_entry(key);
            newest.write([(key.clone(), value)]);
            let view: Arc<dyn StateView> = Arc::new(newest.clone());
            past.0.write().advance(&view, &Changes::Keys(vec![key.clone()]));
            assert_eq!(past.get(&key), original.get(&key));
            past.0.read().bytes
        };
        let keys_of_new_collections: [&[u8]; 3] = [b"totals\0", b"index\0a", b"index\0b"];
        for key in keys_of_new_collections {
            assert_eq!(write(key, Some([2].into())), 0);
        }
        // The table is empty in between, but was not in the past. The last key belongs to no collection.
        write(b"rows\0a", None);
        write(b"rows\0b", Some([2].into()));
        write(b"index", Some([2].into()));

        for order in [Order::Ascending, Order::Descending] {
            assert_eq!(entries(&*past, order), [(row.clone(), [1].into())]);
        }
        let changes = past.changes().unwrap();
        assert_eq!(changes.filled, ["index", "totals"].map(keys::module_collection));
        assert_eq!(changes.keys.len(), 3);
    }

    #[test]
    fn data_of_two_modules_shares_the_memory() {
        let accepted_with = |bytes| {
            let data = Arc::new(PastData::new(Arc::new(InMemoryState::default()), 100));
            data.0.write().bytes = bytes;
            AcceptedData { hash: hash_of(b""), data, had_background_work: false }
        };
        let mut accepted = Vec::from([70, 40].map(accepted_with));
        forget_oldest(&mut accepted, 110);
        assert_eq!(accepted.len(), 2);
        forget_oldest(&mut accepted, 100);
        let kept: Vec<_> = accepted.iter().map(|accepted| accepted.data.0.read().bytes).collect();
        assert_eq!(kept, [40]);
    }
}
