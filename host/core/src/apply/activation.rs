//! Stores, activates and removes modules.

use super::migration::StepInput;
use super::module_calls::CallChanges;
use super::{EarlyExit, EntryExecutor, session_replay, skip};
use crate::entry::CHUNK_BYTES_MAX;
use crate::module::{Export, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules, Trap};
use crate::module_input::tag;
use crate::records::{
    Activation, ActivationKind, ActiveModule, Migration, MigrationDirection, MigrationPhase,
    ModuleRecord, NotActivated,
};
use crate::result::{OperationResult, Refusal, Response};
use crate::state::{Fault, StateView};
use crate::stored_modules::{self, ACTIVATIONS_MAX};
use crate::{keys, levels};

impl EntryExecutor<'_> {
    pub(super) fn store_chunk(
        &mut self,
        hash: ModuleHash,
        number: u32,
        total: u32,
        bytes: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        let bytes_max = self.limits.module.module_bytes_max;
        let key = keys::module(hash);
        let known = self.records.read::<ModuleRecord>(&key)?;
        let is_new = known.is_none();
        let mut record = known.unwrap_or(ModuleRecord { total, present: 0, bytes: 0 });
        let is_last = number.checked_add(1) == Some(total);
        let fits = number < total
            && total == record.total
            && bytes.len() <= CHUNK_BYTES_MAX
            && (is_last || bytes.len() == CHUNK_BYTES_MAX)
            && u64::from(total - 1) * CHUNK_BYTES_MAX as u64 <= bytes_max;
        if !fits || (is_new && !self.has_room_for(total)?) {
            return Err(Refusal::TooLarge { bytes_max }.into());
        }
        let chunk = keys::module_chunk(hash, number);
        if self.records.get(&chunk)?.is_none() {
            self.records.put_bytes(chunk, bytes);
            record.present += 1;
            record.bytes += bytes.len() as u64;
            self.records.put(key, &record);
        }
        Ok(OperationResult::Stored)
    }

    /// Returns true if the cluster may store another module with `total` chunks.
    fn has_room_for(&self, total: u32) -> Result<bool, Fault> {
        let modules = stored_modules::modules(&self.records)?;
        let chunks: u64 = modules.iter().map(|(_, module)| u64::from(module.total)).sum();
        let chunks = chunks + u64::from(total);
        Ok(stored_modules::may_store(modules.len() + 1, chunks, &self.limits.module))
    }

    pub(super) fn remove_module(&mut self, hash: ModuleHash) -> Result<OperationResult, EarlyExit> {
        let is_active = self.active.as_ref().is_some_and(|active| active.hash == hash);
        let is_next = self.migration.as_ref().is_some_and(|migration| migration.next.hash == hash);
        if is_active || is_next {
            return Err(Refusal::Superseded.into());
        }
        let record: Option<ModuleRecord> = self.records.read(&keys::module(hash))?;
        for number in 0..record.ok_or(Refusal::Superseded)?.total {
            self.records.delete(keys::module_chunk(hash, number));
        }
        self.records.delete(keys::module(hash));
        Ok(OperationResult::Done)
    }

    pub(super) fn activate(
        &mut self,
        expected: Option<ModuleHash>,
        hash: ModuleHash,
        input: StepInput<'_>,
    ) -> Result<OperationResult, EarlyExit> {
        if self.operation.skip.is_some() {
            return Err(skip::not_activated().into());
        }
        if self.active.as_ref().map(|active| active.hash) != expected {
            return Err(NotActivated::NotExpected.into());
        }
        if let Some(migration) = self.migration.clone() {
            return self.activate_during_migration(migration, hash);
        }
        if expected == Some(hash) {
            // This was to abort a migration, which has ended by now.
            return Err(Refusal::Superseded.into());
        }
        let manifest = check(self.base, self.modules, hash, &self.limits.module)??;
        let next = ActiveModule { hash, index: self.index, manifest };
        let Some(active) = &self.active else {
            let changes = self.call_init(hash, input.argument)?;
            return Ok(self.set_active_module(next, ActivationKind::Install, changes)?);
        };
        let direction = match MigrationDirection::between(&active.manifest, &next.manifest)? {
            Some(direction) => direction,
            None if self.level >= levels::PREPARATION => MigrationDirection::Prepare,
            None => {
                let changes = CallChanges::default();
                return Ok(self.set_active_module(next, ActivationKind::Change, changes)?);
            }
        };
        let mut migration = Migration {
            number: 0,
            phase: MigrationPhase::Forward,
            direction,
            from: active.manifest.state_version,
            next,
            cursor: Vec::new(),
        };
        let call = self.run_step(&mut migration, input)?;
        if call.needs_next_step || !input.invariants.is_empty() {
            return self.begin_migration(migration, input, call);
        }
        if session_replay::requested_by(&call).is_some() {
            return Ok(self.complete_migration(migration, call)?);
        }
        Ok(self.set_active_module(migration.next, ActivationKind::Change, call.changes)?)
    }

    /// Calls the module's `init`. Modules may leave it out.
    pub(super) fn call_init(
        &mut self,
        hash: ModuleHash,
        argument: &[u8],
    ) -> Result<CallChanges, EarlyExit> {
        let call = self.call_export(hash, Export::Init, tag::INIT, argument)?;
        if call.response == Response::Trapped(Trap::NoSuchExport) {
            return Ok(CallChanges::default());
        }
        Ok(call.require_success()?.changes)
    }

    /// Sets the active module, and remembers the activation. Then commits the changes that `init`
    /// or the migration has made: if they close a session, the new module gets that event.
    pub(super) fn set_active_module(
        &mut self,
        next: ActiveModule,
        kind: ActivationKind,
        changes: CallChanges,
    ) -> Result<OperationResult, Fault> {
        let hash = next.hash;
        let known = stored_modules::activations(&self.records)?;
        let mut excess = (known.len() + 1).saturating_sub(ACTIVATIONS_MAX);
        if excess > 0 && self.level >= levels::KEPT_SENDERS {
            let senders = stored_modules::senders_of_waiting_requests(&self.records)?;
            // The history has no gaps, so it keeps all activations from the oldest sender on.
            let unneeded = known.iter().take_while(|(index, _)| !senders.contains_key(index));
            excess = excess.min(unneeded.count());
        }
        for (index, _) in &known[..excess] {
            self.records.delete(keys::activation(*index));
            if self.level >= crate::levels::DEPLOYERS {
                self.records.delete(keys::deployer(*index));
            }
            if self.level >= levels::DEPLOYMENT_MARKS {
                self.records.delete(keys::deployment_mark(*index));
            }
        }
        let activation = Activation {
            hash,
            time_us: self.meta.time_us,
            kind,
            replaced: self.active.as_ref().map(|active| active.hash),
            manifest: next.manifest.clone(),
        };
        self.records.put(keys::activation(self.index), &activation);
        self.records.put(keys::ACTIVE_MODULE.to_vec(), &next);
        self.active = Some(next);
        self.commit_call(changes)?;
        Ok(OperationResult::Activated { hash })
    }

    pub(super) fn name_deployer(
        &mut self,
        hash: ModuleHash,
        operator: &str,
    ) -> Result<OperationResult, EarlyExit> {
        let index = self.newest_activation_of(hash)?;
        if stored_modules::deployer(&self.records, index)?.is_some() {
            return Err(Refusal::Superseded.into());
        }
        self.records.put(keys::deployer(index), &operator.to_owned());
        Ok(OperationResult::Done)
    }

    pub(super) fn mark_deployment(
        &mut self,
        hash: ModuleHash,
    ) -> Result<OperationResult, EarlyExit> {
        let index = self.newest_activation_of(hash)?;
        self.records.put_bytes(keys::deployment_mark(index), [1]);
        Ok(OperationResult::Done)
    }

    /// Returns the log index of the newest activation. Refuses the operation if that was of a different module.
    fn newest_activation_of(&self, hash: ModuleHash) -> Result<u64, EarlyExit> {
        match stored_modules::activations(&self.records)?.pop() {
            Some((index, newest)) if newest.hash == hash => Ok(index),
            _ => Err(Refusal::Superseded.into()),
        }
    }
}

