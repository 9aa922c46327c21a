//! Builds the halves of a [split](crate::split): a source makes a step, and its target takes the parcel of that step.
//!
//! Suppose that a step takes the next four keys of the source:
//!
//! - Ann's order, an *entry* of the module's data (a key with its value, not a log entry). The module says that it
//!   stays, and then *adopts* it: the module writes the order into the source's hidden half.
//! - Bob's order, which the module says must move. It goes into the parcel, and the target's module adopts it.
//! - A timer. The module chooses its half too, and it goes into the parcel unless it stays.
//! - The stored response to an idempotency key. Such *records* belong to no half, so the parcel always gets a copy.
//!
//! The steps first make one pass over all keys. If Ann's order changes after a step took it, `core` *marks* its key.
//! After the pass, the steps take the marked keys again. That is safe, because adopting an entry twice is harmless.

use std::sync::Arc;

use super::module_calls::CallChanges;
use super::split_phases::require;
use super::{EarlyExit, EntryExecutor};
use crate::idempotency::KeyLedger;
use crate::keys::{self, TimerEvent};
use crate::levels;
use crate::module::{Export, Trap};
use crate::module_input::tag;
use crate::overlay::{Overlay, get_through};
use crate::records::{KeyedResponse, Record, Timer, half_hash};
use crate::result::{OperationResult, Response};
use crate::split::calls::{self, Adoption, AdoptionKind, Description, Owner, Side};
use crate::split::carried::{CarriedKey, StepKeys};
use crate::split::parcels::{Change, Parcel};
use crate::split::sums::Sum;
use crate::split::{
    Digest, PARCEL_BYTES_MAX, Phase, Role, Split, SplitFailure, SplitPlan, followers, views,
};
use crate::state::{Fault, StateView};

/// The source lists each timer that it has sent to the target under [`keys::sent_timer`]. This is the value for a timer
/// that only the target keeps.
pub(super) const TIMER_MOVED: &[u8] = &[1];
/// The value of [`keys::sent_timer`] for a timer that both clusters keep.
const TIMER_SHARED: &[u8] = &[2];

/// The result of a module call that has succeeded.
pub(super) struct SplitCall {
    pub(super) response: Vec<u8>,
    changes: CallChanges,
}

/// The changes of one step, for both halves.
#[derive(Default)]
struct Division {
    staying: Vec<Adoption>,
    parcel: Parcel,
    /// Writes to the source's list of the timers that the target has got ([`keys::sent_timer`]).
    sent_timers: Vec<Change>,
    /// Some keys must be in the same half as a certain row: the timer of order 7 [*follows*](followers) that order.
    /// Each of these writes notes where such a key went, as in "the target has got something that follows order 7".
    followed_rows: Vec<Change>,
}

/// The entries and timers of a step for which the module must name an owner. Both lists have the same order.
#[derive(Default)]
struct Undecided<'a> {
    keys: Vec<CarriedKey<'a>>,
    values: Vec<&'a [u8]>,
}

impl Division {
    /// Adds the records and the deletions of a step, which need no owner. Returns the other keys.
    fn add_ownerless<'a>(
        &mut self,
        step: &'a StepKeys,
        state: &dyn StateView,
    ) -> Result<Undecided<'a>, Fault> {
        let mut undecided = Undecided::default();
        for taken in &step.taken {
            let Some(key) = CarriedKey::of(&taken.state_key) else { continue };
            match (key, taken.value.as_deref()) {
                (CarriedKey::Record(key), value) => {
                    let value = value.map(<[u8]>::to_vec);
                    self.parcel.records.push(Change { key: key.to_vec(), value });
                }
                (CarriedKey::Timer(key), None) => self.withdraw_timer(key, state)?,
                (CarriedKey::Entry(key), None) => self.delete_entry(key),
                (key, Some(value)) => {
                    undecided.keys.push(key);
                    undecided.values.push(value);
                }
            }
        }
        Ok(undecided)
    }

    /// Gives an entry to the half that owns it, or to both.
    ///
    /// The half that does not get the entry is told that it is `Elsewhere`, but only in two cases:
    ///
    /// - The key is marked, so an earlier step may have put the entry into that half. That copy must be deleted.
    /// - The module has asked for it with `tells_other_half`, so that this half can record where the entry has gone.
    fn add_entry(&mut self, key: &[u8], value: &[u8], owner: &Owner, is_marked: bool) {
        let adoption_for = |half: Side| {
            let key = key.to_vec();
            let note = owner.note.clone();
            if owner.side == half || owner.side == Side::Both {
                Some(Adoption { kind: AdoptionKind::Put, key, value: value.to_vec(), note })
            } else if is_marked || owner.tells_other_half {
                Some(Adoption { kind: AdoptionKind::Elsewhere, key, value: Vec::new(), note })
            } else {
                None
            }
        };
        self.staying.extend(adoption_for(Side::Stays));
        self.parcel.adoptions.extend(adoption_for(Side::Moves));
    }

    fn delete_entry(&mut self, key: &[u8]) {
        let kind = AdoptionKind::Delete;
        let deletion = Adoption { kind, key: key.to_vec(), value: Vec::new(), note: Vec::new() };
        self.staying.push(deletion.clone());
        self.parcel.adoptions.push(deletion);
    }

    fn send_timer(&mut self, key: &[u8], timer: &[u8], side: Side) {
        let sent_as = if side == Side::Moves { TIMER_MOVED } else { TIMER_SHARED };
        self.parcel.timers.push(Change { key: key.to_vec(), value: Some(timer.to_vec()) });
        self.sent_timers.push(Change { key: keys::sent_timer(key), value: Some(sent_as.to_vec()) });
    }

    /// Cancels a timer at the target, but only if a parcel has set it.
    fn withdraw_timer(&mut self, key: &[u8], state: &dyn StateView) -> Result<(), Fault> {
        let sent_key = keys::sent_timer(key);
        if state.get(&sent_key)?.is_some() {
            self.parcel.timers.push(Change { key: key.to_vec(), value: None });
            self.sent_timers.push(Change { key: sent_key, value: None });
        }
        Ok(())
    }
}

