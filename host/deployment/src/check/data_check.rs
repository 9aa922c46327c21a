//! Runs the check of [`quorate_upgrade`] on a node: lends it threads, and reports its findings to operators.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::{CheckStage, DataCheckReport, ExpectedPause, Objection};
use quorate_core::entry::Operation;
use quorate_core::key::Key;
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::stored_modules::is_data_empty;
use quorate_engine::THREAD_STACK_BYTES;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::disk::Disk;
use quorate_upgrade::{
    Check, Findings, Rebuild, Reversed, Scope, Stage, Supervisor, TrialState, WrittenCollections,
};

use super::candidate::{CompiledCandidate, Watcher};
use super::scratch_state::ScratchState;
use crate::course::Direction;
use crate::error::Error;
use crate::log::ModuleLog;
use crate::verdict::DataVerdict;
use crate::verification::VerificationPlan;

/// Each thread needs an instance from the engine's pool.
const THREADS_MAX: usize = 8;

/// The code of an earlier module cannot change.
const ROLLBACK_HINT: &str =
    "correct such rows with `quorate data`, and roll back again; or deploy a corrected module";

/// The data for a check. [`Check`] explains the fields.
#[derive(Clone, Copy)]
pub(crate) struct CheckedData<'a> {
    pub(crate) copy: &'a ScratchState,
    pub(crate) written: &'a WrittenCollections,
    pub(crate) scope: Scope<'a>,
    pub(crate) rebuild: &'a Rebuild,
    pub(crate) reversed: &'a Reversed,
}

/// The copy on which a check converts the data back.
struct CopyForWayBack<'a> {
    state: ScratchState,
    /// `None` if the copy must stay in memory.
    disk: Option<&'a Arc<dyn Disk>>,
}

impl TrialState for CopyForWayBack<'_> {
    fn view(&self) -> Arc<dyn StateView> {
        self.state.view()
    }

    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        self.state.write(writes);
    }

    fn make_room(&self) -> Result<(), Fault> {
        match self.disk {
            Some(disk) if self.state.is_large() => self.state.move_to_disk(disk),
            _ => Ok(()),
        }
    }
}

impl CompiledCandidate<'_> {
    /// Returns the operation that activates the candidate in `state`.
    pub(crate) fn operation(
        &self,
        state: &Arc<dyn StateView>,
        rebuild: &Rebuild,
    ) -> Result<Operation, Fault> {
        rebuild.describe(self.candidate.operation.clone(), state, &*self.modules)
    }

    /// Returns `None` if the candidate has no check. Fails with [`Error::Busy`] if the watcher stops the work.
    ///
    /// The check of a way back changes the copy, except in a dry run, which goes on with it.
    pub(crate) fn check_data(&self, data: CheckedData<'_>) -> Result<Option<Findings>, Error> {
        let copy = if matches!(data.scope, Scope::Everything) {
            CopyForWayBack { state: ScratchState::new(data.copy.view()), disk: None }
        } else {
            CopyForWayBack { state: data.copy.clone(), disk: Some(&self.deps.disk) }
        };
        let findings = self.with_check(data, |check| check.run(&copy))?;
        if self.is_cancelled() { Err(Error::Busy) } else { Ok(findings) }
    }

    /// Returns the verdict for the result of [`Self::check_data`]. `before` is the data that the candidate would get.
    pub(crate) fn data_verdict(
        &self,
        findings: Option<&Findings>,
        before: &dyn StateView,
        pause: ExpectedPause,
    ) -> Result<DataVerdict, Fault> {
        let mut verdict = DataVerdict { pause, ..DataVerdict::default() };
        let Some(findings) = findings else {
            if self.candidate.predecessor().is_some()
                && self.candidate.keeps_data
                && !is_data_empty(before)?
            {
                verdict.objections.push(Objection::of_missing_check());
            }
            return Ok(verdict);
        };
        let mut report = DataCheckReport {
            values: findings.values,
            complete: findings.is_complete,
            unlisted: findings.unknown.iter().cloned().collect(),
            invariants: findings.valid_invariants.iter().map(|valid| valid.name.clone()).collect(),
            dropped: findings.comparison.dropped.clone(),
            warnings: findings.comparison.warnings.clone(),
            ..DataCheckReport::default()
        };
        if let Some(unreadable) = &findings.unreadable {
            let is_rollback = self.candidate.course.direction != Direction::Forward;
            report.error = Some(unreadable.error.clone());
            report.hint =
                Some(if is_rollback { ROLLBACK_HINT } else { unreadable.hint }.to_owned());
        }
        verdict.report = Some(report);
        verdict.verification = VerificationPlan::new(self.candidate, findings);
        verdict.objections.clone_from(&findings.comparison.objections);
        Ok(verdict)
    }

    pub(crate) fn with_check<T>(
        &self,
        data: CheckedData<'_>,
        work: impl FnOnce(Check<'_>) -> T,
    ) -> T {
        let CheckedData { copy, written, scope, rebuild, reversed } = data;
        let is_catching_up = matches!(scope, Scope::LaterWrites(_) | Scope::BeforeMigration(_));
        let supervisor: Arc<dyn Supervisor> = Arc::new(NodeSupervisor {
            driver: self.deps.driver.clone(),
            watcher: Arc::clone(&self.watcher),
            module_log: self.module_log.clone(),
            stage_time: self.candidate.check_time,
            is_catching_up,
            deadline: Mutex::new(None),
        });
        work(Check {
            modules: &*self.modules,
            new: self.candidate.hash,
            new_manifest: &self.candidate.manifest,
            argument: &self.candidate.argument,
            before: &copy.base,
            after: &copy.view(),
            is_written: &|key| copy.is_written(key),
            written,
            scope,
            rebuild,
            reversed,
            supervisor: &supervisor,
        })
    }
}

struct NodeSupervisor {
    driver: Driver,
    watcher: Arc<dyn Watcher>,
    module_log: ModuleLog,
    /// The time for each stage. Only a dry run has a limit.
    stage_time: Option<Duration>,
    is_catching_up: bool,
    /// The end of the current stage.
    deadline: Mutex<Option<Instant>>,
}

impl Supervisor for NodeSupervisor {
    fn begin(&self, stage: Stage, values: u64) {
        *self.deadline.lock() = self.stage_time.map(|time| self.driver.now() + time);
        let stage = match stage {
            _ if self.is_catching_up => CheckStage::CatchingUp,
            Stage::Decoding => CheckStage::Decoding,
            Stage::Comparing => CheckStage::Comparing,
            Stage::Invariants => CheckStage::Invariants,
        };
        self.watcher.begin_stage(stage, values);
    }

    fn goes_on(&self, values: u64) -> bool {
        let now = self.driver.now();
        self.watcher.should_continue(values)
            && self.deadline.lock().is_none_or(|deadline| now < deadline)
    }

    fn threads(&self) -> usize {
        if self.driver.is_simulation() {
            return 1;
        }
        // With more than two cores, one is left to the apply thread.
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        if cores > 2 { (cores - 1).min(THREADS_MAX) } else { cores }
    }

    fn run_on_threads(&self, work: &(dyn Fn() + Sync)) {
        self.driver.in_parallel("quorate-check", THREAD_STACK_BYTES, self.threads(), work);
    }

    fn time(&self, work: &mut dyn FnMut()) -> Duration {
        let started_at = self.driver.now();
        work();
        self.driver.now().saturating_duration_since(started_at)
    }

    fn last_panic(&self) -> Option<String> {
        self.module_log.last_panic()
    }
}
