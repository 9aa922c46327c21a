//! Applies a *reinstall*, which deletes the data of the active module, and starts another module from nothing.

use super::module_calls::CallChanges;
use super::{EarlyExit, EntryExecutor, activation, skip};
use crate::entry::DataPolicy;
use crate::module::{Manifest, ModuleHash};
use crate::overlay::Overlay;
use crate::records::{
    ActivationKind, ActiveModule, Migration, MigrationDirection, MigrationPhase, NotActivated,
    Record as _, SessionReplay,
};
use crate::result::{OperationResult, Refusal};
use crate::state::{Fault, KeyRange, Order, Visit};
use crate::stored_modules::{self, REINSTALL_KEYS_MAX};
use crate::{keys, levels};

impl EntryExecutor<'_> {
    /// Deletes the data and timers of the active module, and installs the module `hash`, whose `init` gets `argument`.
    /// Fails unless the active module is `expected`.
    ///
    /// Sessions that have got a request end. The others stay with their cached responses, and the new module is told of
    /// each as if it were new.
    pub(super) fn reinstall(
        &mut self,
        expected: ModuleHash,
        hash: ModuleHash,
        data_policy: DataPolicy,
        argument: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        let manifest = self.check_reinstall(expected, hash, data_policy)?;
        let changes = self.delete_data_and_init(hash, argument)?;
        let next = ActiveModule { hash, index: self.index, manifest };
        Ok(self.activate_reinstalled(next, changes)?)
    }

    /// Returns the manifest of the module `hash`, if it may replace the active one.
    fn check_reinstall(
        &self,
        expected: ModuleHash,
        hash: ModuleHash,
        data_policy: DataPolicy,
    ) -> Result<Manifest, EarlyExit> {
        // An operator can order the nodes to skip the module's part of an operation (`skip.rs`). The new module's
        // `init` cannot run then, so the reinstall fails.
        if self.operation.skip.is_some() {
            return Err(skip::not_activated().into());
        }
        if self.active.as_ref().map(|active| active.hash) != Some(expected) {
            return Err(NotActivated::NotExpected.into());
        }
        if self.migration.is_some() {
            return Err(Refusal::Superseded.into());
        }
        // The outer error is a fault of this node, and the inner one is a reason not to activate the module.
        let manifest = activation::check(self.base, self.modules, hash, &self.limits.module)??;
        // The data may have been empty when the reinstall was proposed, but commands may have written some since.
        if data_policy == DataPolicy::RequireEmpty && !stored_modules::is_data_empty(self.base)? {
            return Err(NotActivated::NotEmpty.into());
        }
        Ok(manifest)
    }

    /// Deletes the old module's data and timers, and returns the changes of the new module's `init`. Deletes nothing if
    /// there are too many keys, or if `init` fails.
    fn delete_data_and_init(
        &mut self,
        hash: ModuleHash,
        argument: &[u8],
    ) -> Result<CallChanges, EarlyExit> {
        let data = self.first_keys(keys::module_data())?;
        let timers = self.first_keys(keys::timers())?;
        if (data.len() + timers.len()) as u64 > REINSTALL_KEYS_MAX {
            return Err(NotActivated::DataTooLarge { keys_max: REINSTALL_KEYS_MAX }.into());
        }
        // Delete the data first, so that the new module's `init` sees none.
        data.into_iter().for_each(|key| self.module.writes.delete(key));
        let changes = self.call_init(hash, argument).inspect_err(|_| {
            // Restore the data by dropping all writes of the entry. A reinstall is always alone in its entry, so no
            // other operation loses any.
            self.module.writes = Overlay::new();
        })?;
        // Delete the timers only now that `init` has succeeded, so that they never have to be restored.
        timers.into_iter().for_each(|key| self.records.delete(key));
        // The deleted data said which partition this cluster is. So also forget the splits that made it that partition.
        if self.base.get(keys::PAST_SPLITS)?.is_some() {
            self.records.delete(keys::PAST_SPLITS.to_vec());
        }
        Ok(changes)
    }

    /// Makes `next` the active module, commits the `changes` of its `init`, and begins to tell it about the sessions.
    fn activate_reinstalled(
        &mut self,
        next: ActiveModule,
        changes: CallChanges,
    ) -> Result<OperationResult, Fault> {
        let kind = ActivationKind::Reinstall;
        // Finish here if there are no sessions to tell the module about. A cluster below the feature level
        // `PREPARATION` never tells it.
        if self.level < levels::PREPARATION || self.meta.sessions == 0 {
            return self.set_active_module(next, kind, changes);
        }
        // Tell the new module about each existing session. Migrations have a phase for this (`session_replay.rs`), so
        // begin a migration directly in that phase, although no data is migrated.
        let migration = Migration {
            number: 0,
            phase: MigrationPhase::DeliveringEvents,
            direction: MigrationDirection::Prepare,
            from: next.manifest.state_version,
            next,
            // The cursor is the progress through the sessions, of which none is done yet.
            cursor: SessionReplay { kind, last: None, known: None }.to_bytes(),
        };
        self.activate_and_deliver(migration, kind, changes)
    }

    /// Returns the keys of a range. Stops after [`REINSTALL_KEYS_MAX`] and one more.
    fn first_keys(&self, (start, end): KeyRange) -> Result<Vec<Vec<u8>>, Fault> {
        let mut keys = Vec::new();
        self.base.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            keys.push(key.to_vec());
            if keys.len() as u64 > REINSTALL_KEYS_MAX { Visit::Stop } else { Visit::More }
        })?;
        Ok(keys)
    }
}
