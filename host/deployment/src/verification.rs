//! The *verification*: runs the new module's invariants on the data that a conversion really activates.
//!
//! The check runs them on a copy while commands go on, so it misses the newest rows. An invariant is one function over
//! all data, and cannot check these rows alone. So each invariant that has held on the copy runs again while commands
//! wait:
//!
//! 1. The activation names the invariants, so a new leader knows them too.
//! 2. `core` converts the data, and stops in [`MigrationPhase::Verifying`].
//! 3. The leader runs the invariants, outside the log. It then proposes the next step, or aborts the migration.
//!
//! A cluster below [`levels::VERIFICATION`] has no such phase. Its leader instead converts a copy of the newest data
//! before the activation, while the gateway holds back all proposals.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::ExpectedPause;
use quorate_core::entry::{Entry, Operation};
use quorate_core::levels;
use quorate_core::module::ModuleHash;
use quorate_core::query::{self, QueryTarget};
use quorate_core::records::{Migration, MigrationPhase};
use quorate_core::result::OperationResult;
use quorate_core::state::Fault;
use quorate_upgrade::{
    Findings, Invariants, Supervisor, TRIAL_INDEX, TrialState as _, ValidInvariant,
};

use crate::check::candidate::{Candidate, modules_logging_to};
use crate::check::scratch_state::ScratchState;
use crate::{
    ActivationFailure, Error, FailedActivation, ManagerDeps, ModuleLog, ModuleManager, Terms,
};

/// The error code of a deployment whose verification has failed.
const FAILURE_CODE: &str = "module-migration-failed";
/// Time for a verification during a hold. After a longer one, the leader would count as stalled.
const HELD_TIME_MAX: Duration = Duration::from_secs(4);

/// The invariants that have held on the converted copy of a check.
#[derive(Debug, Clone, Default)]
pub(crate) struct VerificationPlan(Vec<ValidInvariant>);

impl VerificationPlan {
    pub(crate) const NONE: Self = Self(Vec::new());

    /// The plan is empty unless the activation converts the data.
    pub(crate) fn new(candidate: &Candidate, findings: &Findings) -> Self {
        let from = candidate.active.as_ref().map(|active| active.manifest.state_version);
        let converts = candidate.keeps_data
            && from.is_some_and(|from| from != candidate.manifest.state_version);
        if converts { Self(findings.valid_invariants.clone()) } else { Self::NONE }
    }

    pub(crate) fn names(&self, terms: &Terms) -> Vec<String> {
        self.required_by(terms).map(|invariant| invariant.name.clone()).collect()
    }

    /// Adds the time of the verification to the pause of the conversion.
    pub(crate) fn add_to(&self, pause: ExpectedPause, terms: &Terms) -> ExpectedPause {
        let took: Duration = self.required_by(terms).map(|invariant| invariant.took).sum();
        ExpectedPause { milliseconds: pause.milliseconds + took.as_millis() as u64, ..pause }
    }

    /// Leaves out the invariants that the operator allows to fail.
    fn required_by(&self, terms: &Terms) -> impl Iterator<Item = &ValidInvariant> {
        self.0.iter().filter(move |invariant| !invariant.may_fail(&terms.accepted))
    }
}

impl ModuleManager {
    /// Returns the operation that has the effect of `activation` only if `invariants` hold on the converted data.
    /// Nothing else may be proposed from this call until the returned operation is.
    pub(crate) async fn with_verification(
        &self,
        activation: Operation,
        invariants: Vec<String>,
    ) -> Result<Operation, Error> {
        if invariants.is_empty() {
            return Ok(activation);
        }
        if query::levels(&*self.deps.state.view())?.core < levels::VERIFICATION {
            self.verify_during_hold(activation.clone(), invariants).await?;
            return Ok(activation);
        }
        Ok(match activation {
            Operation::Activate { expected: Some(expected), hash, argument } => {
                let description = None;
                Operation::ActivateVerified { expected, hash, argument, description, invariants }
            }
            Operation::ActivateDescribed { expected, hash, argument, description } => {
                let description = Some(description);
                Operation::ActivateVerified { expected, hash, argument, description, invariants }
            }
            // An installation converts no data.
            other => other,
        })
    }

    async fn verify_during_hold(
        &self,
        activation: Operation,
        invariants: Vec<String>,
    ) -> Result<(), Error> {
        let deadline = self.deps.driver.now() + HELD_TIME_MAX;
        let verifier =
            Verifier::new(&self.deps, move |deps: &ManagerDeps| deps.driver.now() < deadline);
        match self.deps.driver.blocking(move || verifier.run(activation, &invariants)).await? {
            Outcome::Passed => Ok(()),
            Outcome::Failed(message) => {
                Err(Error::NotActivated(ActivationFailure { code: FAILURE_CODE, message }))
            }
            Outcome::Stopped => Err(Error::CheckUnfinished(
                "invariants on this much data need all nodes to run the same release",
            )),
        }
    }

