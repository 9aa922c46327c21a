//! Activates modules in the simulator: the first one, upgrades, and dry runs of migrations.
//!
//! The simulator applies the same log entries as a cluster.

use std::sync::Arc;

use quorate_core::apply::{MIGRATION_STEPS_MAX, check_migration_step};
use quorate_core::context::{Access, MODULE_DATA};
use quorate_core::entry::{CHUNK_BYTES_MAX, Operation};
use quorate_core::keys;
use quorate_core::limits::Limits;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{
    Export, Manifest, ModuleHash, ModuleRejection, ModuleReturn, Modules as _, Trap,
};
use quorate_core::module_input::{CallHeader, migration_body};
use quorate_core::query;
use quorate_core::records::NotActivated;
use quorate_core::result::{OperationResult, Response};
use quorate_core::stored_modules::hash_of;
use quorate_guest::native::ExportedModule;
use quorate_layout::place::placed_argument;
use quorate_upgrade::background;

use super::{SimMachine, SimResult, clients, failure_of};
use crate::builder;
use crate::failure::{Failure, Problem, StartError};
use crate::native::parse_manifest;
use crate::services::STARTING;

/// An upload takes at most this many entries, and the last one gets all remaining chunks. The time and
/// the random numbers of a test depend on the number of entries. With this limit, they stay the same
/// when a new library makes a large module a little larger.
const UPLOAD_ENTRIES_MAX: u32 = 10;

impl SimMachine {
    /// Initializes the cluster: sets the limits, activates the first module, and starts to accept
    /// sessions.
    pub(crate) fn install(&mut self, code: &[u8], argument: &[u8]) -> Result<(), StartError> {
        let limits = self.limits.clone();
        self.set_limits(limits)?;
        // A module learns from its argument which partition of a service it runs in. `Services::add` passes that place
        // in the thread-local `STARTING`, which is empty for a cluster on its own.
        let placed = STARTING.take().map(|place| placed_argument(&place, argument));
        self.activate(code, placed.as_deref().unwrap_or(argument))?;
        // This entry ends the initialization. Its hash of the initial configuration is arbitrary here.
        let genesis = Operation::GenesisMark { genesis: [1; 32] };
        match self.apply(genesis)?.result() {
            OperationResult::Done => Ok(self.check_invariants("the installation")?),
            other => Err(clients::unexpected("the genesis mark", &other).into()),
        }
    }

    /// Changes the limits of the cluster.
    ///
    /// # Errors
    /// [`StartError::NotActivated`] if the active module exceeds the new limits.
    pub fn set_limits(&mut self, limits: Limits) -> Result<(), StartError> {
        match self.apply(Operation::SetLimits(limits.clone()))?.result() {
            OperationResult::Done => {
                self.limits = limits;
                Ok(())
            }
            OperationResult::NotActivated(why) => Err(not_activated(why, "limits", None)),
            other => Err(clients::unexpected("new limits", &other).into()),
        }
    }

    /// Loads the active module of a restored snapshot, to report errors early.
    pub(crate) fn load_active(&self) -> Result<(), StartError> {
        query::load_active_module(&*self.state, &*self.library)?;
        Ok(())
    }

    /// Runs `M` in place of the active module of a restored snapshot.
    pub(crate) fn replace_active_module<M: ExportedModule>(&self) -> Result<(), StartError> {
        let active = self.active()?;
        let old = active.manifest;
        let new = parse_manifest(M::MANIFEST).map_err(StartError::Snapshot)?;
        if (&new.name, new.state_version) != (&old.name, old.state_version) {
            return Err(StartError::Snapshot(format!(
                "its active module is {} with state version {}, not {} with state version {}",
                old.name, old.state_version, new.name, new.state_version
            )));
        }
        for library in [&self.library, &self.second_library] {
            library.insert::<M>(active.hash).map_err(StartError::Snapshot)?;
        }
        Ok(())
    }

    /// Makes `N`, a module that is compiled into the test, known under the hash of `code`. The simulator runs each
    /// operation twice to check that it is deterministic, and each run looks modules up in its own library.
    pub(crate) fn register<N: ExportedModule>(&self, code: &[u8]) -> Result<(), StartError> {
        for library in [&self.library, &self.second_library] {
            builder::register::<N>(library, code)?;
        }
        Ok(())
    }

