//! Checks that a split keeps each row together with its *followers*: the entries, timers and jobs whose owner is that
//! row.
//!
//! A follower goes to the half of its row. If the row does not exist, it goes to the half of the row's key. Later, a
//! command may store the row for an owner of the other half. The follower has not changed, so no step takes it again.
//!
//! The source therefore notes which half has got followers of each row. A step that takes the row reads these notes,
//! and fails if it would separate them.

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
    // The row may be a follower itself. It then ends up in one half, even if both get it.
    let own_side = owner.followed.as_ref().map_or(owner.side, |followed| followed.side);
    let other_side = match own_side {
        Side::Stays => Side::Moves,
        Side::Moves => Side::Stays,
        Side::Both => return Ok(false),
    };
    Ok(state.get(&keys::followed_row(other_side as u8, row))?.is_some())
}

/// Returns the failure for a separated row. Its key begins with the name of its collection, and a zero byte.
pub(crate) fn separated(row: &[u8]) -> SplitFailure {
    let collection = row.split(|byte| *byte == 0).next().unwrap_or_default();
    SplitFailure::SeparatedRow(collection.escape_ascii().to_string())
}