    /// Proposes the next step of the running migration. If that migration awaits its verification, first runs the
    /// invariants, and aborts it if one fails. An earlier leader may have begun the migration.
    ///
    /// # Errors
    /// If no step was applied. The caller tries again as long as this node leads, and a migration runs.
    pub async fn continue_migration(&self) -> Result<(), Error> {
        let Some(migration) = query::migration(&*self.deps.state.view())? else {
            return Err(Error::Busy);
        };
        let number = migration.number;
        // The gateway must learn about the requests and timers of the step, so it proposes the step.
        let step = Operation::MigrationStep { number };
        if migration.phase != MigrationPhase::Verifying {
            return self.propose(step).await.map(drop);
        }

        let invariants = query::migration_invariants(&*self.deps.state.view())?;
        // An operator's abort changes the number of the next step.
        let verifier = Verifier::new(&self.deps, move |deps: &ManagerDeps| {
            deps.gateway.is_serving()
                && *deps.apply_status.migration_step().borrow() == Some(number)
        });
        let lines = verifier.module_log.clone();
        let tried_step = step.clone();
        let outcome =
            self.deps.driver.blocking(move || verifier.run(tried_step, &invariants)).await;
        if query::migration(&*self.deps.state.view())?.as_ref() != Some(&migration) {
            return Err(Error::Busy);
        }
        let message = match outcome {
            Ok(Outcome::Passed) => return self.propose(step).await.map(drop),
            Ok(Outcome::Stopped) => return Err(Error::Busy),
            Ok(Outcome::Failed(message)) => message,
            // Commands would wait for ever if the leader kept trying.
            Err(fault) => format!("the invariants could not run: {fault}"),
        };
        self.abort_unverified(migration.next.hash, message, &lines).await
    }

    /// Aborts the migration to `module`, and records the reason for the request that waits for it.
    async fn abort_unverified(
        &self,
        module: ModuleHash,
        message: String,
        lines: &ModuleLog,
    ) -> Result<(), Error> {
        let Some(active) = self.active_module()? else { return Err(Error::Busy) };
        let index = self.propose_abort(active.hash).await?.index;
        tracing::error!(index, why = %message, "module not activated");
        let failed =
            FailedActivation { index, module, code: FAILURE_CODE, message, lines: Vec::new() };
        self.deps.module_log.add_failed_trial(failed, None, lines);
        self.deps.metrics.count_upgrade_outcome(FAILURE_CODE);
        Ok(())
    }
}

enum Outcome {
    Passed,
    /// The string is the message for the operator.
    Failed(String),
    Stopped,
}

/// A single run of the invariants.
struct Verifier<F> {
    deps: Arc<ManagerDeps>,
    /// A log of its own, so that no query's panic is taken for that of an invariant.
    module_log: ModuleLog,
    is_wanted: F,
}

impl<F: Fn(&ManagerDeps) -> bool + Send + Sync + 'static> Verifier<F> {
    fn new(deps: &Arc<ManagerDeps>, is_wanted: F) -> Self {
        Self { deps: Arc::clone(deps), module_log: ModuleLog::new(deps.driver.clone()), is_wanted }
    }

    /// Applies `operation` and the following steps to a copy of the newest state, and runs the invariants on the data
    /// that the first command would see. By then, the module knows of the sessions that have ended meanwhile. Blocks.
    fn run(self, mut operation: Operation, names: &[String]) -> Result<Outcome, Fault> {
        let modules = modules_logging_to(Arc::clone(&self.deps.engine), self.module_log.clone());
        let copy = ScratchState::new(self.deps.state.view());
        loop {
            if !self.goes_on(0) {
                return Ok(Outcome::Stopped);
            }
            // An entry with the time 0 advances the replicated clock by only a microsecond.
            let seed = self.deps.driver.random();
            let entry = Entry { time_us: 0, seed, operations: vec![operation] };
            let applied = copy.apply(&*modules, TRIAL_INDEX, &entry, &[])?;
            if let [OperationResult::NotActivated(why)] = &applied.results[..] {
                return Ok(Outcome::Failed(why.explain("its migration")));
            }
            let Some(next) = query::migration(&copy)?.filter(Migration::holds_events) else {
                break;
            };
            operation = Operation::MigrationStep { number: next.number };
        }

        let target = QueryTarget::of(&copy, TRIAL_INDEX, 0)?;
        let target = target.ok_or_else(|| Fault::new("no module is active after a migration"))?;
        let supervisor: Arc<dyn Supervisor> = Arc::new(self);
        let invariants = Invariants::new(&*modules, copy.view(), target, Arc::clone(&supervisor))?;
        for name in names {
            let Some(failure) = invariants.failure(name)? else { continue };
            // An invariant that was stopped has failed, but that says nothing about the data.
            if !supervisor.goes_on(0) {
                return Ok(Outcome::Stopped);
            }
            return Ok(Outcome::Failed(format!(
                "the invariant {name} held during the check, but fails on the newest data: {failure}"
            )));
        }
        Ok(Outcome::Passed)
    }
}

impl<F: Fn(&ManagerDeps) -> bool + Send + Sync + 'static> Supervisor for Verifier<F> {
    fn goes_on(&self, _values: u64) -> bool {
        (self.is_wanted)(&self.deps)
    }

    fn last_panic(&self) -> Option<String> {
        self.module_log.last_panic()
    }
}
