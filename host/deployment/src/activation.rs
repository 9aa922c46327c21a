//! Activates modules. Once the nodes have compiled a module, one log entry activates it.
//!
//! If the new module has a different *state version*, the version of its data format, this entry begins a migration.
//! The migration may need further entries, its *steps*.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{ActivationOutcome, Mode};
use quorate_core::entry::{DataPolicy, Operation};
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::{
    ActivationKind, ActiveModule, Migration, MigrationDirection, NotActivated,
};
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::state::StateView;
use quorate_core::{query, stored_modules};
use quorate_gateway::{ProposalHold, Proposed};
use quorate_upgrade::Rebuild;

use crate::check::candidate::modules_logging_to;
use crate::compile::readiness::Quorum;
use crate::error::{ActivationFailure, Error};
use crate::log::ModuleLog;
use crate::manager::ModuleManager;
use crate::verdict::Terms;
use crate::verification::VerificationPlan;

/// Interval at which `wait_until_not_migrating` looks at the state again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActivationRequest {
    /// A module whose chunks are all stored.
    pub hash: ModuleHash,
    /// Says whether the existing data is kept, deleted, or must be empty.
    pub mode: Mode,
    /// The module that must be active, or nothing is done. `None` accepts any module.
    pub expected: Option<ModuleHash>,
    /// The nodes that must have compiled the module.
    pub quorum: Quorum,
    /// Time to wait for them.
    pub wait: Duration,
    /// The argument of the module's `init` or `migrate`.
    pub argument: Vec<u8>,
    pub terms: Terms,
}

impl ActivationRequest {
    /// Refuses a reinstall of the active module, which would keep the data. A repeat passes, so that it learns of its
    /// success: it still expects the module that its first attempt has replaced.
    pub(crate) fn check_reinstall(&self, state: &dyn StateView) -> Result<(), Error> {
        if self.mode != Mode::Reinstall
            || query::active_module(state)?.is_none_or(|active| active.hash != self.hash)
        {
            return Ok(());
        }
        let is_repeat = stored_modules::activations(state)?.last().is_some_and(|(_, last)| {
            last.kind == ActivationKind::Reinstall
                && self.expected.is_some()
                && last.replaced == self.expected
        });
        if !is_repeat {
            return Err(Error::ReinstallOfActive);
        }
        // Activating the active module would abort the migration.
        if query::migration(state)?.is_some_and(|running| running.next.hash != self.hash) {
            return Err(Error::Migrating);
        }
        Ok(())
    }

    /// Refuses a request for the target of a running migration, if that migration does not do what is requested: it
    /// keeps the data, and it has its argument already. A request without an argument only waits for it.
    pub(crate) fn check_may_join(&self, state: &dyn StateView) -> Result<(), Error> {
        let is_target =
            query::migration(state)?.is_some_and(|running| running.next.hash == self.hash);
        let is_inactive =
            query::active_module(state)?.is_some_and(|active| active.hash != self.hash);
        if !is_target || !is_inactive {
            return Ok(());
        }
        if matches!(self.mode, Mode::Install | Mode::Reinstall) {
            return Err(Error::Migrating);
        }
        let differs = query::migration_argument(state)?.is_some_and(|used| used != self.argument);
        if differs && !self.argument.is_empty() {
            return Err(Error::OtherArgument);
        }
        Ok(())
    }
}

/// The active module after an [`ActivationRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActivatedModule {
    pub hash: ModuleHash,
    /// Index of the entry that activated it.
    pub index: u64,
    pub outcome: ActivationOutcome,
    /// The warnings of the check that has allowed this request's activation.
    pub warnings: Vec<String>,
}

/// The kind of log entry that activates a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActivationMethod {
    /// Keeps the data, and migrates it if the state version differs. Also activates the first module of a cluster.
    Change,
    /// Calls `init`, as for a new cluster.
    Reinstall(DataPolicy),
}

