//! Checks that a split keeps each row together with its *followers*: the entries, timers and jobs whose owner is that
//! row. A follower belongs in the same half as its row, but the two can get separated:
//!
//! 1. A step takes a timer of order 7, which does not exist yet. So the hash of the key 7 chooses the timer's half.
//! 2. A command stores order 7, for a customer who belongs to the other half.
//! 3. A step takes the order. The timer has not changed, so no step takes it again, and it stays in the wrong half.
//!
//! To detect this, the source stores a *note* in 1: "this half has got a follower of order 7". The step in 3 finds the
//! note, and fails. These notes are keys of the state, and have nothing to do with [`Owner::note`].

use super::SplitFailure;
use super::calls::{Owner, Side};
use super::parcels::Change;
use crate::keys;
use crate::state::{Fault, StateView};

/// Returns a note for each row that an entry or timer with this owner follows.
pub(crate) fn notes_for(owner: &Owner) -> Vec<Change> {
    let Some(followed) = &owner.followed else { return Vec::new() };
    let mut notes = Vec::new();
    for row in &followed.keys {
        let key = keys::followed_row(followed.side as u8, row);
        notes.push(Change { key, value: Some(Vec::new()) });
    }
    notes
}

/// Returns true if the half that does not get this row has got one of its followers.
pub(crate) fn is_separated(
    state: &dyn StateView,
    row: &[u8],
    owner: &Owner,
) -> Result<bool, Fault> {
    // The row may be a follower itself. Then `owner.side` can be `Both`, although only one half will keep the row: the
    // half of the rows that it follows.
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
