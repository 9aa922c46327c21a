//! Keeps rows and timers where calls find them, once a service has several partitions.
//!
//! A row belongs in the partition of its [`Owner`], and any other partition refuses to write it. If a function finds rows by their id, with the option
//! `id_of`, that id must lead there too: by its own hash, or by a forward (`forwards.rs`). Only a split can write a
//! forward. So an id that leads elsewhere is refused: calls would miss the row, and the other partition may have the
//! same id, or draw it later.
//!
//! A [numbered](crate::Table::numbered) table refuses such a number too, and so does a collection whose numbers the
//! module chooses (`chosen_numbers.rs`), unless the row is a copy. A message may bring a number that its sender has drawn, and a migration moves rows that exist already.
//!
//! Any other collection accepts any id. Before a deployment names it with `id_of`, the host checks its rows
//! (host/upgrade/src/stray_ids.rs).

use quorate_layout::place::{Place, key_hash, partition_of_hash};

use super::forwards::{self, Id, IdOf};
use super::owner::{Origin, Owner, Trail};
use super::parts::Part;
use super::{chosen_numbers, mistaken_ids};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::division::{Division, Owned, OwnedRows, Rule};
use crate::{ids, place};

/// Fails unless this partition may write the row, or set the timer, with this stored key. `call_owner` calls the
/// function of `owned_by` for the new value, if there is one.
#[inline]
pub(crate) fn check_write<M: Module>(
    cx: &mut Context<'_, M>,
    entries: &dyn Owned,
    key: &[u8],
    call_owner: &dyn Fn() -> Option<Owner>,
) -> Result<()> {
    if const { !ids::follow_keys::<M>() } || cx.is_alone {
        return Ok(());
    }
    if !has_owners(entries) && !entries.is_numbered() {
        return Ok(());
    }
    match place::stored(cx)?.filter(|place| place.count > 1) {
        Some(place) => check_write_at::<M>(cx, &place, entries, key, call_owner()),
        None => {
            cx.is_alone = true;
            Ok(())
        }
    }
}

fn check_write_at<M: Module>(
    cx: &ReadContext<'_>,
    place: &Place,
    entries: &dyn Owned,
    key: &[u8],
    owner: Option<Owner>,
) -> Result<()> {
    let is_new = || Ok::<_, Error>(entries.is_timers() || cx.store().get(key)?.is_none());
    let owner = match entries.declaration().rule {
        Rule::ByKey => entries.partition_key(key).map(Owner::of_text),
        _ => owner,
    };
    // Only a split reports an owner that is not valid.
    let trail = owner.and_then(|owner| owner.follow::<M>(cx).ok());
    if let Some(trail) = &trail
        && let Some(hash) = hash_of_trail(cx, trail)?.filter(|hash| !place.owns(*hash))
    {
        // A row may outlive the row that it follows, and a migration converts each row that it finds.
        let may_stay = trail.origin == Origin::MissingRow || cx.is_migrating();
        if !may_stay || is_new()? {
            return Err(foreign_owner(entries, hash, place));
        }
    }
    let checked = if entries.is_timers() {
        Ok(())
    } else if entries.id_type().is_some() && is_called_by_id::<M>(entries) {
        check_id(cx, place, entries, key)
    } else if entries.is_numbered() || chosen_numbers::are_possible::<M>(entries) {
        check_number::<M>(cx, place, entries, key, trail.as_ref())
    } else {
        Ok(())
    };
    if checked.is_err() && is_new()? { checked } else { Ok(()) }
}

/// Fails if the key belongs to another partition, where the row or timer would stay. A stray row can be removed.
#[inline]
pub(crate) fn check_removal<M: Module>(
    cx: &mut Context<'_, M>,
    entries: &dyn Owned,
    key: &[u8],
) -> Result<()> {
    if const { !ids::follow_keys::<M>() } || entries.declaration().rule != Rule::ByKey {
        return Ok(());
    }
    match check_write(cx, entries, key, &|| None) {
        Err(_) if !entries.is_timers() && cx.store().get(key)?.is_some() => Ok(()),
        checked => checked,
    }
}

/// The id of a missing row leads where its forward does.
fn hash_of_trail(cx: &ReadContext<'_>, trail: &Trail) -> Result<Option<u32>> {
    if trail.origin == Origin::MissingRow {
        for id in &trail.ids {
            if let Some(hash) = id.forward(cx)? {
                return Ok(Some(hash));
            }
        }
    }
    Ok(trail.hash)
}

fn foreign_owner(entries: &dyn Owned, hash: u32, place: &Place) -> Error {
    let entry = if entries.is_timers() { "timer" } else { "row" };
    let other = partition_text(hash, place);
    let name = entries.declaration().name();
    wrong_partition(format!(
        "the {entry}'s owner belongs to {other}, so this partition cannot change it in {name}: ask `cx.owns`, and send a message to the other partition"
    ))
}

/// Fails if calls with the id in this stored key go to another partition.
fn check_id(cx: &ReadContext<'_>, place: &Place, rows: &dyn Owned, key: &[u8]) -> Result<()> {
    let Some(id) = Id::of_row(rows, key) else { return Ok(()) };
    let hash = id.forward(cx)?.unwrap_or(id.hash);
    if place.owns(hash) {
        return Ok(());
    }
    let name = rows.declaration().name();
    let other = partition_text(hash, place);
    Err(wrong_partition(format!(
        "calls with this id of {name} go to {other}, and would miss the new row: let the module draw its id, or, if the row has the id of a row that it follows, name the collection of that row with `id_of` instead"
    )))
}

/// Fails if another partition can give the number in this stored key to a row of its own.
fn check_number<M: Module>(
    cx: &ReadContext<'_>,
    place: &Place,
    rows: &dyn Owned,
    key: &[u8],
    trail: Option<&Trail>,
) -> Result<()> {
    if rows.declaration().rule == Rule::Shared || cx.may_copy_rows() {
        return Ok(());
    }
    let Some(text) = rows.partition_key(key) else { return Ok(()) };
    let Ok(number @ 1..) = text.parse::<u64>() else { return Ok(()) };
    let hash = key_hash(&text);
    if place.owns(hash) || forwards::exists::<M>(cx, number)? {
        return Ok(());
    }
    let remedy = if rows.is_numbered() {
        "add the row with `insert_next`, and keep its earlier number in a field".to_owned()
    } else if trail.is_some_and(|trail| chosen_numbers::is_borrowed(hash, trail)) {
        return Ok(());
    } else {
        let part = chosen_numbers::part(rows);
        format!(
            "let a sequence draw the number, or, if no two partitions choose the same one, name \"{part}\" in `per_partition`"
        )
    };
    let name = rows.declaration().name();
    let other = partition_text(hash, place);
    Err(wrong_partition(format!(
        "{other} can give the id {number} to another row of {name}: {remedy}"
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
        && rows.is_numbered()
        && !is_called_by_id::<M>(rows)
    {
        check_number::<M>(cx, &place, rows, key, None)?;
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
    if is_called_by_id::<M>(rows) { check_id(cx, &place, rows, key) } else { Ok(()) }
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
    if has_owners(rows) { Some(rows) } else { None }
}

fn has_owners(entries: &dyn Owned) -> bool {
    matches!(entries.declaration().rule, Rule::ByKey | Rule::ByFunction)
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