/// The permission to propose an activation.
#[derive(Debug)]
pub(crate) struct Permit {
    /// While the hold exists, the gateway proposes nothing else. So the checked data cannot change.
    pub(crate) hold: Option<ProposalHold>,
    pub(crate) rebuild: Rebuild,
    pub(crate) warnings: Vec<String>,
    /// The invariants that must run again on the converted data (`verification.rs`).
    pub(crate) verification: VerificationPlan,
}

impl Permit {
    pub(crate) const UNCHECKED: Self = Self {
        hold: None,
        rebuild: Rebuild::Unproven,
        warnings: Vec::new(),
        verification: VerificationPlan::NONE,
    };
}

impl ModuleManager {
    /// Activates a stored module on every node at the same log index, without a verdict. Operators get
    /// [`ModuleManager::check_and_activate`].
    ///
    /// If several requests expect the same active module, one of them succeeds. During a migration
    /// there are three cases: a request for its target waits for the end, a request for the active
    /// module aborts the migration, and a request for any other module fails.
    ///
    /// # Errors
    /// See [`Error`]. Not cancel-safe: the module may still be activated.
    pub async fn activate(&self, request: &ActivationRequest) -> Result<ActivatedModule, Error> {
        self.activate_after(request, std::future::ready(Ok(Permit::UNCHECKED))).await
    }

    /// Like [`ModuleManager::activate`], but awaits `permit` as the last step before the proposal.
    pub(crate) async fn activate_after(
        &self,
        request: &ActivationRequest,
        permit: impl Future<Output = Result<Permit, Error>>,
    ) -> Result<ActivatedModule, Error> {
        // Protect the stored module from removal for a while, because it is not active yet.
        self.mark_in_use(request.hash);
        let activation_guard = self.activation_turn.lock().await;
        self.confirm_leader().await?;
        let view = self.deps.state.view();
        let active = query::active_module(&*view)?;
        let migration = query::migration(&*view)?;
        request.check_may_join(&*view)?;
        request.check_reinstall(&*view)?;
        drop(view);

        if let (Some(active), Some(migration)) = (&active, migration) {
            drop(activation_guard);
            return self.activate_during_migration(request.hash, active, &migration).await;
        }
        if let Some(active) = &active {
            if active.hash == request.hash {
                return Ok(ActivatedModule::new(active, ActivationOutcome::AlreadyActive));
            }
            if request.expected.is_some_and(|expected| expected != active.hash) {
                return Err(Error::Superseded { active: active.hash });
            }
        }

        // Refuse a module that cannot be activated before anything enters the log.
        self.refuse_during_split()?;
        let code = self.code(request.hash).await?;
        let limits = query::limits(&*self.deps.state.view())?;
        let (_, manifest) = self.check_admission(code, &limits).await?;
        let method = self.activation_method(request.mode, active.as_ref(), &manifest)?;
        self.wait_until_ready(request.hash, request.quorum, request.wait).await?;

        // The operation has no effect if a different module is active when it is applied.
        let expected = active.map(|active| active.hash);
        let operation = method.operation(expected, request.hash, request.argument.clone());
        let hook_name = hook(&operation);
        let Permit { hold, rebuild, warnings, verification } = permit.await?;
        let invariants = verification.names(&request.terms);
        let proposed = self.propose_activation(operation, hold, rebuild, invariants).await?;
        // The entry may have begun a migration. Release the lock before waiting for its end, so that another request
        // can abort it.
        drop(activation_guard);
        let activated = self.activation_result(request.hash, hook_name, proposed).await?;
        if activated.outcome == ActivationOutcome::AlreadyActive {
            // Another request has activated the module, and may have kept the data.
            request.check_reinstall(&*self.deps.state.view())?;
        }
        Ok(ActivatedModule { warnings, ..activated })
    }

