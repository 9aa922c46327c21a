//! Decides which half of a split gets each stored entry and each timer. This runs on the whole data of the source.
//!
//! An entry goes with its *owner*, which is a partition key. The entry may name that key itself, or *follow* a row: a
//! line follows its order, and the order names its customer. If the order's id hashes to the other half than the
//! customer does, the id needs a *forward* to the customer's hash (`forwards.rs`). The source passes the owner's hash
//! and such ids to the halves in a *note* (`note.rs`).

use std::mem;

use super::check::push_list;
use super::forwards::Id;
use super::note::Note;
use super::owner::{Origin, Owner, Trail};
use super::parts::{self, Part, has_any_name, has_name};
use super::{AS_IN_ABI, no_owner};
use crate::context::ReadContext;
use crate::error::Result;
use crate::module::Module;
use crate::store::division::{Division, Owned, OwnedJobs, Rule};
use crate::store::schedules;
use crate::wire::{self, Reader};

/// The kind of a key in the host's list that belongs to a timer. Any other kind means a stored entry.
const TIMER: u8 = 2;
// The flags of an encoded `Answer`: `tells_other_half` is true, and `followed` is present.
const TELLS_OTHER_HALF: u8 = 1;
const FOLLOWS_ROWS: u8 = 2;

/// The half that gets an entry or timer: the one that stays in the source's cluster, the one that moves, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Stays = 1,
    Moves = 2,
    Both = 3,
}

/// The answer for one entry or timer.
struct Answer {
    side: Side,
    /// True if the half that does not get the entry still needs its note, to store the forwards.
    tells_other_half: bool,
    note: Vec<u8>,
    followed: Option<FollowedRows>,
}

/// The rows that an entry or timer follows. The host fails the split if one of them later belongs to the other half.
struct FollowedRows {
    /// The half to which they have led.
    side: Side,
    keys: Vec<Vec<u8>>,
}

impl Answer {
    /// Returns the answer for data that has found its side through these rows, if any.
    fn following(side: Side, keys: Vec<Vec<u8>>) -> Self {
        let followed = if keys.is_empty() { None } else { Some(FollowedRows { side, keys }) };
        Self { followed, ..side.into() }
    }

    fn encode(&self, response: &mut Vec<u8>) {
        let mut flags = if self.tells_other_half { TELLS_OTHER_HALF } else { 0 };
        if self.followed.is_some() {
            flags |= FOLLOWS_ROWS;
        }
        response.extend([self.side as u8, flags]);
        wire::push_bytes(response, &self.note);
        if let Some(followed) = &self.followed {
            response.push(followed.side as u8);
            push_list(response, &followed.keys);
        }
    }
}

impl From<Side> for Answer {
    fn from(side: Side) -> Self {
        Self { side, tells_other_half: false, note: Vec::new(), followed: None }
    }
}

/// The partition that is being split, with its number and count before the split.
struct Source<'a> {
    cx: &'a ReadContext<'a>,
    partition: u32,
    count: u32,
}

/// Returns an answer for each key in the host's list.
pub(super) fn find<M: Module>(cx: &ReadContext<'_>, payload: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader::new(payload);
    let partition = reader.u32().expect(AS_IN_ABI);
    let count = reader.u32().expect(AS_IN_ABI);
    let source = Source { cx, partition, count };
    let mut response = Vec::new();
    for _ in 0..reader.u32().expect(AS_IN_ABI) {
        let kind = reader.u8().expect(AS_IN_ABI);
        let key = reader.bytes().expect(AS_IN_ABI);
        let answer = match kind {
            TIMER => source.answer_for_timer::<M>(key),
            _ => source.answer_for_entry::<M>(key),
        };
        let answer = answer.map_err(|error| parts::about::<M>(key, &error))?;
        answer.encode(&mut response);
    }
    Ok(response)
}

