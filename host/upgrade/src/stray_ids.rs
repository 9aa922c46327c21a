//! Finds the rows that a new function would miss, or confuse with others, because their ids lead to another partition.
//!
//! Suppose that a client has chosen the id 17 for an order of Ann, who belongs to partition 1. The hash of 17 selects
//! partition 2, which may have an order 17 of Bob. Ann's order is then a *stray*. It does no harm while all calls go by
//! the customer. But a function that names the orders with `id_of` would return Bob's order, or overwrite it.
//!
//! A module with such a function refuses new strays itself (guest-sdk/src/split/placement.rs). This check covers the
//! rows that are there already.

use quorate_core::keys;
use quorate_core::library::stored_place;
use quorate_core::state::{Fault, StateView};
use quorate_layout::key::stored_key;
use quorate_layout::names::MOVED;
use quorate_layout::place::{Place, key_hash, partition_of_hash};
use quorate_schema::KeyType;

use crate::check::Check;
use crate::comparison::Comparison;
use crate::description::{Collection, Description, Namespace};
use crate::entries::{self, Batches};
use crate::objection::{Objection, ObjectionKind};
use crate::plan::Plan;

const REMEDY: &str = "give the function the row's owner as its partition key, or first store each such row under an id \
     that the module draws; if the row has the id of a row that it follows, name the collection of that row with \
     `id_of` (`idOf` in TypeScript)";

/// Objects to the first stray of each collection.
pub(crate) fn find(
    check: &Check<'_>,
    plan: &Plan<'_>,
    old: &Description,
    new: &Description,
) -> Result<Comparison, Fault> {
    let mut strays = Comparison::default();
    let Some(place) = stored_place(&**check.after)?.filter(|place| place.count > 1) else {
        return Ok(strays);
    };
    'collections: for name in &new.called_by_id {
        let Some(rows) = new.find(name, Namespace::Data) else { continue };
        let Some(view) = plan.ids_to_check(name, old.called_by_id.contains(name)) else { continue };
        let mut remaining = Batches::new(&*view, entries::data_range(name));
        while let Some(batch) = remaining.take_one()? {
            for id in batch.iter().filter_map(|(key, _)| id_in(rows, key)) {
                let hash = forward(&*view, name, &id)?.unwrap_or_else(|| key_hash(&id));
                if !place.owns(hash) {
                    strays.object(objection(name, &id, hash, &place));
                    continue 'collections;
                }
            }
            if !check.supervisor.goes_on(0) {
                return Ok(Comparison { is_unfinished: true, ..strays });
            }
        }
    }
    Ok(strays)
}

/// Returns the hash to which a split has redirected an id (guest-sdk/src/split/forwards.rs).
fn forward(state: &dyn StateView, collection: &str, id: &str) -> Result<Option<u32>, Fault> {
    let key = stored_key(MOVED, &stored_key(collection, id.as_bytes()));
    let digits = state.get(&keys::module_entry(&key))?;
    Ok(digits.and_then(|digits| serde_json::from_slice(&digits).ok()))
}

/// Returns the id in a key of the state, as the text that is hashed. `None` if the key has a different type.
fn id_in(rows: &Collection, state_key: &[u8]) -> Option<String> {
    let [key_type] = rows.key.as_deref()? else { return None };
    KeyType::named(key_type)?.decode(&mut rows.row_key(state_key))
}

fn objection(collection: &str, id: &str, hash: u32, place: &Place) -> Objection {
    let Place { partition, count, .. } = place;
    let other = partition_of_hash(hash, *count);
    let text = format!(
        "calls with the id {id} would go to partition {other} of {count}, and miss its row in partition {partition}"
    );
    Objection::new(ObjectionKind::Loss, collection, text, REMEDY).within(Namespace::Ids)
}
