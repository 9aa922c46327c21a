//! Reads the records of the module's library from the state, without the module. `quorate-layout` has their formats.

use quorate_layout::place::{PLACE_KEY, Place, UNUSED_KEY};

use crate::keys;
use crate::state::{Fault, Order, StateView, Visit};

/// Returns the key of the [`stored_place`] in the state.
pub fn place_key() -> Vec<u8> {
    keys::module_entry(PLACE_KEY)
}

/// Returns the key of the library's marker for a cluster that may still take any place.
pub fn unused_key() -> Vec<u8> {
    keys::module_entry(UNUSED_KEY)
}

/// Returns the place that the library has stored.
///
/// A module without the library may write anything under the key. Such a value counts as no place.
pub fn stored_place(state: &dyn StateView) -> Result<Option<Place>, Fault> {
    let Some(value) = state.get(&place_key())? else { return Ok(None) };
    Ok(serde_json::from_slice(&value).ok())
}

/// Visits the values of one of the library's collections, in the order of their keys. Blocks.
pub fn scan_collection(
    state: &dyn StateView,
    name: &str,
    mut visit: impl FnMut(&[u8]) -> Visit,
) -> Result<(), Fault> {
    let (start, end) = keys::module_collection(name);
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, value| visit(value))
}
