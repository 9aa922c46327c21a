//! Converts the data for a new module in steps, and undoes the conversion if a step fails.
//!
//! For example, the active module has *state version* 1, the number that names the layout of its data. The new module
//! has state version 2, and must rewrite more rows than fit into one log entry. So each *step* has an entry of its own,
//! and returns a *cursor*, which tells the next step where to continue. The migration goes through these phases:
//!
//! 1. `Forward` runs the steps that rewrite the rows, and then those of the *preparation*, in which the new module
//!    fills its indexes. (With equal state versions, only the preparation runs.) The first change of each key saves the
//!    old value as its *undo value* (`undo.rs`). The very last of these steps activates the new module.
//! 2. `Verifying` puts that off, if the activation names invariants. These may read all data, which would not fit into
//!    a log entry, so the leader runs them. It then proposes the next step, or aborts the migration.
//! 3. `Undoing` comes only after a failure or an abort, and writes the undo values back.
//! 4. `DeliveringEvents` tells the module that is active by then what it has missed, such as the end of a session.
//!    Until this phase is over, commands and new sessions are refused, timers do not fire, and such *events* are
//!    stored, or *deferred*.
//! 5. `DeletingUndoValues` comes only if any undo values are left. Commands already run again.

use quorate_protocol::SessionId;

use super::module_calls::{CallChanges, CompletedCall};
use super::{EarlyExit, EntryExecutor, session_replay, undo};
use crate::context::Effect;
use crate::entry::DescriptionPart;
use crate::keys::{self, TimerEvent};
use crate::module::{Export, ModuleHash, ModuleReturn, Trap};
use crate::module_input::{migration_body, set_description_flag, tag};
use crate::overlay::Overlay;
use crate::records::{
    self, ActivationKind, ActiveModule, DeferredEffects, DeferredEvent, Migration,
    MigrationDirection, MigrationPhase, NotActivated, Record as _,
};
use crate::result::{OperationResult, Refusal, Response};
use crate::state::{Fault, KeyRange, StateView, Visit, is_range_empty, key_after};
use crate::{levels, query};

/// Maximum number of steps of a migration. If it needs more, it fails as if it was out of fuel.
pub const MIGRATION_STEPS_MAX: u32 = 1 << 20;
/// Maximum size of the cursor that a step leaves for the next one.
const CURSOR_BYTES_MAX: usize = 4096;
/// Maximum number of keys that a step can write. The last step has no such limit.
const STEP_KEYS_MAX: usize = 65_536;
/// Maximum number of deferred events that one entry delivers.
const EVENTS_MAX: usize = 1024;

/// The response with which a module says that its migration leaves the data as it is.
const UNCHANGED: &[u8] = b"unchanged";

/// The fields of an activation that each of its steps needs.
#[derive(Clone, Copy)]
pub(super) struct StepInput<'a> {
    pub(super) argument: &'a [u8],
    /// `None` if the active module describes its indexes itself.
    pub(super) description: Option<&'a Vec<DescriptionPart>>,
    /// Empty if the migration needs no verification.
    pub(super) invariants: &'a [String],
}

