//! Writes entries to one half of a split. The store is that half, and already has its new *place*: its partition
//! number, and the doubled number of partitions.
//!
//! Entries come in any order, and come again whenever they change. So each write replaces what the half has.
//!
//! A row belongs in the half of its *owner*, which is a partition key. The row names that key itself, or *follows*
//! another row that leads to it. The source sends the owner's hash in a *note* (`note.rs`). If the row's id hashes to
//! the other half than its owner, the id needs a *forward* to the owner's hash, so that calls with it find the row.
//!
//! `Part` (`parts.rs`) says how a split treats an entry: both halves get a `Copied` one, and only the half that stays
//! in the source gets a `Staying` one.

use super::note::Note;
use super::owner::Origin;
use super::parts::{self, Part};
use super::{AS_IN_ABI, no_owner, sums};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::module::Module;
use crate::place::{self, Place};
use crate::store::division::OwnedRows;
use crate::wire::Reader;

/// The kind of a change that brings a value. The other kinds say that the entry is deleted, or is in the other half.
const PUT: u8 = 1;

struct Change<'a> {
    key: &'a [u8],
    /// `None` if this half must not have the entry.
    value: Option<&'a [u8]>,
    /// What the source has found out about the entry: an encoded [`Note`] for a row, or the records of a job.
    note: &'a [u8],
}

impl<'a> Change<'a> {
    fn read(reader: &mut Reader<'a>) -> Option<Self> {
        let kind = reader.u8()?;
        let key = reader.bytes()?;
        let value = reader.bytes()?;
        let note = reader.bytes()?;
        let value = if kind == PUT { Some(value) } else { None };
        Some(Self { key, value, note })
    }
}

/// Applies the changes in the host's list.
pub(super) fn adopt<M: Module>(cx: &mut Context<'_, M>, payload: &[u8]) -> Result<()> {
    let half = place::stored(cx)?.expect(AS_IN_ABI);
    let mut reader = Reader::new(payload);
    for _ in 0..reader.u32().expect(AS_IN_ABI) {
        let change = Change::read(&mut reader).expect(AS_IN_ABI);
        apply(cx, &half, &change).map_err(|error| parts::about::<M>(change.key, &error))?;
    }
    Ok(())
}

fn apply<M: Module>(cx: &mut Context<'_, M>, half: &Place, change: &Change<'_>) -> Result<()> {
    let Change { key, value, note } = *change;
    match (Part::<M>::of(key)?, value) {
        (Part::Copied | Part::Staying, Some(value)) => cx.store_mut().put(key, value),
        (Part::Copied | Part::Staying, None) => cx.store_mut().delete(key),
        // Each half sums this item up from the rows that it adopts. So ignore the source's value, and only make sure
        // that the item exists.
        (Part::Sum, Some(_)) => sums::add(cx, key, 0),
        (Part::Sum, None) => Ok(()),
        (Part::Rows(rows), _) => adopt_row(cx, half, rows, change),
        // Besides its jobs, a collection of jobs has one entry with counters, the totals.
        (Part::Jobs(jobs), Some(totals)) if jobs.is_key_of_totals(key) => {
            // The split has doubled the count, and the new partitions have the upper half of the numbers.
            let is_staying = half.partition <= half.count / 2;
            jobs.adopt_totals(cx, totals, is_staying)
        }
        (Part::Jobs(jobs), None) if jobs.is_key_of_totals(key) => Ok(()),
        (Part::Jobs(jobs), _) => jobs.adopt_job(cx, key, value, note),
    }
}

/// Writes a row if its owner belongs to this half, and otherwise removes it. Also updates the forwards and the sums.
fn adopt_row<M: Module>(
    cx: &mut Context<'_, M>,
    half: &Place,
    rows: &dyn OwnedRows<M>,
    change: &Change<'_>,
) -> Result<()> {
    let old = cx.store().get(change.key)?;
    let mut new = change.value;
    // A row that is deleted, shared by both halves, or declared to stay has no note.
    if let Some(note) = Note::decode(change.note) {
        let hash = hash_of_owner(cx, &note)?;
        if !half.owns(hash) {
            new = None;
        }
        let leaves_this_half = old.is_some() && new.is_none();
        // A row that names its partition key itself can change halves only by naming a different key.
        if note.origin == Origin::Key && leaves_this_half {
            return Err(changed_owner());
        }
        store_forwards(cx, half, &note, hash)?;
    }
    if old.as_deref() == new {
        return Ok(());
    }
    sums::replace_row(cx, rows, change.key, old.as_deref(), new)?;
    rows.adopt(cx, change.key, old.as_deref(), new)
}

/// Returns the hash that decides which half keeps a row. This is usually the hash in the note.
///
/// The exception is a row that follows a missing row, such as a line of a deleted order. If this half has a forward for
/// the order's id, calls with that id will go where the forward leads. So the line goes there too.
fn hash_of_owner(cx: &ReadContext<'_>, note: &Note) -> Result<u32> {
    if note.origin == Origin::MissingRow {
        for id in &note.ids {
            if let Some(hash) = id.forward(cx)? {
                return Ok(hash);
            }
        }
    }
    Ok(note.hash)
}

/// Stores a forward to the owner's `hash` for each id that this split separates from that owner. The other half does
/// the same.
///
/// Fails if an id needs no forward but already has one, because its owner was then in the other half before.
fn store_forwards<M: Module>(
    cx: &mut Context<'_, M>,
    half: &Place,
    note: &Note,
    hash: u32,
) -> Result<()> {
    for id in &note.ids {
        if half.owns(id.hash) != half.owns(hash) {
            id.set_forward(cx, hash)?;
        } else if id.forward(cx)?.is_some() {
            return Err(changed_owner());
        }
    }
    Ok(())
}

fn changed_owner() -> Error {
    no_owner(
        "it has changed its owner during the split, which no row can do on partitions: store it under a new key instead",
    )
}
