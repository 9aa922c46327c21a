//! The operations that move a cluster through the phases of a [split](crate::split). `split_steps.rs` builds the halves,
//! and `split_tidying.rs` does the work after a switch or a cancellation.
//!
//! A source goes through `Copying`, `Frozen`, `Sealed` and `Ready`, and its switch leads to `Settling`. A target goes
//! from `Copying` to `Ready`, and its switch ends the split there. A thaw leads back to `Copying`, and a cancellation
//! to `Discarding`. In `Settling` and `Discarding`, the cluster is *tidying*: it only moves or deletes its half.
//!
//! An operation that is late, repeated or meant for another split is refused as superseded. Neither a refusal nor a
//! failure may change the state, so each function makes all its checks before its first write.
//!
//! A cluster's *place* says which partition it is, such as `bank 2 of 4`. It is stored among the module's data. An
//! *attempt* is one try to finish the split. It begins with a freeze, and ends with a switch, a thaw or a cancellation.

use super::module_calls::CallChanges;
use super::{ApplyEvent, EarlyExit, EntryExecutor, activation, skip};
use crate::keys;
use crate::module_input::tag;
use crate::records::{self, ActivationKind, ActiveModule, SessionProfile};
use crate::result::{EndReason, OperationResult, Refusal};
use crate::split::{
    self, Digest, PastSplit, Phase, Role, Split, SplitAction, SplitFailure, SplitId,
    SplitOperation, SplitPlan, calls, library,
};
use crate::state::{Fault, Visit, is_range_empty};
use crate::{query, stored_modules};

/// Maximum number of sessions that one `Seal` ends.
const SEALED_SESSIONS_MAX: usize = 256;

/// Refuses the operation unless the cluster is in the state that the operation expects.
pub(super) fn require(is_expected: bool) -> Result<(), Refusal> {
    if is_expected { Ok(()) } else { Err(Refusal::Superseded) }
}

fn new_split(plan: &SplitPlan, role: Role) -> Split {
    Split {
        plan: plan.clone(),
        role,
        phase: Phase::Copying,
        attempt: 0,
        parcels: 0,
        // This is the hash of the last parcel. The id stands in for it until there is one.
        digest: plan.id,
        copied_keys: 0,
        is_pass_complete: false,
        cursor: Vec::new(),
        touched_us: 0,
        frozen_us: 0,
        thaws_us: 0,
    }
}

