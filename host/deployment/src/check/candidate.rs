//! The *candidate*: a module that is tried on copies of the state, by the check or by a dry run.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::CheckStage;
use quorate_core::entry::Operation;
use quorate_core::limits::Limits;
use quorate_core::module::{Manifest, ModuleHash, Modules, WithInstances};
use quorate_core::records::{ActiveModule, NotActivated};
use quorate_core::state::{Fault, StateView};
use quorate_engine::{Engine, THREAD_STACK_BYTES};
use quorate_upgrade::{StepLengths, Supervisor, TRIAL_INDEX, TrialState as _};
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::scratch_state::ScratchState;
use crate::activation::hook;
use crate::course::Course;
use crate::{ActivationFailure, Error, FailedActivation, ManagerDeps, ModuleLog, ModuleManager};

/// The module that is tried out.
pub(crate) struct Candidate {
    pub(crate) hash: ModuleHash,
    pub(crate) code: Vec<u8>,
    pub(crate) manifest: Manifest,
    /// The argument of its `init` or its migration.
    pub(crate) argument: Vec<u8>,
    /// False if the module starts with empty data.
    pub(crate) keeps_data: bool,
    pub(crate) course: Course,
    /// The operation that would activate the module.
    pub(crate) operation: Operation,
    /// The module that it would replace.
    pub(crate) active: Option<ActiveModule>,
    pub(crate) limits: Limits,
    /// Time for the module to decode all data, and again for comparing the rows. `None` is no limit.
    pub(crate) check_time: Option<Duration>,
}

/// A compiled candidate, ready to run on copies of the state. The check and the dry run add their steps.
pub(crate) struct CompiledCandidate<'a> {
    pub(crate) deps: &'a ManagerDeps,
    pub(crate) candidate: &'a Candidate,
    pub(crate) watcher: Arc<dyn Watcher>,
    /// The node's compiled modules. Their instances write to `module_log`.
    pub(crate) modules: Box<dyn Modules>,
    /// A log of its own, which keeps the lines and traps of this run out of the node's module log.
    pub(crate) module_log: ModuleLog,
}

impl<'a> CompiledCandidate<'a> {
    /// Compiles the candidate.
    pub(crate) async fn new(
        deps: &'a ManagerDeps,
        candidate: &'a Candidate,
        watcher: Arc<dyn Watcher>,
    ) -> Result<Self, Error> {
        let engine = Arc::clone(&deps.engine);
        let hash = candidate.hash;
        let code = candidate.code.clone();
        let limits = candidate.limits.module.clone();
        deps.driver.blocking(move || engine.load_ahead(hash, &code, &limits)).await??;

        let module_log = ModuleLog::new(deps.driver.clone());
        Ok(Self {
            deps,
            candidate,
            watcher,
            modules: modules_logging_to(Arc::clone(&deps.engine), module_log.clone()),
            module_log,
        })
    }

    /// Returns true if the result is no longer wanted.
    pub(crate) fn is_cancelled(&self) -> bool {
        !self.watcher.should_continue(0)
    }

    /// Returns a writable copy of `base`, in which the candidate is stored.
    pub(crate) fn copy_with_module(&self, base: Arc<dyn StateView>) -> ScratchState {
        let copy = ScratchState::new(base);
        copy.store_module(self.candidate.hash, &self.candidate.code);
        copy
    }

    /// Returns the reason to refuse a migration whose result depends on where its steps end. Its trial has succeeded in
    /// `trial_steps`. `make_room` is called between steps. Blocks.
    pub(crate) fn compare_step_lengths(
        &self,
        trial_steps: u32,
        make_room: impl Fn(&ScratchState) -> Result<(), Error>,
    ) -> Result<Option<NotActivated>, Error> {
        if !self.candidate.keeps_data {
            return Ok(None);
        }
        let view: Arc<dyn StateView> = self.deps.state.view();
        // The trial has logged the same lines already.
        let own_log = ModuleLog::new(self.deps.driver.clone());
        let modules = modules_logging_to(Arc::clone(&self.deps.engine), own_log.clone());
        let before = self.copy_with_module(Arc::clone(&view));
        let watcher = Arc::clone(&self.watcher);
        let step_lengths = StepLengths {
            modules: &*modules,
            new: self.candidate.hash,
            manifest: &self.candidate.manifest,
            argument: &self.candidate.argument,
            before: &before,
            trial_steps,
            supervisor: Arc::new(StepSupervisor { watcher, module_log: own_log }),
        };
        let between_steps = |copy: &ScratchState| {
            if self.is_cancelled() { Err(Error::Busy) } else { make_room(copy) }
        };
        let why = step_lengths.compare(|| ScratchState::new(Arc::clone(&view)), between_steps)?;
        if self.is_cancelled() { Err(Error::Busy) } else { Ok(why) }
    }

