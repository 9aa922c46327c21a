//! Keeps new rows where calls find them, once a service has several partitions.
//!
//! A row belongs in the partition of its [`Owner`](super::Owner). If a function finds rows by their id, with the option
//! `id_of`, that id must lead there too: by its own hash, or by a forward (`forwards.rs`). Only a split can write a
//! forward. So an id that leads elsewhere is refused: calls would miss the row, and the other partition may have the
//! same id, or draw it later.
//!
//! A [numbered](crate::Table::numbered) table refuses such a number too, unless the row is a copy. A message may bring
//! a number that its sender has drawn, and a migration moves rows that exist already.
//!
//! Any other collection accepts any id. Before a deployment names it with `id_of`, the host checks its rows
//! (host/upgrade/src/stray_ids.rs).

use quorate_layout::place::{Place, key_hash, partition_of_hash};

use super::forwards::{self, Id, IdOf};
use super::mistaken_ids;
use super::owner::{Origin, Owner, Trail};
use super::parts::Part;
use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::division::{Division, Owned, OwnedRows, Rule};
use crate::{ids, place};

/// Fails if calls with the id in this stored key go to another partition.
pub(crate) fn check_id<M: Module>(
    cx: &ReadContext<'_>,
    rows: &dyn Owned,
    key: &[u8],
) -> Result<()> {
    if !is_called_by_id::<M>(rows) {
        return Ok(());
    }
    let Some(place) = place::stored(cx)?.filter(|place| place.count > 1) else { return Ok(()) };
    let Some(id) = Id::of_row(rows, key) else { return Ok(()) };
    let hash = id.forward(cx)?.unwrap_or(id.hash);
    if place.owns(hash) {
        return Ok(());
    }
    let name = rows.declaration().name();
    let other = partition_text(hash, &place);
    Err(wrong_partition(format!(
        "calls with this id of {name} go to {other}, and would miss the new row: let the module draw its id, or, if the row has the id of a row that it follows, name the collection of that row with `id_of` instead"
    )))
}

/// Fails if `rows` is a numbered table, and the sequence of another partition can give out the number in this stored key.
pub(crate) fn check_number<M: Module>(
    cx: &ReadContext<'_>,
    rows: &dyn Owned,
    key: &[u8],
) -> Result<()> {
    if !rows.is_numbered() || rows.declaration().rule == Rule::Shared || cx.may_copy_rows() {
        return Ok(());
    }
    let Some(place) = place::stored(cx)?.filter(|place| place.count > 1) else { return Ok(()) };
    let Some(text) = rows.partition_key(key) else { return Ok(()) };
    let Ok(number @ 1..) = text.parse::<u64>() else { return Ok(()) };
    let hash = key_hash(&text);
    if place.owns(hash) || forwards::exists::<M>(cx, number)? {
        return Ok(());
    }
    let name = rows.declaration().name();
    let other = partition_text(hash, &place);
    Err(wrong_partition(format!(
        "{other} can give the id {number} to another row of {name}: add the row with `insert_next`, and keep its earlier number in a field"
    )))
}

/// Returns the names of the collections in which [`check_id`] can refuse a row.
pub(crate) fn called_by_id<M: Module>() -> Vec<&'static str> {
    if const { !ids::follow_keys::<M>() } {
        return Vec::new();
    }
    let names = M::COLLECTIONS.iter().filter_map(|collection| match collection.division() {
        Division::Rows(rows) if is_called_by_id::<M>(rows) && rows.id_type().is_some() => {
            Some(rows.declaration().name())
        }
        _ => None,
    });
    names.collect()
}

/// Returns true if a command, query or message names `rows` in its option `id_of`.
pub(super) fn is_called_by_id<M: Module>(rows: &dyn Owned) -> bool {
    let wanted = IdOf::Collection(rows.declaration().name());
    let Some(definition) = M::__DEFINITION else { return false };
    let Some(messaging) = M::__MESSAGING else { return false };
    let of_functions = definition.commands.iter().chain(definition.queries).map(|call| call.id_of);
    let of_messages = messaging.handlers.iter().map(|handler| handler.id_of);
    of_functions.chain(of_messages).any(|id_of| id_of == wanted)
}

/// Fails unless the row that an operator has created under `key` belongs to this partition. The operator's
/// `partition_key` counts only if the collection declares no owner.
pub(crate) fn check_new_row<M: Module>(
    cx: &ReadContext<'_>,
    key: &[u8],
    partition_key: Option<&str>,
) -> Result<()> {
    let Some(place) = place::rely_on(cx)?.filter(|place| place.count > 1) else { return Ok(()) };
    if const { ids::follow_keys::<M>() }
        && let Ok(Part::Rows(rows)) = Part::<M>::of(key)
        && !is_called_by_id::<M>(rows)
    {
        check_number::<M>(cx, rows, key)?;
    }
    let Some(rows) = rows_with_owners::<M>(key) else {
        let Some(partition_key) = partition_key else {
            let text = "the collection declares no owner, so a new row needs its partition key";
            return Err(wrong_partition(text.to_owned()));
        };
        return place::check_key(Some(&place), partition_key);
    };
    let owner = owner_of(cx, rows, key)?;
    let trail = mistaken_ids::follow_checked::<M>(cx, owner, place.count)?;
    if trail.origin == Origin::MissingRow {
        return Err(wrong_partition("the row follows a row that this partition lacks".to_owned()));
    }
    check_owner(&trail, &place)?;
    check_id::<M>(cx, rows, key)
}

/// Fails if an operator has given the row under `key` an owner in another partition.
pub(crate) fn check_changed_row<M: Module>(cx: &ReadContext<'_>, key: &[u8]) -> Result<()> {
    let Some(place) = place::stored(cx)?.filter(|place| place.count > 1) else { return Ok(()) };
    let Some(rows) = rows_with_owners::<M>(key) else { return Ok(()) };
    let trail = owner_of(cx, rows, key)?.follow::<M>(cx)?;
    // A row may outlive the row that it follows, and then has no known owner.
    if trail.origin == Origin::MissingRow { Ok(()) } else { check_owner(&trail, &place) }
}

/// Returns the collection of a stored key, if each of its rows has an owner.
fn rows_with_owners<M: Module>(key: &[u8]) -> Option<&'static dyn OwnedRows<M>> {
    if const { !ids::follow_keys::<M>() } {
        return None;
    }
    let Ok(Part::Rows(rows)) = Part::<M>::of(key) else { return None };
    if matches!(rows.declaration().rule, Rule::ByKey | Rule::ByFunction) {
        Some(rows)
    } else {
        None
    }
}

fn owner_of(cx: &ReadContext<'_>, rows: &dyn Owned, key: &[u8]) -> Result<Owner> {
    let value = cx.store().get(key)?.expect("the correction has written the row");
    rows.owner(key, &value)
}

fn check_owner(trail: &Trail, place: &Place) -> Result<()> {
    let Some(hash) = trail.hash.filter(|hash| !place.owns(*hash)) else { return Ok(()) };
    Err(wrong_partition(format!("the row's owner belongs to {}", partition_text(hash, place))))
}

fn partition_text(hash: u32, place: &Place) -> String {
    format!("partition {} of {}", partition_of_hash(hash, place.count), place.count)
}

fn wrong_partition(text: String) -> Error {
    Error::reserved(Error::WRONG_PARTITION, text)
}
