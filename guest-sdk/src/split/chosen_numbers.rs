//! Finds the collections in which two partitions could choose the same number for a row.
//!
//! A module that numbers its invoices by the last key is right on one cluster. After a split, each partition would
//! continue from its own last invoice. The declaration does not show where the numbers come from, but the rows do: a
//! number from a sequence leads to the partition of its owner, and a *chosen* one leads anywhere.
//!
//! So a split, and a deployment to several partitions, refuse a collection whose last rows have a chosen number. If
//! there is no such row yet, `placement.rs` refuses the first number that leads to another partition. The author lifts
//! both checks with `per_partition("numbers NAME")`, for numbers that are unique for another reason.

use quorate_layout::place::key_hash;

use super::forwards::Id;
use super::owner::Trail;
use super::placement::is_called_by_id;
use crate::context::ReadContext;
use crate::error::Result;
use crate::host::Order;
use crate::module::Module;
use crate::store::division::{Division, Owned, Rule};

/// The number of rows, from the largest key down, that show how a collection gets its numbers.
const SAMPLED_ROWS: u32 = 32;
const SAMPLED_BYTES: usize = 64 << 10;

/// Returns the name under which `per_partition` confirms the numbers of a collection.
pub(super) fn part(rows: &dyn Owned) -> String {
    format!("numbers {}", rows.declaration().name())
}

/// Returns true if the module may choose the numbers of these rows, and nothing says that they are unique.
pub(super) fn are_possible<M: Module>(rows: &dyn Owned) -> bool {
    let Some(messaging) = M::__MESSAGING else { return false };
    rows.declaration().rule == Rule::ByFunction
        && !rows.is_numbered()
        && rows.has_numbered_rows()
        && !is_called_by_id::<M>(rows)
        && !messaging.confirmed.contains(&part(rows).as_str())
}

/// Returns true if the number with this hash is the id of a followed row, as for the payment of an order.
pub(super) fn is_borrowed(hash: u32, trail: &Trail) -> bool {
    trail.ids.iter().any(|id| id.hash == hash)
}

/// Returns the parts whose last rows have a number that `count` partitions would separate from its owner.
pub(crate) fn parts<M: Module>(cx: &ReadContext<'_>, count: u32) -> Result<Vec<String>> {
    let mut parts = Vec::new();
    for collection in M::COLLECTIONS {
        let Division::Rows(rows) = collection.division() else { continue };
        if !are_possible::<M>(rows) {
            continue;
        }
        let name = rows.declaration().name();
        let start = format!("{name}\0");
        let end = format!("{name}\x01");
        let last_rows = cx.store().scan(
            start.as_bytes(),
            end.as_bytes(),
            Order::Descending,
            SAMPLED_ROWS,
            SAMPLED_BYTES,
        )?;
        if last_rows.iter().any(|(key, value)| is_chosen::<M>(cx, rows, key, value, count)) {
            parts.push(part(rows));
        }
    }
    Ok(parts)
}

fn is_chosen<M: Module>(
    cx: &ReadContext<'_>,
    rows: &dyn Owned,
    key: &[u8],
    value: &[u8],
    count: u32,
) -> bool {
    // Other checks report an unreadable row or a wrong owner.
    let Ok(trail) = rows.owner(key, value).and_then(|owner| owner.follow::<M>(cx)) else {
        return false;
    };
    let Some(hash) = rows.partition_key(key).as_deref().map(key_hash) else { return false };
    // An earlier split has accepted a number that has a forward.
    let has_forward = Id::of_row(rows, key).is_some_and(|id| matches!(id.forward(cx), Ok(Some(_))));
    !has_forward
        && !is_borrowed(hash, &trail)
        && trail.hash.is_some_and(|owner| owner % count != hash % count)
}