    /// Returns the message for a failed activation, with the panics and traps that the trial has logged.
    pub(crate) fn explain_failure(&self, why: &NotActivated) -> String {
        // Build the record that a real activation would leave, so that `with_cause` can fill its `lines` with the
        // panics and traps. The result uses only these lines, so the field `message` can stay empty.
        let failed = FailedActivation {
            index: TRIAL_INDEX,
            module: self.candidate.hash,
            code: why.slug(),
            message: String::new(),
            lines: Vec::new(),
        };
        // In a rollback, the active module runs the migration, so its panics count too.
        let active = self.candidate.active.as_ref().map(|active| active.hash);
        // The trial has a log of its own, so all its lines count.
        let since_line = 0;
        let failed = self.module_log.with_cause(failed, active, since_line);
        // `hook` names the part of the module that has run: its initialisation or its migration.
        ActivationFailure::new(why, hook(&self.candidate.operation), Some(failed)).message
    }
}

/// Follows the comparison of step lengths.
struct StepSupervisor {
    watcher: Arc<dyn Watcher>,
    module_log: ModuleLog,
}

impl Supervisor for StepSupervisor {
    fn goes_on(&self, values: u64) -> bool {
        self.watcher.should_continue(values)
    }

    fn last_panic(&self) -> Option<String> {
        self.module_log.last_panic()
    }
}

/// Returns the modules of `engine`, with instances that write their lines and traps to `log`.
pub(crate) fn modules_logging_to(engine: Arc<Engine>, log: ModuleLog) -> Box<dyn Modules> {
    Box::new(WithInstances::new(Arc::clone(&engine), move |hash, limits| {
        engine.instantiate_with_diagnostics(hash, limits, Arc::new(log.clone()))
    }))
}

/// Follows the progress of a dry run or a check, and can stop it.
pub(crate) trait Watcher: Send + Sync {
    /// `progress` is the number of values or steps since the last call. Returns false if the work is no longer wanted.
    fn should_continue(&self, progress: u64) -> bool;

    fn begin_stage(&self, _stage: CheckStage, _total: u64) {}
}

/// Stops the work when its request is cancelled. Nothing is ever sent: the request only holds the receiver.
pub(crate) struct RequestWatcher(oneshot::Sender<()>);

impl Watcher for RequestWatcher {
    fn should_continue(&self, _progress: u64) -> bool {
        !self.0.is_closed()
    }
}

impl ModuleManager {
    /// Runs `work` on a new thread, so that module code does not block the node. The lock `guard` is held until the
    /// thread ends, even if this future is dropped earlier.
    pub(crate) async fn on_own_thread<T: Send + 'static, F>(
        &self,
        guard: OwnedMutexGuard<()>,
        work: impl FnOnce(RequestWatcher) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        // Dropping this future drops `_request_is_alive`, which the watcher notices.
        let (watched, _request_is_alive) = oneshot::channel();
        let (result_sender, result_receiver) = oneshot::channel();
        let work = work(RequestWatcher(watched));
        let run = async move {
            let _guard = guard;
            // Sending fails if the request was cancelled.
            let _ = result_sender.send(work.await);
        };
        let thread = self.deps.driver.thread("quorate-dry-run", THREAD_STACK_BYTES, run);
        let thread =
            thread.map_err(|error| Fault::new(format!("cannot start a thread: {error}")))?;
        // The sender is dropped without a result only if the thread ends early.
        let result = result_receiver.await.unwrap_or(Err(Error::Busy));
        thread.ended().await;
        result
    }
}
