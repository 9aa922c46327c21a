//! Tracks the module's keys that commands change while the data is checked for a new module (`full_check`).
//!
//! The check reads all data once. After that, it has to read only these keys again.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use quorate_core::context::MODULE_DATA;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_raft::machine::changed_keys::Changes;
use quorate_storage::state::AppliedView;

use super::moving_view::MovingView;
use crate::modules::manager::ManagerDeps;

/// Memory for the changed keys. Beyond it, they are dropped, and everything counts as changed.
const BYTES_MAX: usize = 256 << 20;

/// Accumulates the keys that the apply thread reports. Only one may exist at a time, because the apply thread has one
/// buffer for this purpose.
pub(super) struct ChangedData<'a> {
    deps: &'a ManagerDeps,
    /// `None` if the changes are not known, so that everything counts as changed.
    keys: Option<BTreeSet<Vec<u8>>>,
    /// Memory that `keys` takes.
    bytes: usize,
    /// The view through which the check reads, if that view follows the newest state ([`ChangedData::keep_moving`]).
    moving_view: Weak<MovingView>,
}

/// A state, and the keys in which it differs from an earlier one. A scan shows only these keys, but a lookup finds any.
#[derive(Debug)]
pub(super) struct ChangedView {
    /// The newer state, with all its keys.
    pub(super) whole: Arc<AppliedView>,
    pub(super) keys: BTreeSet<Vec<u8>>,
}

impl<'a> ChangedData<'a> {
    pub(super) fn new(deps: &'a ManagerDeps) -> Self {
        Self { deps, keys: None, bytes: 0, moving_view: Weak::new() }
    }

    /// Forgets all earlier changes. Returns the newest view, and tracks the changes after it.
    pub(super) fn restart(&mut self) -> Arc<AppliedView> {
        let view = self.collect();
        self.keys = Some(BTreeSet::new());
        self.bytes = 0;
        view
    }

    /// Makes each later [`ChangedData::collect`] move `view` to the newest state.
    ///
    /// The database cannot reuse old pages while a view of an old state exists, so the file would grow during a long
    /// check. With a moving view, the check reads a mix of states. That is safe, because it later reads each changed
    /// key again. If the changed keys are not known, the view stops moving.
    pub(super) fn keep_moving(&mut self, view: &Arc<MovingView>) {
        self.moving_view = Arc::downgrade(view);
    }

    /// Takes the changed keys from the apply thread, and returns the newest view. `keys` then has all changes up to
    /// that view. Call this often: the apply thread has room for only a few seconds of changes.
    pub(super) fn collect(&mut self) -> Arc<AppliedView> {
        let newest_view = || {
            let view = self.deps.state.view();
            let index = view.applied_index();
            (view, index)
        };
        let (view, _, changes) =
            self.deps.apply_status.changed_data().take(newest_view);
        match changes {
            Changes::Keys(changed) if self.bytes <= BYTES_MAX => self.add(changed),
            // There are too many keys, or the apply thread cannot name them, for example after a snapshot.
            _ => self.keys = None,
        }
        if self.keys.is_some()
            && let Some(moving_view) = self.moving_view.upgrade()
        {
            moving_view.move_to(view.clone());
        }
        view
    }

    fn add(&mut self, changed: Vec<Vec<u8>>) {
        let Some(keys) = &mut self.keys else { return };
        for key in changed {
            let is_module_key = key.first() == Some(&MODULE_DATA);
            let bytes = size_of::<Vec<u8>>() + key.len();
            if is_module_key && keys.insert(key) {
                self.bytes += bytes;
            }
        }
    }

    /// Returns the changes since the previous call or the restart, or `None` if they are not known.
    pub(super) fn take_changes(&mut self) -> Option<ChangedView> {
        let whole = self.collect();
        self.bytes = 0;
        let keys = std::mem::take(self.keys.as_mut()?);
        Some(ChangedView { whole, keys })
    }
}

impl Drop for ChangedData<'_> {
    fn drop(&mut self) {
        // Tell the apply thread to stop collecting keys.
        self.deps.apply_status.changed_data().pause();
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
        // `BTreeSet::range` panics if the range is reversed.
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
            // The change may have been a deletion.
            let Some(value) = self.whole.get(key)? else { continue };
            if visit(key, &value) == Visit::Stop {
                return Ok(());
            }
        }
    }
}
