//! Helps the libraries up to 0.1.4, which compare their indexes themselves, to check only the rows that have changed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::data_check::DataCheck;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

use crate::check::DataChanges;
use crate::entries::{self, Batches};
use crate::version::{Fuel, Version, smaller_batches};
use crate::views::batch_view;

/// Adds the earlier index entries of the changed rows to `changes`. Such an entry may be stale for the new module,
/// although the active one has left it alone. The module reveals the entries by looking them up.
pub(crate) fn with_earlier_entries(
    new: &Version<'_>,
    changes: &DataChanges,
) -> Result<DataChanges, Fault> {
    let earlier = Arc::clone(&changes.earlier);
    let changed_rows = changes.view_of(&earlier);
    let lookups = Arc::new(Lookups {
        state: Arc::clone(&earlier),
        keys: Mutex::new((*changes.keys).clone()),
    });
    for table in new.description.collections.iter().filter(|collection| collection.kind == "map") {
        let mut batches = Batches::new(&*changed_rows, entries::data_range(&table.name));
        while let Some(rows) = batches.take_one()? {
            for part in smaller_batches(&rows) {
                let view = batch_view(lookups.clone(), part);
                let mut progress = DataCheck::default();
                while progress.add(new.check_data(
                    &progress.input(),
                    view.clone(),
                    Fuel::ForRows(1),
                )?) {}
            }
        }
    }
    let keys = std::mem::take(&mut *lookups.keys());
    Ok(DataChanges { earlier, keys: Arc::new(keys), filled: changes.filled.clone() })
}

/// Collects the keys that are looked up in a state.
#[derive(Debug)]
struct Lookups {
    state: Arc<dyn StateView>,
    keys: Mutex<BTreeSet<Vec<u8>>>,
}

impl Lookups {
    fn keys(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateView for Lookups {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.keys().insert(key.to_vec());
        self.state.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.state.scan(start, end, order, visit)
    }
}