/// A timer of a parcel.
struct ArrivedTimer {
    key: Vec<u8>,
    /// `None` cancels the timer.
    timer: Option<Timer>,
}

impl ArrivedTimer {
    fn decode(Change { key, value }: Change) -> Result<Self, SplitFailure> {
        Ok(Self { key, timer: value.as_deref().map(decode_part).transpose()? })
    }
}

/// Decodes a parcel, or a value in it.
fn decode_part<R: Record>(bytes: &[u8]) -> Result<R, SplitFailure> {
    R::from_bytes(bytes).map_err(|_| SplitFailure::Damaged)
}

/// Adapts a record about idempotency keys to the target, in whose log the source's log indexes mean nothing. A stored
/// response gets `index`, the index of the target's log entry that contains the parcel.
fn adapt_record(
    Change { key, value }: Change,
    index: u64,
    level: u32,
) -> Result<Change, SplitFailure> {
    if !keys::is_idempotency_record(&key) {
        return Err(SplitFailure::Damaged);
    }
    let value = match value {
        Some(bytes) if keys::is_keyed_response(&key) => {
            let mut stored: KeyedResponse = decode_part(&bytes)?;
            // Members of a lower level cannot decode the payload.
            if stored.payload.is_some() && level < levels::REPEATS_BY_MEANING {
                return Err(SplitFailure::Damaged);
            }
            stored.cached.index = index;
            Some(stored.to_bytes())
        }
        Some(bytes) if keys::is_key_ledger(&key) => {
            let ledger: KeyLedger = decode_part(&bytes)?;
            // A ledger adds up the sizes of the stored responses whose log index is at least `counted_from`. With 0,
            // the target counts all responses.
            Some(KeyLedger { counted_from: 0, ..ledger }.to_bytes())
        }
        unchanged => unchanged,
    };
    Ok(Change { key, value })
}