    /// Proposes `operation` with the description of the indexes and the invariants to verify. Remembers the data for a
    /// rollback.
    async fn propose_activation(
        &self,
        operation: Operation,
        hold: Option<ProposalHold>,
        rebuild: Rebuild,
        invariants: Vec<String>,
    ) -> Result<Proposed, Error> {
        let deps = Arc::clone(&self.deps);
        let describe = move || {
            let modules =
                modules_logging_to(Arc::clone(&deps.engine), ModuleLog::new(deps.driver.clone()));
            let view: Arc<dyn StateView> = deps.state.view();
            rebuild.describe(operation, &view, &*modules)
        };
        let operation = self.deps.driver.blocking(describe).await?;
        let operation = self.with_verification(operation, invariants).await?;
        let history = self.history();
        self.deps.driver.blocking(move || history.remember_active_module()).await?;
        self.propose_during(hold, operation).await
    }

    /// Turns the result of the applied entry into the answer, and waits for a migration that it has begun. `hook_name`
    /// names the module's code that the entry has called, for error messages.
    async fn activation_result(
        &self,
        hash: ModuleHash,
        hook_name: &str,
        proposed: Proposed,
    ) -> Result<ActivatedModule, Error> {
        match proposed.result {
            OperationResult::Activated { hash } => Ok(ActivatedModule {
                hash,
                index: proposed.index,
                outcome: ActivationOutcome::Activated,
                warnings: Vec::new(),
            }),
            // The entry has run the first step of a migration, and more steps follow.
            OperationResult::Stepped { .. } => self.wait_for_migration(hash, proposed.index).await,
            OperationResult::NotActivated(NotActivated::NotExpected) => {
                match self.active_module()? {
                    // A different leader or operator has activated the same module meanwhile.
                    Some(active) if active.hash == hash => {
                        Ok(ActivatedModule::new(&active, ActivationOutcome::AlreadyActive))
                    }
                    Some(active) => Err(Error::Superseded { active: active.hash }),
                    None => Err(Error::Busy),
                }
            }
            OperationResult::NotActivated(NotActivated::Rejected(rejected)) => Err(rejected.into()),
            OperationResult::NotActivated(why) => {
                let logged = self.deps.module_log.failed_activation(proposed.index);
                Err(Error::NotActivated(ActivationFailure::new(&why, hook_name, logged)))
            }
            // A migration to a different module has begun meanwhile.
            OperationResult::Refused(Refusal::Superseded) => Err(Error::Migrating),
            _ => {
                // A split may have begun meanwhile.
                self.refuse_during_split()?;
                Err(Error::Busy)
            }
        }
    }

    /// Waits for the migration if `hash` is its target, and aborts it if `hash` is the active module. Otherwise fails.
    async fn activate_during_migration(
        &self,
        hash: ModuleHash,
        active: &ActiveModule,
        migration: &Migration,
    ) -> Result<ActivatedModule, Error> {
        if migration.next.hash == hash {
            return self.wait_for_migration(hash, migration.next.index).await;
        }
        if active.hash != hash {
            return Err(Error::Migrating);
        }
        let proposed = self.propose_abort(hash).await?;
        self.wait_until_not_migrating().await?;
        let Some(now_active) = self.active_module()? else { return Err(Error::Busy) };
        if now_active.hash != hash {
            return Err(Error::Superseded { active: now_active.hash });
        }
        let outcome = match proposed.result {
            OperationResult::Stepped { .. } => ActivationOutcome::MigrationAborted,
            // The migration failed before the abort was applied.
            _ => ActivationOutcome::AlreadyActive,
        };
        Ok(ActivatedModule::new(&now_active, outcome))
    }

    /// Aborts the running migration, by activating the active module again.
    pub(crate) async fn propose_abort(&self, active: ModuleHash) -> Result<Proposed, Error> {
        let argument = Vec::new();
        self.propose(Operation::Activate { expected: Some(active), hash: active, argument }).await
    }

