//! A view of the state that can be switched to a newer one while a long check reads through it.
//!
//! The database cannot reuse a freed page while an older view exists. If the check held one view for minutes, the file
//! would grow by everything that commands write in that time.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

/// The view moves only between two calls of a module, so each call sees one state.
#[derive(Debug)]
pub(super) struct MovingView(Mutex<Arc<dyn StateView>>);

impl MovingView {
    pub(super) fn new(view: Arc<dyn StateView>) -> Self {
        Self(Mutex::new(view))
    }

    pub(super) fn move_to(&self, view: Arc<dyn StateView>) {
        *self.0.lock() = view;
    }

    fn current(&self) -> Arc<dyn StateView> {
        Arc::clone(&self.0.lock())
    }
}

impl StateView for MovingView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.current().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.current().scan(start, end, order, visit)
    }
}