impl EntryExecutor<'_> {
    /// Takes about `count` keys: adopts the staying ones, and stores a parcel with the others.
    ///
    /// The new parcel overwrites the previous one, so the target must have that one already. To confirm this, the
    /// caller passes `delivered`, the hash of the target's last parcel. `split.digest` is the hash of the source's.
    pub(super) fn step(
        &mut self,
        split: Split,
        delivered: Digest,
        count: u32,
    ) -> Result<(), EarlyExit> {
        let may_change = matches!(split.phase, Phase::Copying | Phase::Frozen | Phase::Sealed);
        require(split.role == Role::Source && may_change && delivered == split.digest)?;
        // `self.base` is the state before this log entry.
        let step = StepKeys::choose(self.base, &split, count)?;
        let division = self.divide(&split.plan, &step)?;
        let adopted = self.adopt_staying(&split.plan, &division.staying)?;
        // The sums (see `read_sums`) can be checked only when both halves are up to date.
        let sums =
            if step.leaves_nothing(self.base)? { self.read_sums(&adopted)? } else { Vec::new() };
        let parcel = Parcel {
            partition: split.plan.partition,
            number: split.parcels + 1,
            previous: split.digest,
            time_us: self.meta.time_us,
            sums,
            ..division.parcel
        };
        let parcel_bytes = parcel.to_bytes();
        if parcel_bytes.len() > PARCEL_BYTES_MAX {
            return Err(SplitFailure::TooLarge.into());
        }
        // All checks have passed, so the writes begin. `self.records` collects all writes that `core` makes itself.
        self.write_to_staying_half(adopted);
        self.write_records(division.sent_timers);
        self.write_records(division.followed_rows);
        // After the first pass, a step takes only marked keys. These are now up to date, so remove their marks.
        if step.are_marked {
            for taken in &step.taken {
                self.records.delete(keys::changed_key(&taken.state_key));
            }
        }
        self.store_split(Split {
            parcels: parcel.number,
            digest: half_hash(&parcel_bytes),
            copied_keys: split.copied_keys + step.taken.len() as u64,
            // `is_full` means that further keys did not fit into this step. Without such keys, the first pass over all
            // keys is complete.
            is_pass_complete: split.is_pass_complete || !step.is_full,
            cursor: step.next_cursor(),
            ..split
        });
        self.records.put_bytes(keys::PARCEL.to_vec(), parcel_bytes);
        Ok(())
    }

    /// Decides what each key of a step means for the two halves.
    fn divide(&mut self, plan: &SplitPlan, step: &StepKeys) -> Result<Division, EarlyExit> {
        let mut division = Division::default();
        let undecided = division.add_ownerless(step, self.base)?;
        let owners = self.find_owners(plan, &undecided.keys)?;
        for ((key, value), owner) in undecided.keys.into_iter().zip(undecided.values).zip(owners) {
            if let CarriedKey::Entry(row) = key {
                self.check_not_separated(row, &owner)?;
            }
            // If this key follows rows, note its half for that check in later steps.
            division.followed_rows.extend(followers::notes_for(&owner));
            match (key, owner.side) {
                // An earlier step may have sent this timer to the target, if its owner was different then.
                (CarriedKey::Timer(key), Side::Stays) => division.withdraw_timer(key, self.base)?,
                (CarriedKey::Timer(key), side) => division.send_timer(key, value, side),
                (entry, _) => division.add_entry(entry.bytes(), value, &owner, step.are_marked),
            }
        }
        Ok(division)
    }

    /// Fails if a row goes to a different half than a key that follows it.
    ///
    /// Say that an earlier step took the timer of order 7 before that order existed, and so had to guess its half. If
    /// the order now goes to the other half, the two stay *separated*, because no step takes the unchanged timer again.
    fn check_not_separated(&self, row: &[u8], owner: &Owner) -> Result<(), EarlyExit> {
        if followers::is_separated(self.base, row, owner)? {
            return Err(followers::separated(row).into());
        }
        Ok(())
    }

    fn find_owners(
        &mut self,
        plan: &SplitPlan,
        keys: &[CarriedKey<'_>],
    ) -> Result<Vec<Owner>, EarlyExit> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let call = self.call_for_split(plan, tag::FIND_OWNERS, &calls::owners_input(plan, keys))?;
        let malformed = SplitFailure::Module(Response::Trapped(Trap::BadOutcome));
        Ok(calls::read_owners(&call.response, keys.len()).ok_or(malformed)?)
    }

    /// Lets the module adopt entries, while it sees the staying half as its data. Returns its writes, which the caller
    /// must redirect to that half. Drops its other effects, such as setting a timer, because the source has its timers
    /// already.
    fn adopt_staying(
        &mut self,
        plan: &SplitPlan,
        adoptions: &[Adoption],
    ) -> Result<Overlay, EarlyExit> {
        if adoptions.is_empty() {
            return Ok(Overlay::new());
        }
        // `self.stored` is the whole stored state, including the hidden half. A step is the only operation of its log
        // entry, so no later call needs the real data.
        self.module.read_from(views::staying_half(Arc::clone(self.stored)));
        let call = self.call_for_split(plan, tag::ADOPT, &calls::adoption_input(adoptions))?;
        Ok(call.changes.writes)
    }

    /// Redirects the module's writes to the hidden half. The first byte of a key selects the range of the state.
    fn write_to_staying_half(&mut self, adopted: Overlay) {
        for (key, value) in adopted.into_writes() {
            self.records.write(keys::staying(&key[1..]), value);
        }
    }

    /// Reads each *summed item*, in the whole data and in the staying half. Such an item is a total over many rows,
    /// like the sum of all balances. It is not copied: each half adds up its own rows, and the target checks that the
    /// two results add up to the whole.
    ///
    /// `adopted` has the writes of this step to the staying half.
    fn read_sums(&self, adopted: &Overlay) -> Result<Vec<Sum>, Fault> {
        let staying_half = views::staying_half(Arc::clone(self.stored));
        let mut sums = Vec::new();
        for key in Description::stored(self.base)?.summed_keys {
            let state_key = keys::module_entry(&key);
            let whole = self.base.get(&state_key)?;
            let staying = get_through(&[adopted], &*staying_half, &*state_key)?;
            sums.push(Sum {
                key,
                whole: whole.as_deref().map(<[u8]>::to_vec),
                staying: staying.as_deref().map(<[u8]>::to_vec),
            });
        }
        Ok(sums)
    }

    /// Lets the target's module adopt the entries of a parcel, and checks the parcel's sums against the result. After a
    /// failure, the caller must drop the module's writes.
    ///
    /// The entries may exceed the limits of one call, such as its fuel. The source could not know that, and cannot make
    /// the parcel again. So this halves the number of entries per call until they fit.
    fn adopt_moving(
        &mut self,
        plan: &SplitPlan,
        adoptions: &[Adoption],
        sums: &[Sum],
    ) -> Result<(), EarlyExit> {
        let mut effects = Vec::new();
        let mut rest = adoptions;
        let mut count_max = adoptions.len();
        while !rest.is_empty() {
            let (next, later) = rest.split_at(count_max.min(rest.len()));
            match self.call_for_split(plan, tag::ADOPT, &calls::adoption_input(next)) {
                Ok(call) => {
                    self.module.writes.merge(call.changes.writes);
                    effects.extend(call.changes.effects);
                    rest = later;
                }
                Err(EarlyExit::Result(OperationResult::SplitFailed(failure)))
                    if failure.is_too_large() && next.len() > 1 =>
                {
                    count_max = next.len() / 2;
                }
                Err(exit) => return Err(exit),
            }
        }
        self.check_sums(sums)?;
        // The writes are merged already, so that each call has seen those before it. Only the other effects, such as
        // setting a timer, are left to commit.
        Ok(self.commit_call(CallChanges { writes: Overlay::new(), effects })?)
    }

    /// Fails unless the target's half of each summed item, with the writes so far, completes the source's half.
    fn check_sums(&self, sums: &[Sum]) -> Result<(), EarlyExit> {
        for sum in sums {
            let state_key = keys::module_entry(&sum.key);
            let moving = get_through(&[&self.module.writes], self.base, &*state_key)?;
            sum.check(moving.as_deref())?;
        }
        Ok(())
    }

    /// Calls the module in a new instance. The module's library may cache which partition it is in, and the answer
    /// differs between the whole data and a half.
    pub(super) fn call_for_split(
        &mut self,
        plan: &SplitPlan,
        tag: u8,
        body: &[u8],
    ) -> Result<SplitCall, EarlyExit> {
        let call = self.call_export(plan.module, Export::Apply, tag, body)?;
        match call.response {
            Response::Success(response) => Ok(SplitCall { response, changes: call.changes }),
            failed => Err(SplitFailure::Module(failed).into()),
        }
    }

    /// Adds the entries, timers and records of the next parcel to a target. If the target was ready to switch, it goes
    /// back to the phase `Copying`.
    pub(super) fn take_parcel(&mut self, split: Split, bytes: &[u8]) -> Result<(), EarlyExit> {
        // After a cancelled split, a target deletes its half (it is *tidying*), and takes no more parcels.
        require(split.role == Role::Target && !split.is_tidying())?;
        let parcel: Parcel = decode_part(bytes)?;
        if parcel.partition != split.plan.partition {
            return Err(SplitFailure::WrongPlace.into());
        }
        require(parcel.number == split.parcels + 1)?;
        if parcel.previous != split.digest {
            return Err(SplitFailure::Damaged.into());
        }
        let copied_keys = split.copied_keys + parcel.count_keys();
        let timers = parcel.timers.into_iter().map(ArrivedTimer::decode);
        let timers: Vec<ArrivedTimer> = timers.collect::<Result<_, _>>()?;
        let records =
            parcel.records.into_iter().map(|record| adapt_record(record, self.index, self.level));
        let records: Vec<Change> = records.collect::<Result<_, _>>()?;
        // The target's clock may be behind the source's. Advance it, so that the module never sees a time before the
        // one at which it wrote a row that moves.
        self.meta.time_us = self.meta.time_us.max(parcel.time_us);
        if let Err(exit) = self.adopt_moving(&split.plan, &parcel.adoptions, &parcel.sums) {
            // This operation is alone in its log entry, so all writes of the module are from the failed adoption.
            self.module.writes.clear();
            return Err(exit);
        }
        for ArrivedTimer { key, timer } in timers {
            match timer {
                Some(timer) => self.set_timer(TimerEvent::Module(&key), timer)?,
                None => self.cancel_timer(TimerEvent::Module(&key))?,
            }
        }
        self.write_records(records);
        self.store_split(Split {
            phase: Phase::Copying,
            parcels: parcel.number,
            digest: half_hash(bytes),
            copied_keys,
            ..split
        });
        Ok(())
    }

    fn write_records(&mut self, changes: Vec<Change>) {
        for Change { key, value } in changes {
            self.records.write(key, value.map(Into::into));
        }
    }
}