    /// Waits for the end of the migration to `hash`, which began at entry `began_at`, and returns its outcome. This
    /// also works if the leader changes meanwhile.
    async fn wait_for_migration(
        &self,
        hash: ModuleHash,
        began_at: u64,
    ) -> Result<ActivatedModule, Error> {
        self.wait_until_not_migrating().await?;
        let active = self.active_module()?;
        if let Some(active) = &active
            && active.hash == hash
        {
            return Ok(ActivatedModule::new(active, ActivationOutcome::Activated));
        }
        // The migration has not succeeded. If it has failed, this node's module log usually has the reason.
        let mut failures = self.deps.module_log.failed_activations();
        failures.retain(|failed| failed.module == hash && failed.index > began_at);
        if let Some(newest_failure) = failures.pop() {
            return Err(Error::NotActivated(newest_failure.into()));
        }
        if let Some(active) = active
            && active.index > began_at
        {
            return Err(Error::Superseded { active: active.hash });
        }
        // An operator has aborted the migration, or this node has not seen why it failed. `Busy` would not do here:
        // the client would try again, and repeat the migration.
        Err(Error::MigrationAborted)
    }

    pub(crate) async fn wait_until_not_migrating(&self) -> Result<(), Error> {
        let mut step = self.deps.apply_status.migration_step();
        loop {
            let ended = step.wait_for(Option::is_none).await;
            ended.map_err(|_| Error::NotRunning)?;
            // `ApplyStatus` shows a new migration a moment later than the state. So only the state proves the end.
            if query::migration(&*self.deps.state.view())?.is_none() {
                return Ok(());
            }
            self.deps.driver.sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn active_module(&self) -> Result<Option<ActiveModule>, Error> {
        Ok(query::active_module(&*self.deps.state.view())?)
    }

    /// Chooses how `next` can replace `active`. Refuses an activation that every node would refuse,
    /// before it is in the log.
    pub(crate) fn activation_method(
        &self,
        mode: Mode,
        active: Option<&ActiveModule>,
        next: &Manifest,
    ) -> Result<ActivationMethod, Error> {
        let Some(active) = active else {
            return Ok(ActivationMethod::Change);
        };
        let active = &active.manifest;
        // `mode` is the operator's choice. `Reinstall` deletes the data, `Install` requires that there is none, and
        // `Upgrade` keeps it. `Auto` is usually an upgrade.
        let is_empty = || stored_modules::is_data_empty(&*self.deps.state.view());
        let into_empty_store = ActivationMethod::Reinstall(DataPolicy::RequireEmpty);
        match mode {
            Mode::Reinstall => Ok(ActivationMethod::Reinstall(DataPolicy::Delete)),
            Mode::Install if is_empty()? => Ok(into_empty_store),
            Mode::Install => Err(Error::NotEmpty { active: active.name.clone() }),
            // A module with a different name cannot use the data, but it may take over an empty store.
            Mode::Auto if active.name != next.name && is_empty()? => Ok(into_empty_store),
            Mode::Auto | Mode::Upgrade => match MigrationDirection::between(active, next) {
                Ok(_) => Ok(ActivationMethod::Change),
                Err(NotActivated::NoMigration { from, to }) => Err(Error::NoMigration {
                    name: next.name.clone(),
                    version: next.version.clone(),
                    from,
                    to,
                }),
                // The only other error says that the names of the modules differ.
                Err(_) => {
                    Err(Error::OtherName { active: active.name.clone(), name: next.name.clone() })
                }
            },
        }
    }
}

impl ActivatedModule {
    fn new(active: &ActiveModule, outcome: ActivationOutcome) -> Self {
        Self { hash: active.hash, index: active.index, outcome, warnings: Vec::new() }
    }
}

impl ActivationMethod {
    /// Returns the log operation that activates `hash`. `expected` is the active module, or `None` if there is none.
    pub(crate) fn operation(
        self,
        expected: Option<ModuleHash>,
        hash: ModuleHash,
        argument: Vec<u8>,
    ) -> Operation {
        match (self, expected) {
            (Self::Reinstall(data_policy), Some(expected)) => {
                Operation::Reinstall { expected, hash, data_policy, argument }
            }
            _ => Operation::Activate { expected, hash, argument },
        }
    }
}

/// Names the module's code that `operation` calls, for error messages.
pub(crate) fn hook(operation: &Operation) -> &'static str {
    match operation {
        Operation::Reinstall { .. } | Operation::Activate { expected: None, .. } => "quorate_init",
        _ => "its migration",
    }
}