    /// Upgrades the module as a cluster does: checks the new module, migrates the data, and
    /// activates the module. To go back to an older module, upgrade to it.
    ///
    /// After an upgrade, timers convert rows and fill staged indexes as time [advances](SimMachine::advance). If such
    /// work of an earlier upgrade is unfinished, and the new module depends on it, this function completes it first.
    ///
    /// # Errors
    /// [`StartError::NotActivated`] or [`StartError::LosesData`]. The old module then stays active, and its data is
    /// unchanged. [`Problem::UnreadableData`] if the new module cannot decode all values.
    pub fn upgrade(&mut self, code: &[u8], argument: &[u8]) -> Result<(), StartError> {
        match self.try_upgrade(code, argument) {
            Err(StartError::NotActivated { why, .. }) if background::is_too_early(&why) => {
                self.finish_background_work()?;
                self.try_upgrade(code, argument)
            }
            result => result,
        }
    }

    /// Fires the timers that convert rows and fill staged indexes, until this work ends or fails.
    fn finish_background_work(&mut self) -> Result<(), Problem> {
        while let Some(timer) =
            background::timers(&*self.state)?.into_iter().find(|timer| !timer.has_failed)
        {
            self.fire(timer.due_us, timer.name)?;
        }
        Ok(())
    }

    /// Makes one attempt at [`SimMachine::upgrade`].
    fn try_upgrade(&mut self, code: &[u8], argument: &[u8]) -> Result<(), StartError> {
        let hash = hash_of(code);
        let before = Arc::clone(&self.state);
        let was_stored = before.0.contains_key(&keys::module(hash));
        if let Err(error) = self.activate(code, argument) {
            // Remove the code that this attempt has uploaded, so that the state can be compared with the old one.
            if !was_stored {
                self.apply(Operation::RemoveModule { hash })?;
            }
            self.check_unchanged(&before)?;
            return Err(error);
        }
        self.check_all_data()?;
        Ok(self.check_invariants("the upgrade")?)
    }

    /// Checks that a failed upgrade has left no trace, once its upload is removed.
    fn check_unchanged(&self, before: &InMemoryState) -> Result<(), StartError> {
        if without_meta(&self.state) != without_meta(before) {
            return Err(StartError::Problem(Problem::Inconsistent(
                "a failed upgrade changed the data".to_owned(),
            )));
        }
        Ok(())
    }

    /// Lets later upgrades go on despite the objection with the name `place`, such as `"cards.remark"` or
    /// `"unrun-init"`, as `quorate module deploy --accept` does.
    pub fn accept_change(&mut self, place: &str) {
        self.accepted.push(place.to_owned());
    }

    /// Uploads a module, activates it, and runs all steps of its migration.
    fn activate(&mut self, code: &[u8], argument: &[u8]) -> Result<(), StartError> {
        let hash = hash_of(code);
        let expected = query::active_module(&*self.state)?.map(|active| active.hash);
        if expected == Some(hash) {
            // The module is already active. A cluster proposes nothing then.
            return Ok(());
        }
        self.admit(hash, code)?;
        self.upload(hash, code)?;
        self.run_activation(expected, hash, argument)
    }

    /// Fails if a node would refuse the module.
    fn admit(&self, hash: ModuleHash, code: &[u8]) -> Result<(), StartError> {
        let bytes_max = self.limits.module.module_bytes_max;
        if code.len() as u64 > bytes_max {
            let why = NotActivated::Rejected(ModuleRejection {
                code: "module-too-large",
                detail: format!(
                    "the module is {} bytes, the cluster allows {bytes_max}",
                    code.len()
                ),
            });
            return Err(not_activated(why, "", None));
        }
        if let Err(rejected) = self.library.load(hash, code, &self.limits.module)? {
            return Err(not_activated(NotActivated::Rejected(rejected), "", None));
        }
        Ok(())
    }

    /// Stores the code in the replicated data, in chunks. Empty code is one empty chunk.
    fn upload(&mut self, hash: ModuleHash, code: &[u8]) -> Result<(), StartError> {
        let chunks: Vec<&[u8]> = match code {
            [] => vec![code],
            code => code.chunks(CHUNK_BYTES_MAX).collect(),
        };
        let total = u32::try_from(chunks.len()).expect("a module is limited in bytes");
        let operation = |(number, bytes): (u32, &[u8])| Operation::ModuleChunk {
            hash,
            number,
            total,
            bytes: bytes.to_vec(),
        };
        let mut remaining = (0..).zip(chunks).map(operation);
        for entry in 1..=total.min(UPLOAD_ENTRIES_MAX) {
            let operations = if entry < UPLOAD_ENTRIES_MAX {
                remaining.by_ref().take(1).collect()
            } else {
                remaining.by_ref().collect()
            };
            match self.apply_entry(operations, &[])?.result() {
                OperationResult::Stored => {}
                other => return Err(clients::unexpected("a chunk", &other).into()),
            }
        }
        Ok(())
    }