impl EntryExecutor<'_> {
    pub(super) fn split_operation(
        &mut self,
        SplitOperation { id, action }: &SplitOperation,
    ) -> Result<OperationResult, EarlyExit> {
        require(self.level >= action.level())?;
        let id = *id;
        let outcome = match action {
            SplitAction::Begin(plan) => self.become_source(id, plan),
            SplitAction::Expect(plan) => self.become_target(id, plan),
            SplitAction::Step { carried, keys } => {
                self.step(self.split_with_id(id)?, *carried, *keys)
            }
            SplitAction::Take { parcel } => self.take_parcel(self.split_with_id(id)?, parcel),
            SplitAction::Freeze { attempt, milliseconds } => {
                self.freeze(self.split_with_id(id)?, *attempt, *milliseconds)
            }
            SplitAction::Seal { attempt } => self.seal(self.split_in_attempt(id, *attempt)?),
            SplitAction::Ready { attempt, carried } => {
                self.become_ready(self.split_with_id(id)?, *attempt, *carried)
            }
            SplitAction::Thaw { attempt } => self.thaw(self.split_in_attempt(id, *attempt)?),
            SplitAction::Expire { attempt } => {
                self.expire_attempt(self.split_in_attempt(id, *attempt)?)
            }
            SplitAction::Switch { attempt } => self.switch(self.split_in_attempt(id, *attempt)?),
            SplitAction::Cancel => self.cancel_split(id),
            SplitAction::Tidy => self.tidy(self.split_with_id(id)?),
            SplitAction::Announce { http } => self.announce_target(id, http),
        };
        outcome.map(|()| OperationResult::Done)
    }

    fn split_with_id(&self, id: SplitId) -> Result<Split, Refusal> {
        self.split.clone().filter(|split| split.plan.id == id).ok_or(Refusal::Superseded)
    }

    /// Returns the split if the cluster is frozen, sealed or ready in this attempt.
    fn split_in_attempt(&self, id: SplitId, attempt: u32) -> Result<Split, Refusal> {
        let split = self.split_with_id(id)?;
        require(split.is_in_attempt() && split.attempt == attempt)?;
        Ok(split)
    }

    pub(super) fn store_split(&mut self, split: Split) {
        let split = Split { touched_us: self.meta.time_us, ..split };
        self.records.put(keys::SPLIT.to_vec(), &split);
        self.split = Some(split);
    }

    pub(super) fn delete_split(&mut self) {
        for key in [keys::SPLIT, keys::SPLIT_DESCRIPTION, keys::PARCEL] {
            self.records.delete(key.to_vec());
        }
        self.split = None;
    }

    /// Returns true if the cluster has switched in this split, or has cancelled it.
    fn has_ended(&self, id: SplitId) -> Result<bool, Fault> {
        let cancelled: Option<SplitId> = self.records.read(keys::CANCELLED_SPLIT)?;
        let is_past = split::past(self.base)?.iter().any(|past| past.plan.id == id);
        Ok(is_past || cancelled == Some(id))
    }

    /// Makes the checks that a new source and a new target have in common.
    fn check_new_split(&self, id: SplitId, plan: &SplitPlan) -> Result<(), EarlyExit> {
        require(plan.id == id && !self.has_ended(id)?)?;
        // If the cluster already has this plan, the operation is a repeat, and is refused as superseded. With any other
        // split, it fails as `Busy`.
        require(self.split.as_ref().is_none_or(|split| split.plan != *plan))?;
        if self.split.is_some() || self.migration.is_some() {
            return Err(SplitFailure::Busy.into());
        }
        if !plan.has_valid_place() {
            return Err(SplitFailure::WrongPlace.into());
        }
        Ok(())
    }

    /// Asks the module to describe its data for the split, and begins the staying half with its new place.
    fn become_source(&mut self, id: SplitId, plan: &SplitPlan) -> Result<(), EarlyExit> {
        self.check_new_split(id, plan)?;
        self.require_no_pauses()?;
        // The plan was made for one module. If a different one is active now, the failure is `Busy` too.
        if self.active.as_ref().is_none_or(|active| active.hash != plan.module) {
            return Err(SplitFailure::Busy.into());
        }
        if !plan.has_place_of(self.base)? {
            return Err(SplitFailure::WrongPlace.into());
        }
        let call = self.call_for_split(plan, tag::DESCRIBE_SPLIT, &[])?;
        let description =
            calls::read_description(&call.response).ok_or(SplitFailure::Unsupported)?;
        self.records.put(keys::SPLIT_DESCRIPTION.to_vec(), &description);
        // The first entries of a half are its new place, and a flag that says that it comes from a split.
        // `keys::staying` puts them into the hidden range.
        for entry in plan.first_entries(Role::Source) {
            self.records.put_bytes(keys::staying(entry.key), entry.value);
        }
        self.store_split(new_split(plan, Role::Source));
        Ok(())
    }

    /// Activates the source's module in an empty cluster, and begins the moving half with its new place.
    fn become_target(&mut self, id: SplitId, plan: &SplitPlan) -> Result<(), EarlyExit> {
        self.check_new_split(id, plan)?;
        // An operator has told the nodes not to run a module for this operation (`skip.rs`).
        if self.operation.skip.is_some() {
            return Err(skip::not_activated().into());
        }
        if !self.is_empty_cluster()? {
            return Err(SplitFailure::NotEmpty.into());
        }
        let hash = plan.module;
        // The first `?` passes on a fault of this node, and the second a refusal of the module.
        let manifest = activation::check(self.base, self.modules, hash, &self.limits.module)??;
        // The module's `init` does not run, because all data comes from the source.
        let next = ActiveModule { hash, index: self.index, manifest };
        self.set_active_module(next, ActivationKind::Reinstall, CallChanges::default())?;
        for entry in plan.first_entries(Role::Target) {
            self.records.put_bytes(keys::module_entry(entry.key), entry.value);
        }
        // Parcels bring the source's records about idempotency keys, so delete the target's own. `delete_some` deletes
        // only one batch. That is enough, because an empty cluster has only a few such records, such as the clock by
        // which idempotency keys age.
        self.delete_some(keys::idempotency_records())?;
        self.forget_key_filters();
        self.store_split(new_split(plan, Role::Target));
        Ok(())
    }

    fn is_empty_cluster(&self) -> Result<bool, Fault> {
        Ok(self.meta.sessions == 0
            && stored_modules::is_data_empty(self.base)?
            && is_range_empty(self.base, keys::keyed_responses())?
            && is_range_empty(self.base, keys::sequence_records())?)
    }

    /// Drops the Bloom filters that speed up the lookup of idempotency keys, because parcels would make them wrong.
    ///
    /// Each filter has the keys of a past period, usually a minute, and parcels add the source's keys to such periods.
    /// Dropping the filters once is enough: only a lookup builds them, and a target looks up no key until its switch.
    fn forget_key_filters(&self) {
        if let Some(filters) = self.base.key_filters() {
            filters.forget_all();
        }
    }

    /// Begins an attempt: the commands of the source wait, and the deadline for its thaw is `milliseconds` from now.
    fn freeze(&mut self, split: Split, attempt: u32, milliseconds: u32) -> Result<(), EarlyExit> {
        require(split.role == Role::Source && !split.is_tidying())?;
        require(split.is_pass_complete && attempt > split.attempt)?;
        self.require_no_pauses()?;
        let now_us = self.meta.time_us;
        // `frozen_us` says since when commands have been waiting, so keep it if an earlier attempt has not ended.
        let frozen_us = if split.is_in_attempt() { split.frozen_us } else { now_us };
        let thaws_us = now_us.saturating_add(u64::from(milliseconds) * 1000);
        self.store_split(Split { phase: Phase::Frozen, attempt, frozen_us, thaws_us, ..split });
        Ok(())
    }

    /// Seals a frozen source, and ends as many sessions as fit into one entry. `Seal` is repeated until none is left.
    ///
    /// The module's hook for the end of a session runs on the whole data, as usual. Later steps carry its changes into
    /// the halves.
    fn seal(&mut self, split: Split) -> Result<(), EarlyExit> {
        let has_sessions_left = split.phase == Phase::Sealed && self.meta.sessions > 0;
        require(split.phase == Phase::Frozen || has_sessions_left)?;
        self.store_split(Split { phase: Phase::Sealed, ..split });
        let mut sessions = Vec::new();
        let collect = |session, _: SessionProfile, _| {
            sessions.push(session);
            if sessions.len() < SEALED_SESSIONS_MAX { Visit::More } else { Visit::Stop }
        };
        records::scan(self.base, keys::profiles(), keys::session_of_profile, collect)?;
        for session in sessions {
            if self.module.budget.is_exhausted() {
                break;
            }
            // `EndReason` has no variant for a split. The gateway recognises these sessions by the operation that has
            // ended them, and tells their clients that they have expired (`entry_results.rs`).
            self.end_session(session, EndReason::ClosedByClient)?;
        }
        Ok(())
    }

    /// Confirms that the cluster's half is complete.
    ///
    /// Each cluster stores the hash of its last parcel: the last that the source has made, or that the target has
    /// taken. If `other_digest`, the other cluster's hash, equals this cluster's own, the target has all parcels.
    ///
    /// A target is never frozen, so it learns the number of the attempt only here.
    fn become_ready(
        &mut self,
        split: Split,
        attempt: u32,
        other_digest: Digest,
    ) -> Result<(), EarlyExit> {
        require(other_digest == split.digest)?;
        match split.role {
            Role::Source => {
                require(split.phase == Phase::Sealed && attempt == split.attempt)?;
                self.check_halves_are_complete()?;
            }
            Role::Target => require(!split.is_tidying() && attempt > split.attempt)?,
        }
        self.store_split(Split { phase: Phase::Ready, attempt, ..split });
        Ok(())
    }

    fn check_halves_are_complete(&self) -> Result<(), EarlyExit> {
        require(self.meta.sessions == 0)?;
        // No key may have changed since a step copied it.
        require(is_range_empty(self.base, keys::changed_keys())?)?;
        require(!library::has_waiting_messages(self.base)?)?;
        // If the module has failed at an event of a session, a timer repeats that hook. After the switch, the hook would
        // run only at the source, although the session may have had data in both halves.
        if !is_range_empty(self.base, keys::hook_timers())? {
            return Err(SplitFailure::HookFails.into());
        }
        Ok(())
    }

    fn thaw(&mut self, split: Split) -> Result<(), EarlyExit> {
        Ok(self.leave_attempt(split, Phase::Copying)?)
    }

    /// Thaws the source at the deadline of its attempt, unless it is ready. Partition 1 may have switched by then, and
    /// all others must follow it. So only the operator can thaw a ready source.
    fn expire_attempt(&mut self, split: Split) -> Result<(), EarlyExit> {
        require(split.phase != Phase::Ready)?;
        self.thaw(split)
    }

    fn leave_attempt(&mut self, split: Split, phase: Phase) -> Result<(), Fault> {
        self.store_split(Split { phase, frozen_us: 0, thaws_us: 0, ..split });
        self.announce_next_timer()
    }

    /// Tells the leader when the next timer is due. No timer has fired while commands waited.
    fn announce_next_timer(&mut self) -> Result<(), Fault> {
        if let Some(due_us) = query::next_timer(self.base)? {
            self.events.push(ApplyEvent::TimerSet { due_us });
        }
        Ok(())
    }

    /// Lets the cluster serve its half. A target is then done. A source still has to move its half out of the hidden
    /// range.
    fn switch(&mut self, split: Split) -> Result<(), EarlyExit> {
        require(split.phase == Phase::Ready)?;
        let mut past = split::past(self.base)?;
        past.push(PastSplit {
            plan: split.plan.clone(),
            role: split.role,
            index: self.index,
            attempt: split.attempt,
        });
        self.records.put(keys::PAST_SPLITS.to_vec(), &past);
        if split.role == Role::Target {
            self.delete_split();
            return Ok(self.announce_next_timer()?);
        }
        // The hidden half has the new place already. But the node looks for its place in the usual range, so write the
        // place there too, without waiting until the half has moved.
        for entry in split.plan.first_entries(Role::Source) {
            self.records.put_bytes(keys::module_entry(entry.key), entry.value);
        }
        Ok(self.leave_attempt(Split { cursor: Vec::new(), ..split }, Phase::Settling)?)
    }

    /// Replaces the URLs in the plan. From the switch on, only the plan in the list of past splits counts.
    fn announce_target(&mut self, id: SplitId, http: &[String]) -> Result<(), EarlyExit> {
        let mut past = split::past(self.base)?;
        if let Some(switched) = past.iter_mut().find(|past| past.plan.id == id) {
            require(switched.plan.http != http)?;
            switched.plan.http = http.to_vec();
            self.records.put(keys::PAST_SPLITS.to_vec(), &past);
            return Ok(());
        }
        let mut split = self.split_with_id(id)?;
        require(!split.is_tidying() && split.plan.http != http)?;
        split.plan.http = http.to_vec();
        self.store_split(split);
        Ok(())
    }

    /// Remembers the id even if the cluster does not have the split yet, so that a late `Begin` is refused.
    fn cancel_split(&mut self, id: SplitId) -> Result<(), EarlyExit> {
        require(!self.has_ended(id)?)?;
        if self.split.is_some() {
            self.leave_attempt(self.split_with_id(id)?, Phase::Discarding)?;
        }
        self.records.put(keys::CANCELLED_SPLIT.to_vec(), &id);
        Ok(())
    }
}
