//! The keys that commands change while a check runs.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use quorate_core::context::MODULE_DATA;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_raft::machine::changed_keys::Changes;
use quorate_storage::state::AppliedView;

use super::moving_view::MovingView;
use crate::modules::manager::ManagerDeps;

/// Beyond this, the keys are dropped, and everything counts as changed.
const BYTES_MAX: usize = 256 << 20;

/// Only one may exist at a time, because the apply thread has one collector for it.
pub(super) struct ChangedData<'a> {
    deps: &'a ManagerDeps,
    /// `None` if everything counts as changed.
    keys: Option<BTreeSet<Vec<u8>>>,
    bytes: usize,
    follower: Weak<MovingView>,
}

/// A view, and the keys of the module in which it differs from the previous one. Scans show only these keys.
#[derive(Debug)]
pub(super) struct ChangedView {
    pub(super) whole: Arc<AppliedView>,
    pub(super) keys: BTreeSet<Vec<u8>>,
}

impl<'a> ChangedData<'a> {
    pub(super) fn new(deps: &'a ManagerDeps) -> Self {
        Self { deps, keys: None, bytes: 0, follower: Weak::new() }
    }

    /// Returns the newest view, and collects the changes after it.
    pub(super) fn begin(&mut self) -> Arc<AppliedView> {
        let view = self.collect();
        self.keys = Some(BTreeSet::new());
        self.bytes = 0;
        view
    }

    /// Moves `view` to the newest state whenever keys are collected. It stops moving once a changed key is lost.
    pub(super) fn keep_moving(&mut self, view: &Arc<MovingView>) {
        self.follower = Arc::downgrade(view);
    }

    /// Takes the keys from the apply thread, which has room for only some seconds of them.
    pub(super) fn collect(&mut self) -> Arc<AppliedView> {
        let (view, _, changes) = self.deps.apply_status.keys_changed_during_check().take(|| {
            let view = self.deps.state.view();
            let index = view.applied_index();
            (view, index)
        });
        match (changes, &mut self.keys) {
            (Changes::Keys(changed), Some(keys)) if self.bytes <= BYTES_MAX => {
                for key in changed.into_iter().filter(|key| key.first() == Some(&MODULE_DATA)) {
                    let bytes = size_of::<Vec<u8>>() + key.len();
                    if keys.insert(key) {
                        self.bytes += bytes;
                    }
                }
                if let Some(follower) = self.follower.upgrade() {
                    follower.move_to(view.clone());
                }
            }
            _ => self.keys = None,
        }
        view
    }

    /// Returns the changes since the previous view, or `None` if they are not known.
    pub(super) fn next(&mut self) -> Option<ChangedView> {
        let whole = self.collect();
        self.bytes = 0;
        Some(ChangedView { whole, keys: std::mem::take(self.keys.as_mut()?) })
    }
}

impl Drop for ChangedData<'_> {
    fn drop(&mut self) {
        self.deps.apply_status.keys_changed_during_check().pause();
    }
}

impl StateView for ChangedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.whole.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut keys = self.keys.range::<[u8], _>((Bound::Included(start), end));
        loop {
            let next = match order {
                Order::Ascending => keys.next(),
                Order::Descending => keys.next_back(),
            };
            let Some(key) = next else { return Ok(()) };
            if self.whole.get(key)?.is_some_and(|value| visit(key, &value) == Visit::Stop) {
                return Ok(());
            }
        }
    }
}
