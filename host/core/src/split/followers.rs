//! Checks that a split keeps each row in the same half as the data that *follows* it, such as the timer of an order.
//!
//! A *follower* is an entry, timer or job whose half the module finds by looking up that row. It has nothing to do with
//! Raft, and an *entry* is here a key of the module's data with its value.
//!
//! A split copies the data in steps while commands still run, so the two can get separated:
//!
//! 1. A step copies a timer of order 7. That order does not exist yet, so the hash of the key 7 chooses the half.
//! 2. A command stores order 7, for a customer who belongs to the other half.
//! 3. A step copies the order. The timer has not changed, so no step copies it again, and it stays in the wrong half.
//!
//! To detect this, the step that copies the timer also stores a *note* in the source's state: "this half has got a
//! follower of order 7". The step that copies the order finds the note of the other half, and fails.

use super::SplitFailure;
use super::calls::{Owner, Side};
use super::parcels::Change;
use crate::keys;
use crate::state::{Fault, StateView};

/// Returns the notes to store for one entry or timer: one for each row that it follows. `owner` is the module's answer
/// to the question which half gets this entry or timer.
pub(crate) fn notes_for(owner: &Owner) -> Vec<Change> {
    let Some(followed) = &owner.followed else { return Vec::new() };
    let mut notes = Vec::new();
    for row in &followed.keys {
        let key = keys::followed_row(followed.side as u8, row);
        notes.push(Change { key, value: Some(Vec::new()) });
    }
    notes
}

/// Returns true if a follower of `row` has gone to one half, and the row itself belongs to the other half.
pub(crate) fn is_separated(
    state: &dyn StateView,
    row: &[u8],
    owner: &Owner,
) -> Result<bool, Fault> {
    // A *side* says which half gets the row. If the row is a follower itself, use the side of the rows that it follows.
    // Only that half will keep the row, even if `owner.side` offers it to both.
    let own_side = owner.followed.as_ref().map_or(owner.side, |followed| followed.side);
    let other_side = match own_side {
        Side::Stays => Side::Moves,
        Side::Moves => Side::Stays,
        Side::Both => return Ok(false),
    };
    Ok(state.get(&keys::followed_row(other_side as u8, row))?.is_some())
}

/// Returns the failure for a separated row. The key `row` begins with the name of its collection, and a zero byte.
pub(crate) fn separated(row: &[u8]) -> SplitFailure {
    let collection = row.split(|byte| *byte == 0).next().unwrap_or_default();
    SplitFailure::SeparatedRow(collection.escape_ascii().to_string())
}