/// Loads a module that the cluster has admitted before.
///
/// # Errors
/// If the state does not have the whole module. Also if this node refuses the module, because its
/// engine differs from that of the other nodes.
pub(crate) fn load(
    state: &dyn StateView,
    modules: &dyn Modules,
    hash: ModuleHash,
    limits: &ModuleLimits,
) -> Result<Manifest, Fault> {
    check(state, modules, hash, limits)?.map_err(|why| {
        Fault::new(format!("module {hash} cannot be loaded on this node ({})", why.slug()))
    })
}

/// Checks and loads a module from its chunks. The inner result is the same on every node.
///
/// # Errors
/// Also if only the rules of this release reject the module. The other nodes have accepted it, or it
/// would not be in the log.
pub(super) fn check(
    state: &dyn StateView,
    modules: &dyn Modules,
    hash: ModuleHash,
    limits: &ModuleLimits,
) -> Result<Result<Manifest, NotActivated>, Fault> {
    let code = stored_modules::code(state, hash)?;
    let Some(code) = code.filter(|code| stored_modules::hash_of(code) == hash) else {
        return Ok(Err(NotActivated::Incomplete));
    };
    match modules.load(hash, &code, limits)? {
        Ok(manifest) => Ok(Ok(manifest)),
        Err(rejection) if rejection.is_by_limit() => Ok(Err(NotActivated::Rejected(rejection))),
        Err(ModuleRejection { code, detail }) => Err(Fault::for_operator(format!(
            "this release rejects module {hash}, which other nodes have activated: {detail} ({code}). \
             Install the release of the other nodes"
        ))),
    }
}
