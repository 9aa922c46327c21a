//! View of the state before the current migration, for queries.

use std::sync::Arc;

use crate::context::MODULE_DATA;
use crate::keys;
use crate::memory::InMemoryState;
use crate::overlay::{Overlay, scan_through};
use crate::records::{FilledCollections, UndoValue, decode, read};
use crate::spliced_view::SplicedView;
use crate::state::{Fault, Order, StateView, Value, Visit, key_after};

/// Number of undo values that a scan reads at a time.
const UNDO_VALUES_MAX: usize = 64;

/// Hides the changes of the current migration. Scans only hide them if they stay within the
/// module's data, as all scans of queries do.
#[derive(Debug)]
pub(crate) struct PreMigrationView(SplicedView);

impl StateView for PreMigrationView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        if key.first() == Some(&MODULE_DATA)
            && let Some(UndoValue(value)) = read(&self.0, &keys::undo(key))?
        {
            return Ok(value);
        }
        self.0.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let data_end = end.filter(|end| *end <= &[MODULE_DATA + 1][..]);
        let (Some(&MODULE_DATA), Some(end)) = (start.first(), data_end) else {
            return self.0.scan(start, end, order, visit);
        };
        let (mut start, mut end) = (start.to_vec(), end.to_vec());
        loop {
            let undo_values = self.undo_values(&start, &end, order)?;
            // These undo values cover the range up to this key. `None` if there are no others.
            let covered = match order {
                _ if undo_values.len() < UNDO_VALUES_MAX => None,
                Order::Ascending => undo_values.iter().next_back().map(|(key, _)| key_after(key)),
                Order::Descending => undo_values.iter().next().map(|(key, _)| key.to_vec()),
            };
            let (from, to) = match (&covered, order) {
                (None, _) => (&start, &end),
                (Some(key), Order::Ascending) => (&start, key),
                (Some(key), Order::Descending) => (key, &end),
            };
            let mut last_answer = Visit::More;
            scan_through(&[&undo_values], &self.0, from, Some(to), order, &mut |key, value| {
                last_answer = visit(key, value);
                last_answer
            })?;
            let Some(key) = covered.filter(|_| last_answer == Visit::More) else { return Ok(()) };
            match order {
                Order::Ascending => start = key,
                Order::Descending => end = key,
            }
        }
    }
}

impl PreMigrationView {
    pub(crate) fn new(state: Arc<dyn StateView>) -> Result<Self, Fault> {
        let ranges = FilledCollections::read(&*state)?.ranges();
        Ok(Self(SplicedView { ranges, inside: Arc::new(InMemoryState::default()), outside: state }))
    }

    /// Reads the first undo values of a range of data keys.
    fn undo_values(&self, start: &[u8], end: &[u8], order: Order) -> Result<Overlay, Fault> {
        let undo_end = match end {
            [first] if *first == MODULE_DATA + 1 => keys::undos().1,
            end => keys::undo(end),
        };
        let mut values = Overlay::new();
        let mut result = Ok(());
        self.0.scan(&keys::undo(start), Some(&undo_end), order, &mut |key, value| {
            let data_key = keys::data_key_of_undo(key);
            match decode(key, value) {
                Ok(UndoValue(Some(value))) => values.put(data_key, value),
                Ok(UndoValue(None)) => values.delete(data_key),
                Err(fault) => {
                    result = Err(fault);
                    return Visit::Stop;
                }
            }
            if values.len() == UNDO_VALUES_MAX { Visit::Stop } else { Visit::More }
        })?;
        result.map(|()| values)
    }
}