impl Source<'_> {
    fn answer_for_entry<M: Module>(&self, key: &[u8]) -> Result<Answer> {
        match Part::<M>::of(key)? {
            // Both halves get a summed item, because each computes its value again from its own rows.
            Part::Copied | Part::Sum => Ok(Side::Both.into()),
            Part::Staying => Ok(Side::Stays.into()),
            Part::Rows(rows) => self.answer_for_row::<M>(rows, key),
            // This entry is no job, but the collection's counters, such as the number of submitted jobs.
            Part::Jobs(jobs) if jobs.is_key_of_totals(key) => Ok(Side::Both.into()),
            Part::Jobs(jobs) => self.answer_for_job(jobs, key),
        }
    }

    fn answer_for_row<M: Module>(&self, rows: &dyn Owned, key: &[u8]) -> Result<Answer> {
        if let Some(side) = fixed_side(rows.declaration().rule) {
            return Ok(side.into());
        }
        // The trail is the result of following the rows: the owner's hash, and the ids and keys of the rows on the way.
        let mut trail = rows.owner(key, &self.value_of(key)?)?.follow::<M>(self.cx)?;
        // The row's own key is an id too, if calls can use the keys of its collection as partition keys.
        if let Some(own_id) = Id::of_row(rows, key) {
            trail.ids.insert(0, own_id);
        }
        let row_keys = mem::take(&mut trail.row_keys);
        let note = self.note_for(trail)?;
        let side_of_owner = self.side_of_owner(note.hash)?;
        // Suppose that this row follows an order which was deleted during the split. The halves may already have a
        // forward for the order's id, but the source cannot see it. So both get the row, and decide which one keeps it.
        let is_left_to_halves = note.origin == Origin::MissingRow && !note.ids.is_empty();
        let side = if is_left_to_halves { Side::Both } else { side_of_owner };
        // An id needs a forward if it hashes to another half than the row goes to. Both halves must store the forward,
        // so the other half gets the note, unless it gets the row anyway.
        let needs_forward = note.ids.iter().any(|id| self.side_of(id.hash) != Some(side));
        let tells_other_half = needs_forward && side != Side::Both;
        // The followed rows have led to the owner's side, even if both halves get this row.
        Ok(Answer {
            side,
            tells_other_half,
            note: note.encode(),
            ..Answer::following(side_of_owner, row_keys)
        })
    }

    fn answer_for_job<M: Module>(&self, jobs: &dyn OwnedJobs<M>, key: &[u8]) -> Result<Answer> {
        let answer = match fixed_side(jobs.declaration().rule) {
            Some(side) => Answer::from(side),
            None => self.answer_for_owner::<M>(jobs.owner(&self.value_of(key)?)?)?,
        };
        // The note of a job has no hash or ids, but the records that travel with the job, such as its idempotency key.
        Ok(Answer { note: jobs.note(self.cx, key)?, ..answer })
    }

    fn answer_for_timer<M: Module>(&self, key: &[u8]) -> Result<Answer> {
        // A schedule runs in each partition.
        if key.starts_with(schedules::PREFIX.as_bytes()) {
            return Ok(Side::Both.into());
        }
        // A timer whose key begins with a zero byte belongs to the library, and continues its work for a session.
        // The moving half begins without sessions.
        if key.starts_with(&[0]) {
            return Ok(Side::Stays.into());
        }
        for collection in M::COLLECTIONS {
            match collection.division() {
                // A half ignores the timer of a job that it lacks.
                Division::Jobs(_) if has_name(key, collection.name()) => {
                    return Ok(Side::Both.into());
                }
                // `stored` also lists the earlier names of these timers, with which a key may still begin.
                Division::Timers(timers)
                    if collection.stored().iter().any(|stored| has_name(key, stored.name())) =>
                {
                    return match fixed_side(timers.declaration().rule) {
                        Some(side) => Ok(side.into()),
                        // A timer has no value, so its owner depends only on its key.
                        None => self.answer_for_owner::<M>(timers.owner(key, &[])?),
                    };
                }
                _ => {}
            }
        }
        // The timers that the module has given up in `dropped` stay. Any other timer is unknown, and fails the split.
        if has_any_name(key, M::DROPPED) { Ok(Side::Stays.into()) } else { Err(parts::unknown()) }
    }

    /// Returns the answer for a job or timer with this owner.
    fn answer_for_owner<M: Module>(&self, owner: Owner) -> Result<Answer> {
        let mut trail = owner.follow::<M>(self.cx)?;
        let row_keys = mem::take(&mut trail.row_keys);
        let side = self.side_of_owner(self.note_for(trail)?.hash)?;
        Ok(Answer::following(side, row_keys))
    }

    /// Decides on the hash of an owner, and selects the ids that may need a forward in this split.
    ///
    /// Usually the trail ends at a partition key, which gives the hash. If it ends at a missing row, the hash is that
    /// in a forward of an earlier split, or else that of the row's key.
    fn note_for(&self, trail: Trail) -> Result<Note> {
        let mut earlier_forward = None;
        let mut ids = Vec::new();
        for id in trail.ids {
            match id.forward(self.cx)? {
                Some(hash) => earlier_forward = earlier_forward.or(Some(hash)),
                None if self.side_of(id.hash).is_some() => ids.push(id),
                // The id hashes to another partition, so calls with it have never come here.
                None => {}
            }
        }

        let origin = trail.origin;
        if let Some(hash) = trail.hash
            && origin != Origin::MissingRow
        {
            // A forward of an earlier split must still lead to the owner's half. This split cannot correct it, because
            // the partition to which the id hashes also stores that forward.
            let side = self.side_of_owner(hash)?;
            if earlier_forward.is_some_and(|forward| self.side_of(forward) != Some(side)) {
                return Err(no_owner(
                    "its owner has changed since an earlier split, and its id leads to the former one: store it under a new id",
                ));
            }
            return Ok(Note { hash, origin, ids });
        }
        // The trail ends at a missing row. If its hash is unknown, or belongs to another partition, the entry stays.
        let own_hash = earlier_forward.or(trail.hash).filter(|hash| self.side_of(*hash).is_some());
        // A hash selects the partition `hash % count + 1`. So this one selects the source's number also with the
        // doubled count, where that number is the staying half.
        let staying_hash = self.partition - 1;
        Ok(Note { hash: own_hash.unwrap_or(staying_hash), origin, ids })
    }

    /// Returns the half that owns a hash once the count has doubled. `None` for a hash of another partition.
    fn side_of(&self, hash: u32) -> Option<Side> {
        match hash % (2 * self.count) + 1 {
            partition if partition == self.partition => Some(Side::Stays),
            partition if partition == self.partition + self.count => Some(Side::Moves),
            _ => None,
        }
    }

    fn side_of_owner(&self, hash: u32) -> Result<Side> {
        self.side_of(hash).ok_or_else(|| {
            let Self { partition, count, .. } = *self;
            let other = hash % count + 1;
            no_owner(format!(
                "it is in partition {partition} of {count}, but its owner belongs to partition {other}: declare the key for which it was written"
            ))
        })
    }

    /// The host asks only about entries that exist.
    fn value_of(&self, key: &[u8]) -> Result<Vec<u8>> {
        Ok(self.cx.store().get(key)?.expect(AS_IN_ABI))
    }
}

/// Returns the side of all entries under a rule that names no owner.
fn fixed_side(rule: Rule) -> Option<Side> {
    match rule {
        Rule::Shared => Some(Side::Both),
        Rule::Stays => Some(Side::Stays),
        _ => None,
    }
}