    /// Activates an uploaded module. `expected` is the module that is active now, or `None` in a new cluster.
    fn run_activation(
        &mut self,
        expected: Option<ModuleHash>,
        hash: ModuleHash,
        argument: &[u8],
    ) -> Result<(), StartError> {
        let hook = match expected {
            None => "quorate_init",
            Some(_) => "the migration",
        };
        let mut operation = Operation::Activate { expected, hash, argument: argument.to_vec() };
        if expected.is_some() {
            self.check_keys_on_partitions(hash)?;
            operation = self.check_activation(hash, operation, argument)?;
        }
        let mut applied = self.apply(operation)?;
        // A long migration takes several steps, each in an entry of its own.
        let outcome = loop {
            match applied.result() {
                OperationResult::Stepped { next: Some(number) } => {
                    applied = self.apply(Operation::MigrationStep { number })?;
                }
                OperationResult::Activated { .. } => break Ok(()),
                OperationResult::NotActivated(why) => {
                    break Err(not_activated(why, hook, applied.detail()));
                }
                other => return Err(clients::unexpected("an activation", &other).into()),
            }
        };
        // A migration takes further steps after its outcome: it undoes its writes if it has failed, and delivers the
        // events that had to wait for it.
        while let Some(migration) = query::migration(&*self.state)? {
            let number = migration.number;
            self.apply(Operation::MigrationStep { number })?;
        }
        outcome
    }

    /// Runs the module's migration between two state versions, even if the manifest does not list
    /// it. All changes are dropped afterwards.
    ///
    /// # Errors
    /// The inner error if the migration fails.
    pub fn dry_run_migration(&mut self, from: u32, to: u32, argument: &[u8]) -> SimResult<()> {
        let export = if to < from { Export::MigrateDown } else { Export::Migrate };
        let before = Arc::clone(&self.state);
        let migrated = self.migrate_in_steps(export, from, to, argument);
        self.state = before;
        migrated
    }

    /// Runs the steps of a migration between two state versions, without log entries. Their writes go directly into
    /// the state, so that each step sees those of the previous ones.
    fn migrate_in_steps(
        &mut self,
        export: Export,
        from: u32,
        to: u32,
        argument: &[u8],
    ) -> SimResult<()> {
        let header = CallHeader {
            time_us: self.now_us + 1,
            index: self.index + 1,
            seed: self.entry_seed(self.index + 1),
            ..CallHeader::default()
        };
        let fuel = self.limits.module.fuel_per_command;
        // The bytes with which the previous step has said where to continue.
        let mut cursor = Vec::new();
        for number in 0..MIGRATION_STEPS_MAX {
            let (tag, body) = migration_body(from, to, number, &cursor);
            let input = header.input(tag, |input| {
                input.extend_from_slice(&body);
                input.extend_from_slice(argument);
            });
            let mut call =
                self.record_outside_log("a migration", export, &input, fuel, Access::Writes)?;
            // A step that asks for another one must follow rules, such as setting no timer. As on a node, it traps if
            // it breaks one.
            call.outcome = check_migration_step(export, call.outcome, &call.effects);
            if let Some(failure) = failure_of(&call) {
                return Ok(Err(failure));
            }
            // The migration is complete unless it asks for another step.
            let Ok(ModuleReturn::NextStep(next)) = call.outcome else {
                return Ok(Ok(()));
            };
            // In the state, each key of the module begins with the byte `MODULE_DATA`.
            let with_prefix =
                |(key, value): (Vec<u8>, _)| ([&[MODULE_DATA][..], &key].concat(), value);
            let writes = call.writes.into_iter().map(with_prefix);
            Arc::make_mut(&mut self.state).write(writes);
            cursor = next;
        }
        // As on a node, a migration with too many steps fails as if it was out of fuel.
        Ok(Err(Failure::of_trap(Trap::OutOfFuel, None)))
    }

    /// Returns the manifest of the active module.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn manifest(&self) -> Result<Manifest, Problem> {
        Ok(self.active()?.manifest)
    }

    /// Returns the current limits of the cluster.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }
}

/// Returns all keys and values, except the record that every entry changes.
fn without_meta(state: &InMemoryState) -> impl PartialEq + '_ {
    let all = state.0.iter();
    all.filter(|(key, _)| key.as_slice() != keys::META).collect::<Vec<_>>()
}

/// Describes a refused activation. `hook` names the function of the module that may have failed, and is empty if
/// none has run. `detail` describes a trap.
pub(super) fn not_activated(why: NotActivated, hook: &str, detail: Option<&str>) -> StartError {
    let mut text = why.explain(hook);
    if let (NotActivated::Failed(Response::Trapped(_)), Some(detail)) = (&why, detail) {
        text = format!("{text} ({detail})");
    }
    StartError::NotActivated { slug: why.slug(), text, why: Box::new(why) }
}