impl EntryExecutor<'_> {
    /// Returns true if commands are refused, and events for the module are deferred.
    pub(super) fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(Migration::holds_events)
    }

    /// Begins a migration with several steps. `call` is the first step. Stores `input` for the later steps.
    pub(super) fn begin_migration(
        &mut self,
        migration: Migration,
        input: StepInput<'_>,
        call: CompletedCall,
    ) -> Result<OperationResult, EarlyExit> {
        let result = self.continue_after(migration, call)?;
        if !input.argument.is_empty() {
            self.records.put_bytes(keys::MIGRATION_ARGUMENT.to_vec(), input.argument);
        }
        if let Some(description) = input.description {
            self.records.put(keys::MIGRATION_DESCRIPTION.to_vec(), description);
        }
        if !input.invariants.is_empty() {
            self.records.put(keys::MIGRATION_INVARIANTS.to_vec(), &input.invariants.to_vec());
        }
        Ok(result)
    }

    /// Handles an activation of the module `hash` during a migration. Activating the old module, which is still active,
    /// aborts the migration. All other activations are refused.
    pub(super) fn activate_during_migration(
        &mut self,
        migration: Migration,
        hash: ModuleHash,
    ) -> Result<OperationResult, EarlyExit> {
        let is_active = self.active.as_ref().is_some_and(|active| active.hash == hash);
        if !migration.is_undecided() || !is_active {
            return Err(Refusal::Superseded.into());
        }
        Ok(self.abort_migration(migration)?)
    }

    /// Runs the step with this number. The leader names the step that it proposes, so a repeat has no effect.
    pub(super) fn migration_step(&mut self, number: u32) -> Result<OperationResult, EarlyExit> {
        let migration = self.migration.clone().filter(|migration| migration.number == number);
        let migration = migration.ok_or(Refusal::Superseded)?;
        match migration.phase {
            MigrationPhase::Forward => self.step_forward(migration),
            MigrationPhase::Verifying => Ok(self.complete_verification(migration)?),
            MigrationPhase::Undoing => Ok(self.undo_changes(migration)?),
            MigrationPhase::DeliveringEvents => Ok(self.deliver_events(migration)?),
            MigrationPhase::DeletingUndoValues => Ok(self.delete_undo_values(migration)?),
        }
    }

    /// Runs the next step. Aborts the migration if the step fails.
    fn step_forward(&mut self, migration: Migration) -> Result<OperationResult, EarlyExit> {
        let result = self.try_step(&migration);
        // `EarlyExit::Result` means that the step has failed on every node, so all of them abort. A fault concerns only
        // this node, and must not abort anything.
        if let Err(EarlyExit::Result(_)) = result {
            self.abort_migration(migration)?;
        }
        result
    }

    /// Runs the next step, and commits it. After the last step, activates the new module, unless invariants must run.
    fn try_step(&mut self, migration: &Migration) -> Result<OperationResult, EarlyExit> {
        if migration.number >= MIGRATION_STEPS_MAX {
            return Err(trapped(Trap::OutOfFuel));
        }
        let argument = self.base.get(keys::MIGRATION_ARGUMENT)?.unwrap_or_default();
        let description = self.records.read(keys::MIGRATION_DESCRIPTION)?;
        let invariants = &query::migration_invariants(self.base)?;
        let input =
            StepInput { argument: &argument, description: description.as_ref(), invariants };
        let mut migration = migration.clone();
        let call = self.run_step(&mut migration, input)?;
        if !call.needs_next_step && invariants.is_empty() {
            return Ok(self.complete_migration(migration, call)?);
        }
        self.continue_after(migration, call)
    }

    /// Commits a step that can still be undone, because a further step or the verification follows.
    fn continue_after(
        &mut self,
        migration: Migration,
        call: CompletedCall,
    ) -> Result<OperationResult, EarlyExit> {
        if !call.needs_next_step {
            return self.begin_verification(migration, call);
        }
        let cursor = self.save_step(&migration, call)?;
        Ok(self.continue_with(Migration { cursor, ..migration }))
    }

    /// Commits the writes of the last step, and stores all else that the activation needs.
    fn begin_verification(
        &mut self,
        migration: Migration,
        call: CompletedCall,
    ) -> Result<OperationResult, EarlyExit> {
        let mut migration = migration.enter(MigrationPhase::Verifying);
        if let Some(replay) = session_replay::requested_by(&call) {
            migration.cursor = replay.to_bytes();
        }
        self.save_undo_values(&call.changes.writes, usize::MAX)?;
        self.module.writes.merge(call.changes.writes);
        let mut effects = self.take_deferred_effects()?;
        effects.extend(call.changes.effects);
        self.defer_effects(effects);
        Ok(self.continue_with(migration))
    }

    /// Activates the new module, because the leader has found that its invariants hold.
    fn complete_verification(&mut self, migration: Migration) -> Result<OperationResult, Fault> {
        self.records.delete(keys::MIGRATION_INVARIANTS.to_vec());
        let effects = self.take_deferred_effects()?;
        let changes = CallChanges { effects, ..CallChanges::default() };
        // Keep the cursor, which may ask for a replay of the sessions.
        let migration = Migration { phase: MigrationPhase::DeliveringEvents, ..migration };
        self.activate_and_deliver(migration, ActivationKind::Change, changes)
    }

    /// Calls the module for the next step, and returns its changes without committing them.
    ///
    /// If the module has finished rewriting the rows, this also runs the first step of the preparation, and switches
    /// `migration` to [`MigrationDirection::Prepare`]. The result then has the changes of both calls.
    pub(super) fn run_step(
        &mut self,
        migration: &mut Migration,
        input: StepInput<'_>,
    ) -> Result<CompletedCall, EarlyExit> {
        if migration.direction == MigrationDirection::Prepare {
            return self.call_prepare(migration, input, CallChanges::default());
        }
        let call = self.call_migration_step(migration, input)?;
        if call.needs_next_step {
            return Ok(call);
        }
        // A cluster at an older feature level has no preparation, so this was the last step.
        if self.level < levels::PREPARATION {
            return Ok(CompletedCall::unprepared(call.changes));
        }
        self.begin_preparation(migration, input, call)
    }

    /// Runs the first step of the preparation. `call` is the step that has finished rewriting the rows.
    fn begin_preparation(
        &mut self,
        migration: &mut Migration,
        input: StepInput<'_>,
        call: CompletedCall,
    ) -> Result<CompletedCall, EarlyExit> {
        // If the module says that it has changed nothing, the old indexes are still valid, and need not be filled
        // again. Record this by setting `from`, the old state version, to the new one, as if no migration had run.
        let is_unchanged = migration.number == 0
            && call.changes.writes.is_empty()
            && matches!(&call.response, Response::Success(response) if response == UNCHANGED);
        if is_unchanged && self.level >= levels::EMPTY_MIGRATIONS {
            migration.from = migration.next.manifest.state_version;
        }
        migration.direction = MigrationDirection::Prepare;
        migration.cursor.clear();
        self.call_prepare(migration, input, call.changes)
    }

    /// Calls the new module for a step of the preparation. The module sees the changes `earlier`, and
    /// the result includes them.
    fn call_prepare(
        &mut self,
        migration: &Migration,
        input: StepInput<'_>,
        mut earlier: CallChanges,
    ) -> Result<CompletedCall, EarlyExit> {
        let description = match input.description {
            Some(parts) => self.join_description(parts, &earlier.writes)?,
            None => self.describe_active_module(migration)?,
        };
        // A response is far below 4 GiB.
        let length = (description.len() as u32).to_le_bytes();
        let body = [&length[..], &description, &migration.cursor].concat();
        // The module reads through `self.module.writes`, so put the earlier writes there for this call, and take them
        // back afterwards. The field is empty until now, because a step is the only operation of its entry.
        self.module.writes = earlier.writes;
        let module = migration.next.hash;
        let call = self.call_export(module, Export::Prepare, tag::PREPARE, &body)?;
        earlier.writes = std::mem::take(&mut self.module.writes);
        // The export is optional. A module without it has nothing to prepare.
        if call.response == Response::Trapped(Trap::NoSuchExport) {
            return Ok(CompletedCall::unprepared(earlier));
        }
        let call = call.require_success()?;
        earlier.writes.merge(call.changes.writes);
        earlier.effects.extend(call.changes.effects);
        Ok(CompletedCall { changes: earlier, ..call })
    }

    /// Joins the parts that the migration has not outdated. `writes` are those of the current step.
    fn join_description(
        &self,
        parts: &[DescriptionPart],
        writes: &Overlay,
    ) -> Result<Vec<u8>, Fault> {
        let mut description = Vec::new();
        for part in parts {
            let mut is_outdated = false;
            for prefix in &part.unless_written {
                is_outdated |= self.has_migration_written(prefix, writes)?;
            }
            if !is_outdated {
                description.extend_from_slice(&part.bytes);
            }
        }
        Ok(description)
    }

    fn has_migration_written(&self, prefix: &[u8], writes: &Overlay) -> Result<bool, Fault> {
        let next_write = writes.range(prefix, None).next();
        let is_written_now = next_write.is_some_and(|(key, _)| key.starts_with(prefix));
        Ok(is_written_now || self.has_earlier_step_written(prefix)?)
    }

    /// Returns the active module's description of its indexes, so that the new module need not fill them again. It is
    /// empty if a migration has changed the data, or if the module gives none.
    fn describe_active_module(&mut self, migration: &Migration) -> Result<Vec<u8>, Fault> {
        let is_migrated = migration.from != migration.next.manifest.state_version;
        if is_migrated {
            return Ok(Vec::new());
        }
        let active = self.active.as_ref().map(|active| active.hash);
        let Some(module) = active else { return Ok(Vec::new()) };
        match self.call_export(module, Export::Prepare, tag::DESCRIBE, &[])?.response {
            Response::Success(description) => Ok(description),
            _ => Ok(Vec::new()),
        }
    }

    /// Calls the export that migrates the data. The new module migrates up, and the active one migrates down. Only the
    /// steps after the first get their number and a cursor.
    fn call_migration_step(
        &mut self,
        migration: &Migration,
        StepInput { argument, description, .. }: StepInput<'_>,
    ) -> Result<CompletedCall, EarlyExit> {
        let Migration { number, cursor, .. } = migration;
        let to = migration.next.manifest.state_version;
        let (tag, body) = migration_body(migration.from, to, *number, cursor);
        let (module, export) = match (migration.direction, &self.active) {
            (MigrationDirection::Down, Some(active)) => (active.hash, Export::MigrateDown),
            _ => (migration.next.hash, Export::Migrate),
        };
        // A description has parts only if the new module's library expects it here.
        let parts = description.filter(|parts| export == Export::Migrate && !parts.is_empty());
        let call = self.call_export_with(module, export, tag, |input| {
            input.extend_from_slice(&body);
            if let Some(parts) = parts {
                set_description_flag(input);
                let length: usize = parts.iter().map(|part| part.bytes.len()).sum();
                input.extend_from_slice(&(length as u32).to_le_bytes());
                input.extend(parts.iter().flat_map(|part| &part.bytes));
            }
            input.extend_from_slice(argument);
        })?;
        Ok(call.require_success()?)
    }

    /// Commits the writes of a step that is not the last, and saves undo values. Stores its effects for the activation.
    /// Returns the cursor for the next step. Changes nothing if the step has written too much.
    fn save_step(
        &mut self,
        migration: &Migration,
        call: CompletedCall,
    ) -> Result<Vec<u8>, EarlyExit> {
        let changes = call.changes;
        // The preparation has no limit on keys. Its first step includes the writes of the step that finished rewriting
        // the rows (see `run_step`), and that step may write any number of keys.
        let has_key_limit = migration.direction != MigrationDirection::Prepare;
        if has_key_limit && changes.writes.len() > STEP_KEYS_MAX {
            return Err(trapped(Trap::WriteLimit));
        }
        self.save_undo_values(&changes.writes, undo::STEP_BYTES_MAX)?;
        self.module.writes.merge(changes.writes);
        // The step that finished rewriting the rows may have *effects* besides writes, such as setting a timer. These
        // cannot be undone, and the preparation can still fail. So store them until `complete_migration` applies them.
        self.defer_effects(changes.effects);
        Ok(match call.response {
            Response::Success(cursor) => cursor,
            _ => Vec::new(),
        })
    }

    /// Activates the new module after the last step.
    pub(super) fn complete_migration(
        &mut self,
        migration: Migration,
        call: CompletedCall,
    ) -> Result<OperationResult, Fault> {
        let mut migration = migration.enter(MigrationPhase::DeliveringEvents);
        // The new module may ask for a *replay*: to be told about each existing session.
        if let Some(replay) = session_replay::requested_by(&call) {
            migration.cursor = replay.to_bytes();
        }
        let mut changes = call.changes;
        // Insert the deferred effects at the front, because they are older.
        changes.effects.splice(..0, self.take_deferred_effects()?);
        self.activate_and_deliver(migration, ActivationKind::Change, changes)
    }

    /// Activates the module of a migration that has entered [`MigrationPhase::DeliveringEvents`].
    pub(super) fn activate_and_deliver(
        &mut self,
        migration: Migration,
        kind: ActivationKind,
        changes: CallChanges,
    ) -> Result<OperationResult, Fault> {
        let next = ActiveModule { index: self.index, ..migration.next.clone() };
        // Set the phase first: if the changes close sessions, these events must come after the
        // deferred ones.
        self.migration = Some(migration.clone());
        let result = self.set_active_module(next, kind, changes)?;
        self.deliver_events(migration)?;
        Ok(result)
    }

    fn defer_effects(&mut self, effects: Vec<Effect>) {
        if !effects.is_empty() {
            self.records.put(keys::MIGRATION_EFFECTS.to_vec(), &DeferredEffects(effects));
        }
    }

    fn take_deferred_effects(&mut self) -> Result<Vec<Effect>, Fault> {
        let Some(DeferredEffects(effects)) = self.records.read(keys::MIGRATION_EFFECTS)? else {
            return Ok(Vec::new());
        };
        self.records.delete(keys::MIGRATION_EFFECTS.to_vec());
        Ok(effects)
    }

    /// Drops the argument, the invariants and the deferred effects. The next steps restore the old data.
    fn abort_migration(&mut self, migration: Migration) -> Result<OperationResult, Fault> {
        self.records.delete(keys::MIGRATION_ARGUMENT.to_vec());
        if self.level >= levels::VERIFICATION {
            self.records.delete(keys::MIGRATION_INVARIANTS.to_vec());
        }
        self.take_deferred_effects()?;
        Ok(self.continue_with(migration.enter(MigrationPhase::Undoing)))
    }

    /// Restores the next batch of undo values. After the last one, delivers the deferred events to the old module.
    fn undo_changes(&mut self, migration: Migration) -> Result<OperationResult, Fault> {
        let is_last = self.undo_batch()?;
        if !is_last {
            return Ok(self.continue_with(migration));
        }
        let migration = migration.enter(MigrationPhase::DeliveringEvents);
        self.migration = Some(migration.clone());
        self.deliver_events(migration)
    }

    /// Calls the module for each deferred event. Then tells it about each existing session, if it has asked for such a
    /// replay (`session_replay.rs`). Work that does not fit into this log entry is left to the next step.
    fn deliver_events(&mut self, mut migration: Migration) -> Result<OperationResult, Fault> {
        let (mut start, end) = keys::deferred_events();
        for delivered in 0.. {
            let event = self.next_deferred_event((start.clone(), end.clone()))?;
            // In this phase, the cursor is the position of the replay.
            let has_sessions_to_replay = !migration.cursor.is_empty();
            if event.is_none() && !has_sessions_to_replay {
                break;
            }
            if delivered == EVENTS_MAX || self.module.budget.is_exhausted() {
                return Ok(self.continue_with(migration));
            }
            if let Some((key, event)) = event {
                start = key_after(&key);
                self.deliver_event(key, event)?;
            } else {
                self.replay_next_session(&mut migration)?;
            }
        }
        self.finish_delivering(migration)
    }

    /// Ends the migration, or enters its last phase if undo values are left.
    fn finish_delivering(&mut self, migration: Migration) -> Result<OperationResult, Fault> {
        self.records.delete(keys::MIGRATION_ARGUMENT.to_vec());
        if self.level >= levels::VALID_INDEXES {
            self.records.delete(keys::MIGRATION_DESCRIPTION.to_vec());
        }
        if self.level >= levels::FILLED_COLLECTIONS {
            self.records.delete(keys::FILLED_COLLECTIONS.to_vec());
        }
        if is_range_empty(&self.records, keys::undos())? {
            return Ok(self.end_migration());
        }
        Ok(self.continue_with(migration.enter(MigrationPhase::DeletingUndoValues)))
    }

    /// Deletes the deferred event with this key, and calls the module for it.
    fn deliver_event(&mut self, key: Vec<u8>, event: DeferredEvent) -> Result<(), Fault> {
        if event.tag == tag::REQUEST_ACKNOWLEDGED {
            self.records.delete(keys::deferred_acknowledgement(event.session));
        }
        self.records.delete(key);
        let is_success = self.call_hook_now(Some(event.session), event.tag, |input| {
            input.extend_from_slice(&event.body);
        })?;
        // If the module fails to handle the end of a session, a timer delivers this event again.
        if !is_success && event.tag == tag::SESSION_EXPIRED {
            let retry = TimerEvent::SessionEnd(event.session);
            self.retry_event(retry, self.meta.time_us, event.body)?;
        } else if event.tag == tag::REQUEST_ACKNOWLEDGED {
            self.settle_acknowledgement(event.session, &event.body, is_success)?;
        }
        Ok(())
    }

    fn delete_undo_values(&mut self, migration: Migration) -> Result<OperationResult, Fault> {
        let is_last = self.delete_undo_batch()?;
        Ok(if is_last { self.end_migration() } else { self.continue_with(migration) })
    }

    /// Stores the migration with the number of its next step, which the leader then proposes.
    fn continue_with(&mut self, migration: Migration) -> OperationResult {
        let number = migration.number.saturating_add(1);
        let migration = Migration { number, ..migration };
        self.records.put(keys::MIGRATION.to_vec(), &migration);
        self.migration = Some(migration);
        OperationResult::Stepped { next: Some(number) }
    }

    fn end_migration(&mut self) -> OperationResult {
        self.records.delete(keys::MIGRATION.to_vec());
        self.migration = None;
        OperationResult::Stepped { next: None }
    }

    /// Keeps an event until the migration has ended. `tag` is the kind of the call that the module will get.
    ///
    /// An acknowledgement covers all earlier requests too, so it replaces an earlier acknowledgement of its session.
    /// A session therefore has at most two deferred events: an acknowledgement, and its end.
    pub(super) fn defer_event(
        &mut self,
        session: Option<SessionId>,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), Fault> {
        let session = session.ok_or_else(|| Fault::new("a timer has fired during a migration"))?;
        let mut body = Vec::new();
        write_body(&mut body);
        let mut key = keys::deferred_event(self.operation.id, self.operation.deferred_events);
        self.operation.deferred_events += 1;
        if tag == tag::REQUEST_ACKNOWLEDGED {
            // This record holds the key of the session's deferred acknowledgement, if it has one.
            let pointer_key = keys::deferred_acknowledgement(session);
            match self.records.get(&pointer_key)? {
                Some(earlier_key) => key = earlier_key.to_vec(),
                None => self.records.put_bytes(pointer_key, key.as_slice()),
            }
        }
        self.records.put(key, &DeferredEvent { session, tag, body });
        Ok(())
    }

    fn next_deferred_event(
        &self,
        range: KeyRange,
    ) -> Result<Option<(Vec<u8>, DeferredEvent)>, Fault> {
        let mut first = None;
        let key_of = |key: &[u8]| Some(key.to_vec());
        records::scan(&self.records, range, key_of, |key, event, _| {
            first = Some((key, event));
            Visit::Stop
        })?;
        Ok(first)
    }
}

pub(super) fn trapped(trap: Trap) -> EarlyExit {
    NotActivated::Failed(Response::Trapped(trap)).into()
}

/// Checks a module call that wants another step. Only migrations and preparations have steps. Only the last step may
/// have effects, because effects cannot be undone.
///
/// # Errors
/// The trap with which the call ends instead.
pub fn check_migration_step(
    export: Export,
    outcome: Result<ModuleReturn, Trap>,
    effects: &[Effect],
) -> Result<ModuleReturn, Trap> {
    let returned = outcome?;
    if let ModuleReturn::NextStep(cursor) = &returned {
        if !matches!(export, Export::Migrate | Export::MigrateDown | Export::Prepare) {
            return Err(Trap::BadOutcome);
        }
        if cursor.len() > CURSOR_BYTES_MAX {
            return Err(Trap::ResponseLimit);
        }
        if !effects.is_empty() {
            return Err(Trap::NotAllowed);
        }
    }
    Ok(returned)
}
