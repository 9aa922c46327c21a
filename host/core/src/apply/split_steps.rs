//! Builds the halves of a [split](crate::split): a source makes a step, and its target takes the parcel of that step.
//!
//! A step asks the module which half gets each of its keys. The module then *adopts* the staying entries into the hidden
//! half. The moving entries go into the parcel, and the target's module adopts them. Adopting an entry twice is harmless,
//! so a key that has changed is simply taken again. Such a key is *marked*.
//!
//! A step takes three kinds of keys: *entries* of the module's data, the module's timers, and *records* of `core` about
//! idempotency keys. The target gets a copy of every record.

use std::sync::Arc;

use super::module_calls::CallChanges;
use super::split_phases::require;
use super::{EarlyExit, EntryExecutor};
use crate::idempotency::KeyLedger;
use crate::keys::{self, TimerEvent};
use crate::module::{Export, Trap};
use crate::module_input::tag;
use crate::overlay::{Overlay, get_through};
use crate::records::{CachedResponse, Record, Timer, half_hash};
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
    /// Writes to the source's list of which half has got [followers] of a row. A follower is data that must stay in the
    /// same half as that row, such as the timer of an order.
    followed_rows: Vec<Change>,
}

impl Division {
    /// Gives an entry to the half that owns it, or to both.
    ///
    /// The other half is told that the entry is `Elsewhere` in two cases. If the key `is_marked`, an earlier step may
    /// have put the entry there, and that copy must go. And the module can ask for it with `tells_other_half`. It
    /// does so for a row whose id hashes to the other half, so that this half can record where the row has gone.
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

/// Replaces the log indexes of the source in a record, because they mean nothing in the target's log. `index` is that of
/// the entry with the parcel.
fn adapt_record(Change { key, value }: Change, index: u64) -> Result<Change, SplitFailure> {
    if !keys::is_idempotency_record(&key) {
        return Err(SplitFailure::Damaged);
    }
    let value = match value {
        Some(bytes) if keys::is_keyed_response(&key) => {
            let cached: CachedResponse = decode_part(&bytes)?;
            Some(CachedResponse { index, ..cached }.to_bytes())
        }
        Some(bytes) if keys::is_key_ledger(&key) => {
            let ledger: KeyLedger = decode_part(&bytes)?;
            // A ledger has the total size of the responses from the log index `counted_from` on. That index means
            // nothing here, so the target counts all responses.
            Some(KeyLedger { counted_from: 0, ..ledger }.to_bytes())
        }
        unchanged => unchanged,
    };
    Ok(Change { key, value })
}

impl EntryExecutor<'_> {
    /// Takes about `count` keys: adopts the staying ones, and stores a parcel with the others.
    ///
    /// `carried` is the digest of the last parcel that the target has. A source keeps only its last parcel, so it makes
    /// the next one only if the target has that parcel.
    pub(super) fn step(
        &mut self,
        split: Split,
        carried: Digest,
        count: u32,
    ) -> Result<(), EarlyExit> {
        let may_change = matches!(split.phase, Phase::Copying | Phase::Frozen | Phase::Sealed);
        require(split.role == Role::Source && may_change && carried == split.digest)?;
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
        // All checks have passed, so the writes begin. The first byte of each adopted key is the prefix of the usual
        // range. Replace it with that of the hidden range.
        for (key, value) in adopted.into_writes() {
            self.records.write(keys::staying(&key[1..]), value);
        }
        self.write_records(division.sent_timers);
        self.write_records(division.followed_rows);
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
        // Records and deletions are handled at once. For the other keys, the module must name an owner.
        let mut owned_keys = Vec::new();
        let mut owned_values = Vec::new();
        for taken in &step.taken {
            let Some(key) = CarriedKey::of(&taken.state_key) else { continue };
            match (key, taken.value.as_deref()) {
                (CarriedKey::Record(key), value) => {
                    let value = value.map(<[u8]>::to_vec);
                    division.parcel.records.push(Change { key: key.to_vec(), value });
                }
                (CarriedKey::Timer(key), None) => division.withdraw_timer(key, self.base)?,
                (CarriedKey::Entry(key), None) => division.delete_entry(key),
                (key, Some(value)) => {
                    owned_keys.push(key);
                    owned_values.push(value);
                }
            }
        }
        let owners = self.find_owners(plan, &owned_keys)?;
        for ((key, value), owner) in owned_keys.into_iter().zip(owned_values).zip(owners) {
            // A row is *separated* if an earlier step has given one of its followers to the other half. For example, a
            // step took the timer of order 7 before that order existed, and so could not know its half. No step takes
            // the unchanged timer again, so this step must fail.
            if let CarriedKey::Entry(row) = key
                && followers::is_separated(self.base, row, &owner)?
            {
                return Err(followers::separated(row).into());
            }
            // If this key is a follower itself, record its half under each row that it follows, for the check above.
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

    /// Lets the module adopt entries, while it sees the staying half as its data. Returns its writes, whose keys are
    /// still those of the usual range. Drops its other effects, such as setting a timer, because the source has its
    /// timers already.
    fn adopt_staying(
        &mut self,
        plan: &SplitPlan,
        adoptions: &[Adoption],
    ) -> Result<Overlay, EarlyExit> {
        if adoptions.is_empty() {
            return Ok(Overlay::new());
        }
        // A step is the only operation of its entry, so no later call needs the real data.
        self.module.read_from(views::staying_half(Arc::clone(self.stored)));
        let call = self.call_for_split(plan, tag::ADOPT, &calls::adoption_input(adoptions))?;
        Ok(call.changes.writes)
    }

    /// Reads each *summed item*, in the whole data and in the staying half. Such an item is a number to which rows add
    /// amounts. It is not copied: each half adds up its own rows, and the target checks that both results give the
    /// whole.
    ///
    /// `adopted` has the writes of this step to the staying half.
    fn read_sums(&self, adopted: &Overlay) -> Result<Vec<Sum>, Fault> {
        let staying_half = views::staying_half(Arc::clone(self.stored));
        let mut sums = Vec::new();
        for key in Description::stored(self.base)?.summed_keys {
            let state_key = keys::module_entry(&key);
            let whole = self.base.get(&state_key)?;
            let staying = get_through(&[adopted], &*staying_half, &state_key)?;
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
        for sum in sums {
            let state_key = keys::module_entry(&sum.key);
            let moving = get_through(&[&self.module.writes], self.base, &state_key)?;
            sum.check(moving.as_deref())?;
        }
        // The writes are merged already, so that each call has seen those before it. Only the effects are left.
        Ok(self.commit_call(CallChanges { writes: Overlay::new(), effects })?)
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

    /// Adds the next parcel to a target: its entries, timers and records. A target that was ready goes back to
    /// `Copying`.
    pub(super) fn take_parcel(&mut self, split: Split, bytes: &[u8]) -> Result<(), EarlyExit> {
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
        let records = parcel.records.into_iter().map(|record| adapt_record(record, self.index));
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
